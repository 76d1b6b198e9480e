//! The transactional ids of one coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use tidelog_types::{ErrorCode, Timestamp, TransactionalId};

use super::entry::concurrent;
use super::{Command, Outcome, Transaction};
use crate::Rejection;

/// The maximum number of transactional ids per coordinator. A new id replaces the one that has been
/// idle for longest, because Flink may use a new id for each checkpoint.
pub const IDS_MAX: usize = 100_000;

/// How long a coordinator keeps an idle transactional id: 7 days, like Kafka.
pub const IDLE_MS_MAX: i64 = 7 * 24 * 60 * 60 * 1_000;

/// The transactional ids of one coordinator.
///
/// Invariant: each id is in `unfinished` if its transaction is, and in `idle` otherwise.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    pub(super) ids: BTreeMap<TransactionalId, Transaction>,
    unfinished: BTreeSet<TransactionalId>,
    /// Sorted by the time of the last change.
    idle: BTreeSet<(Timestamp, TransactionalId)>,
}

stored! {
    struct Table { ids } derived { unfinished, idle } check |table| {
        for (id, transaction) in std::mem::take(&mut table.ids) {
            table.insert(id, transaction);
        }
        table.ids.len() <= IDS_MAX
    };
}

impl Table {
    /// Looks up a transactional id.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<&Transaction> {
        self.ids.get(id)
    }

    /// The number of transactional ids.
    #[must_use]
    pub fn len(&self) -> usize {
        self.ids.len()
    }

    /// Whether there is no transactional id.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    /// The ids that sort after `id`, in order.
    pub fn after(&self, id: &str) -> impl Iterator<Item = (&TransactionalId, &Transaction)> {
        self.ids.range::<str, _>((Bound::Excluded(id), Bound::Unbounded))
    }

    /// The ids whose transactions are open or wait for their markers, in order.
    pub fn unfinished(&self) -> impl ExactSizeIterator<Item = (&TransactionalId, &Transaction)> {
        self.unfinished.iter().map(|id| (id, &self.ids[id]))
    }

    /// Executes a command. A rejected command changes nothing.
    pub(crate) fn apply(
        &mut self,
        command: &Command,
        now: Timestamp,
    ) -> Result<Outcome, Rejection> {
        let Some((id, mut transaction)) = self.remove(command.id()) else {
            return self.create(command, now);
        };
        let current = transaction.producer;
        let producer = match *command {
            Command::Init { held, token, timeout, spare, .. } => {
                transaction.init(held, token, timeout, spare)
            }
            Command::Add { producer, ref participants, .. } => {
                transaction.add(producer, participants, now).map(|()| current)
            }
            Command::End { producer, result, protocol, spare, .. } => {
                transaction.end(producer, result, protocol, spare)
            }
            Command::Abort { number, spare, .. } => {
                transaction.abort(number, spare).map(|()| transaction.producer)
            }
            Command::Complete { number, .. } => {
                transaction.complete(number);
                Ok(current)
            }
        };
        if producer.is_ok() {
            transaction.updated = now;
        }
        let number = transaction.number;
        self.insert(id, transaction);
        producer.map(|producer| Outcome { producer, number })
    }

    pub(super) fn insert(&mut self, id: TransactionalId, transaction: Transaction) {
        match transaction.started() {
            Some(_) => self.unfinished.insert(id.clone()),
            None => self.idle.insert((transaction.updated, id.clone())),
        };
        self.ids.insert(id, transaction);
    }

    fn remove(&mut self, id: &TransactionalId) -> Option<(TransactionalId, Transaction)> {
        let (id, transaction) = self.ids.remove_entry(id)?;
        self.unfinished.remove(&id);
        self.idle.remove(&(transaction.updated, id.clone()));
        Some((id, transaction))
    }

    /// Executes a command for an unknown id, which only `Init` can create.
    fn create(&mut self, command: &Command, now: Timestamp) -> Result<Outcome, Rejection> {
        let &Command::Init { ref id, token, timeout, spare, .. } = command else {
            return Err(Self::unknown_id(command.id()));
        };
        let transaction = Transaction::new(spare.ok_or_else(concurrent)?, token, timeout, now);
        if self.unfinished.len() >= IDS_MAX {
            let message = format!("the coordinator already has {IDS_MAX} open transactions");
            return Err(Rejection::new(ErrorCode::ResourceExhausted, message));
        }
        self.expire(now);
        let outcome = Outcome { producer: transaction.producer, number: transaction.number };
        self.insert(id.clone(), transaction);
        Ok(outcome)
    }

    /// The error for a producer whose transactional id is unknown.
    #[must_use]
    pub fn unknown_id(id: &TransactionalId) -> Rejection {
        let message = format!("transactional id {id} has expired or was never initialized");
        Rejection::new(ErrorCode::InvalidProducerIdMapping, message)
    }

    /// Drops the ids that have been idle for too long, and makes room for one more.
    fn expire(&mut self, now: Timestamp) {
        while let Some((updated, id)) = self.idle.first().cloned() {
            if self.ids.len() < IDS_MAX && now.0.saturating_sub(updated.0) <= IDLE_MS_MAX {
                return;
            }
            self.remove(&id);
        }
    }
}
