//! The task that restrains and disconnects the clients that crowd others out, by the rules of
//! [`crate::limits::fair`].
//!
//! It sleeps until an account has a lack, and then runs rounds until that limit has been calm for a minute.

#[cfg(test)]
mod tests;
mod usage;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytesize::ByteSize;
use tidelog_types::sync::MutexExt;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::{Clients, Connection};
use crate::clients::arbiter::usage::{Standing, Tally};
use crate::limits::fair::{ClientName, Sharing, bit};
use crate::{Account, Limit, LimitLog};

/// The pause between rounds, which doubles at this many connections.
const PAUSE: Duration = Duration::from_millis(250);
const CONNECTIONS_PER_PAUSE: u32 = 10_000;

/// How long a restraint lasts after the last lack.
const RESTRAINED_FOR: Duration = Duration::from_secs(60);

/// How long a restraint gets to make room before connections are closed, and again after each closing.
const GRACE: Duration = Duration::from_secs(1);

/// The time in which a connection must release a quarter of its holdings, or count as stalled.
const STALL_WINDOW: Duration = Duration::from_secs(2);

/// A connection holds up to this much merely by being open. It is then in use if it has more traffic than
/// heartbeats.
const OWN_BYTES_MAX: usize = 512 << 10;
const HEARTBEAT_BYTES_MAX: u64 = 40;

/// A holder of less than this part of all holdings is not named, because it is not the cause.
const NAMED_DIVISOR: usize = 8;

/// How often stalled read-ahead is reported while it lasts.
const REPORT_EVERY: Duration = Duration::from_secs(10);

type Client = (ClientName, Vec<Arc<Connection>>);

#[derive(Debug)]
pub(crate) struct Arbiter {
    clients: Arc<Clients>,
    own: Arc<Account>,
    log: Arc<LimitLog>,
    /// `limits.fetch_bytes`.
    read_ahead_max: usize,
    contests: Vec<Contest>,
}

/// A limit that has had a lack recently.
#[derive(Debug)]
struct Contest {
    limit: Limit,
    until: Instant,
    /// When each restraint ends.
    restrained: BTreeMap<ClientName, Instant>,
    /// When connections may be closed, or stalled read-ahead reported.
    acts_from: Instant,
    /// By connection number, for the connections that may be closed or disregarded.
    turnover: BTreeMap<u64, Turnover>,
}

#[derive(Clone, Copy, Debug)]
struct Turnover {
    released: usize,
    traffic: u64,
    since: Instant,
    is_stalled: bool,
}

impl Arbiter {
    pub(crate) const fn new(
        clients: Arc<Clients>,
        own: Arc<Account>,
        log: Arc<LimitLog>,
        read_ahead_max: usize,
    ) -> Self {
        Self { clients, own, log, read_ahead_max, contests: Vec::new() }
    }

    pub(crate) async fn run(mut self) {
        loop {
            while self.contests.is_empty() && self.own.pressure.lacking.load(Relaxed) == 0 {
                self.own.pressure.wake.notified().await;
            }
            let connections = self.round();
            sleep(PAUSE + PAUSE * connections as u32 / CONNECTIONS_PER_PAUSE).await;
        }
    }

