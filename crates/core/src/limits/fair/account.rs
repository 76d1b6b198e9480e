//! What one connection holds of each shared limit.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_types::sync::MutexExt;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::ClientName;
use crate::limits::RETRY_AFTER;
use crate::limits::memory::FETCH_COPIES;
use crate::{Error, Limit};

/// How long a request waits for another client to make room.
const ROOM_TIMEOUT: Duration = Duration::from_secs(5);

/// The holdings of a connection, or of the broker's own work.
#[derive(derive_more::Debug)]
#[debug("Account {{ held_bytes: {:?}, .. }}", self.held_bytes())]
pub struct Account {
    usage: [Usage; Limit::ALL.len()],
    /// One bit for each limit.
    restraints: AtomicU64,
    pub(crate) pressure: Arc<Pressure>,
}

#[derive(Default)]
struct Usage {
    held: AtomicUsize,
    /// The total that was ever released. It wraps.
    released: AtomicUsize,
    /// How much would have to be freed for the last request that did not fit.
    lack: AtomicUsize,
}

/// What the accounts of a broker and its arbiter tell each other. Sets of limits are bits.
#[derive(Debug, Default)]
pub(crate) struct Pressure {
    /// The limits with a lack since the arbiter's last round.
    pub(crate) lacking: AtomicU64,
    pub(crate) wake: Notify,
    pub(crate) rounds: AtomicU64,
    /// The limits in which a client is restrained.
    pub(crate) contested: AtomicU64,
    /// The restraints that a client's new connections start with.
    pub(crate) restraints: Mutex<BTreeMap<ClientName, u64>>,
    /// The read-ahead of the restrained connections.
    pub(crate) disregarded_bytes: AtomicUsize,
}

pub(crate) const fn bit(limit: Limit) -> u64 {
    const { assert!(Limit::ALL.len() <= u64::BITS as usize) };
    1 << limit as usize
}

impl Account {
    /// The account for a broker's own work, and for the calls that other brokers forward.
    pub(crate) fn of_broker() -> Arc<Self> {
        Self::with(Arc::default())
    }

    /// An empty account on the same broker.
    pub(crate) fn sibling(&self) -> Arc<Self> {
        Self::with(Arc::clone(&self.pressure))
    }

    fn with(pressure: Arc<Pressure>) -> Arc<Self> {
        let usage = std::array::from_fn(|_| Usage::default());
        Arc::new(Self { usage, restraints: AtomicU64::new(0), pressure })
    }

    /// Gives a new connection the restraints of its client.
    pub(crate) fn join(&self, client: impl FnOnce() -> ClientName) {
        if self.pressure.contested.load(Relaxed) != 0 {
            let client = client();
            let all = self.pressure.restraints.locked();
            let restraints = all.get(&client).or_else(|| all.get(&client.family()?)).copied();
            drop(all);
            self.restrain(restraints.unwrap_or_default());
        }
    }

    /// Whether any client is restrained in `limit`.
    #[must_use]
    pub fn is_contested(&self, limit: Limit) -> bool {
        self.pressure.contested.load(Relaxed) & bit(limit) != 0
    }

    pub(crate) fn is_restrained(&self, limit: Limit) -> bool {
        self.restraints.load(Relaxed) & bit(limit) != 0
    }

    /// Repeats `attempt` for as long as the arbiter may still make room in one of `limits`. It is for a
    /// refusal that would cost the client its connection.
    ///
    /// # Errors
    /// The last refusal.
    pub async fn wait_for_room<T>(
        &self,
        limits: &[Limit],
        mut attempt: impl FnMut() -> Result<T, Error>,
    ) -> Result<T, Error> {
        let rounds = || self.pressure.rounds.load(Relaxed);
        let mut wait = None;
        loop {
            let refusal = match attempt() {
                Ok(granted) => return Ok(granted),
                Err(refusal) => refusal,
            };
            // The round in progress may have missed the lack.
            let (judged_at, deadline) =
                *wait.get_or_insert_with(|| (rounds() + 2, Instant::now() + ROOM_TIMEOUT));
            let may_get_room = !limits.iter().any(|limit| self.is_restrained(*limit))
                && (rounds() < judged_at || limits.iter().any(|limit| self.is_contested(*limit)));
            if !may_get_room || Instant::now() >= deadline {
                return Err(refusal);
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// The most of a pool of `max` that may be in use after this account has taken from it.
    pub(crate) fn ceiling(&self, limit: Limit, max: usize) -> usize {
        if self.is_restrained(limit) { max - limit.sharing().headroom(max) } else { max }
    }

    pub(crate) fn take(&self, limit: Limit, amount: usize) {
        self.usage[limit as usize].held.fetch_add(amount, Relaxed);
    }

    pub(crate) fn release(&self, limit: Limit, amount: usize) {
        let usage = &self.usage[limit as usize];
        usage.held.fetch_sub(amount, Relaxed);
        usage.released.fetch_add(amount, Relaxed);
    }

    /// Notes that a request would have fitted if others had freed `amount`.
    pub(crate) fn lacks(&self, limit: Limit, amount: usize) {
        self.usage[limit as usize].lack.store(amount.max(1), Relaxed);
        if self.pressure.lacking.fetch_or(bit(limit), Relaxed) == 0 {
            self.pressure.wake.notify_one();
        }
    }

    pub(crate) fn held(&self, limit: Limit) -> usize {
        self.total(limit, |usage| &usage.held)
    }

    /// The memory in all budgets, with each byte counted once.
    pub(crate) fn held_bytes(&self) -> usize {
        use Limit::{
            ClientBytes, FetchBytes, FetchSessions, InFlightBytes, ReceiveBytes, SubscribeBytes,
        };
        [ClientBytes, FetchBytes, FetchSessions, InFlightBytes, ReceiveBytes, SubscribeBytes]
            .map(|limit| self.usage[limit as usize].held.load(Relaxed))
            .iter()
            .sum()
    }

    pub(crate) fn released(&self, limit: Limit) -> usize {
        self.total(limit, |usage| &usage.released)
    }

    pub(crate) fn take_lack(&self, limit: Limit) -> usize {
        self.usage[limit as usize].lack.swap(0, Relaxed)
    }

    pub(crate) fn restrain(&self, limits: u64) {
        self.restraints.store(limits, Relaxed);
    }

    /// Read-ahead and fetch sessions overflow into `limits.client_bytes`, so they count there too.
    fn total(&self, limit: Limit, field: fn(&Usage) -> &AtomicUsize) -> usize {
        let of = |limit: Limit| field(&self.usage[limit as usize]).load(Relaxed);
        match limit {
            Limit::ClientBytes => (of(limit).wrapping_add(of(Limit::FetchSessions)))
                .wrapping_add(of(Limit::FetchBytes).wrapping_mul(FETCH_COPIES as usize)),
            _ => of(limit),
        }
    }
}