    /// Returns the number of connections.
    fn round(&mut self) -> usize {
        let (pressure, now) = (Arc::clone(&self.own.pressure), Instant::now());
        let lacking = pressure.lacking.swap(0, Relaxed);
        let mut contests = std::mem::take(&mut self.contests);
        for limit in Limit::ALL.iter().copied().filter(|limit| lacking & bit(*limit) != 0) {
            match contests.iter_mut().find(|contest| contest.limit == limit) {
                Some(contest) => contest.until = now + RESTRAINED_FOR,
                None => contests.push(Contest::new(limit)),
            }
        }
        contests.retain(|contest| now < contest.until);
        let clients = Vec::from_iter(self.clients.by_client());
        let (mut by_client, mut by_connection) = (BTreeMap::new(), BTreeMap::new());
        let (mut contested, mut disregarded_bytes) = (0, 0);
        for contest in &mut contests {
            let limit = contest.limit;
            let tallies = Vec::from_iter(clients.iter().map(|client| tally(client, limit)));
            if lacking & bit(limit) != 0 {
                self.name_largest(limit, &clients, &tallies);
            }
            if limit.sharing() == Sharing::ReadAhead {
                for connection in self.disregard(contest, &clients, &tallies) {
                    disregarded_bytes += connection.account().held(limit);
                    by_connection.insert(connection.number(), bit(limit));
                }
                continue;
            }
            self.judge(contest, &clients, &tallies);
            for name in contest.restrained.keys() {
                *by_client.entry(name.clone()).or_default() |= bit(limit);
                contested |= bit(limit);
            }
        }
        for (name, connections) in &clients {
            let of_client: u64 = by_client.get(name).copied().unwrap_or_default();
            for connection in connections {
                let own = by_connection.get(&connection.number()).copied().unwrap_or_default();
                connection.account().restrain(of_client | own);
            }
        }
        *pressure.restraints.locked() = by_client;
        pressure.disregarded_bytes.store(disregarded_bytes, Relaxed);
        pressure.contested.store(contested, Relaxed);
        pressure.rounds.fetch_add(1, Relaxed);
        self.contests = contests;
        clients.iter().map(|(_, connections)| connections.len()).sum()
    }

    /// Restrains the culprits, and if that has not helped, closes connections of the largest that has stalled ones.
    fn judge(&self, contest: &mut Contest, clients: &[Client], tallies: &[Tally]) {
        let (limit, now) = (contest.limit, Instant::now());
        let own = Tally { held: self.own.held(limit), lack: self.own.take_lack(limit) };
        let Standing { culprits, lack } = Standing::of(limit.sharing(), tallies, own);
        contest.restrained.retain(|_, until| now < *until);
        for (name, _) in culprits.iter().map(|at| &clients[*at]) {
            if contest.restrained.insert(name.clone(), now + RESTRAINED_FOR).is_none() {
                info!(limit = limit.label(), client = %name, "restraining a client that crowds others out");
                contest.acts_from = now + GRACE;
            }
        }
        if limit.sharing() == Sharing::Passing {
            return;
        }
        // A leak that continues would take everything again as soon as its restraint ended.
        for ((name, _), _) in clients.iter().zip(tallies).filter(|(_, tally)| tally.lack > 0) {
            if let Some(until) = contest.restrained.get_mut(name) {
                *until = now + RESTRAINED_FOR;
            }
        }
        let watched = clients.iter().filter(|(name, _)| contest.restrained.contains_key(name));
        let watched = Vec::from_iter(watched.flat_map(|(_, connections)| connections));
        contest.sample(watched);
        for at in culprits {
            if now >= contest.acts_from {
                self.close_stalled(contest, &clients[at], lack);
            }
        }
    }

    /// Frees `lack`, from the stalled connections that hold the most, or else have had the least traffic.
    fn close_stalled(&self, contest: &mut Contest, (name, connections): &Client, lack: usize) {
        let limit = contest.limit;
        let mut stalled = Vec::from_iter(connections.iter().filter(|it| contest.is_stalled(it)));
        stalled.sort_by_cached_key(|it| (Reverse(it.account().held(limit)), it.traffic_bytes()));
        let (mut freed, mut closed) = (0, 0);
        for connection in stalled {
            if freed >= lack {
                break;
            }
            (freed, closed) = (freed + connection.account().held(limit), closed + 1);
            self.clients.close(connection.number());
        }
        if closed > 0 {
            warn!(limit = limit.label(), client = %name, connections = closed, "closed stalled connections to make room for other clients");
            contest.acts_from = Instant::now() + GRACE;
        }
    }

    /// The connections whose read-ahead must not shrink the others' reads: the stalled ones, and those of a
    /// client that holds most of it.
    fn disregard<'a>(
        &self,
        contest: &mut Contest,
        clients: &'a [Client],
        tallies: &[Tally],
    ) -> Vec<&'a Arc<Connection>> {
        let (limit, now) = (contest.limit, Instant::now());
        let all = || clients.iter().flat_map(|(_, connections)| connections);
        contest.sample(all());
        let stalled = all().filter(|connection| contest.is_stalled(connection));
        let stalled_bytes: usize = stalled.map(|connection| connection.account().held(limit)).sum();
        if stalled_bytes > self.read_ahead_max / 2 {
            contest.until = now + RESTRAINED_FOR;
            if now >= contest.acts_from {
                contest.acts_from = now + REPORT_EVERY;
                self.log.report(limit, Some("a client has stopped reading its responses"));
                self.name_largest(limit, clients, tallies);
            }
        }
        let disregarded = clients.iter().zip(tallies).flat_map(|((_, connections), tally)| {
            let (contest, dominates) = (&*contest, tally.held > self.read_ahead_max / 2);
            connections.iter().filter(move |connection| dominates || contest.is_stalled(connection))
        });
        disregarded.collect()
    }

    fn name_largest(&self, limit: Limit, clients: &[Client], tallies: &[Tally]) {
        let largest = clients.iter().zip(tallies).max_by_key(|(_, tally)| tally.held);
        let total: usize = tallies.iter().map(|tally| tally.held).sum();
        let largest = largest.filter(|(_, tally)| tally.held >= (total / NAMED_DIVISOR).max(1));
        let Some(((name, _), Tally { held, .. })) = largest else {
            return self.log.name_holder(limit, None);
        };
        let amount = match limit.sharing() {
            Sharing::Count => held.to_string(),
            _ => ByteSize(*held as u64).to_string(),
        };
        self.log.name_holder(limit, Some(format!("{name}, with {amount}")));
    }
}

/// A connection that has not logged in cannot make the broker close another. The client's name decides
/// that, because a connection that logs in during the round would otherwise compete with its own client.
fn tally((name, connections): &Client, limit: Limit) -> Tally {
    let is_known = !matches!(name, ClientName::Unknown { .. });
    connections.iter().fold(Tally::default(), |sum, connection| {
        let lack = connection.account().take_lack(limit);
        Tally {
            held: sum.held + connection.account().held(limit),
            lack: if is_known { sum.lack.max(lack) } else { sum.lack },
        }
    })
}

impl Contest {
    fn new(limit: Limit) -> Self {
        let (now, restrained, turnover) = (Instant::now(), BTreeMap::new(), BTreeMap::new());
        Self { limit, until: now + RESTRAINED_FOR, restrained, acts_from: now, turnover }
    }

    /// Updates the turnover of those `connections` that hold anything, and forgets the others.
    fn sample<'a>(&mut self, connections: impl IntoIterator<Item = &'a Arc<Connection>>) {
        let (before, now) = (std::mem::take(&mut self.turnover), Instant::now());
        for connection in connections {
            let held @ 1.. = connection.account().held(self.limit) else { continue };
            let released = connection.account().released(self.limit);
            let (traffic, since) = (connection.traffic_bytes(), connection.opened_at());
            let first = Turnover { released: 0, traffic: 0, since, is_stalled: false };
            let last = before.get(&connection.number()).copied().unwrap_or(first);
            let is_own_cost = self.limit == Limit::Connections
                || self.limit == Limit::ClientBytes && held <= OWN_BYTES_MAX;
            let has_moved = released.wrapping_sub(last.released) >= held.div_ceil(4)
                || is_own_cost && traffic - last.traffic > HEARTBEAT_BYTES_MAX;
            let turnover = match has_moved || now >= last.since + STALL_WINDOW {
                true => Turnover { released, traffic, since: now, is_stalled: !has_moved },
                false => last,
            };
            self.turnover.insert(connection.number(), turnover);
        }
    }

    fn is_stalled(&self, connection: &Connection) -> bool {
        self.turnover.get(&connection.number()).is_some_and(|turnover| turnover.is_stalled)
    }
}
