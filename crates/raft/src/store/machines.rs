//! Adapts the partition, metadata and coordinator state machines to the applier.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, RwLock};

use openraft::EntryPayload;
use smallvec::SmallVec;
use tidelog_state::archive::ArchiveCommand;
use tidelog_state::{group, partition, queue, transaction};
use tidelog_types::sync::RwLockExt;
use tidelog_types::{LogPosition, Offset, Term};
use tokio::sync::watch;

use super::applier::Machine;
use super::group_changes::{GroupChange, GroupChanges};
use super::tier::Tier;
use crate::config::{Entry, Outcome, Proposal};

/// A summary of the state that a replica has applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The last applied entry.
    pub applied: Option<LogPosition>,
    /// The offset after the last applied record. Consumers may read only below it.
    pub high_watermark: Offset,
    /// The first offset that may be read.
    pub log_start: Offset,
    /// The offsets up to which the leader has told all replicas to compact their logs and remove
    /// tombstones.
    pub compaction: partition::Compaction,
}

impl Progress {
    /// The term of the last applied entry.
    #[must_use]
    pub fn term(&self) -> Option<Term> {
        self.applied.map(|applied| applied.term)
    }
}

/// A partition's state machine, which publishes its progress.
#[derive(Debug)]
pub(crate) struct PartitionMachine {
    state: partition::Machine,
    progress: watch::Sender<Progress>,
    transactions: watch::Sender<Arc<partition::Transactions>>,
    has_queues: Arc<AtomicBool>,
    writes: watch::Sender<Arc<partition::WriteState>>,
    tier: Arc<Tier>,
}

impl PartitionMachine {
    pub(crate) fn new(progress: watch::Sender<Progress>) -> Self {
        let (transactions, has_queues, writes, tier) = Default::default();
        Self { state: partition::Machine::new(), progress, transactions, has_queues, writes, tier }
    }

    pub(crate) fn writes(&self) -> watch::Receiver<Arc<partition::WriteState>> {
        self.writes.subscribe()
    }

    pub(crate) fn has_queues(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.has_queues)
    }

    pub(crate) fn transactions(&self) -> watch::Receiver<Arc<partition::Transactions>> {
        self.transactions.subscribe()
    }

    pub(crate) fn tier(&self) -> Arc<Tier> {
        Arc::clone(&self.tier)
    }
}

impl Machine for PartitionMachine {
    fn partition(&self) -> Option<&partition::Machine> {
        Some(&self.state)
    }

    fn apply(&mut self, entry: &Entry) -> io::Result<Outcome> {
        let mut kinds = SmallVec::new();
        let event = match &entry.payload {
            EntryPayload::Blank => partition::Event::Blank,
            EntryPayload::Membership(_) => partition::Event::Membership,
            EntryPayload::Normal(Proposal::Command { append_time, body })
                if ArchiveCommand::is_encoded_in(body) =>
            {
                let command = ArchiveCommand::decode(body).map_err(io::Error::other)?;
                return Ok(Outcome::Partition(self.state.apply_archive_command(
                    entry.position(),
                    &command,
                    *append_time,
                )));
            }
            EntryPayload::Normal(Proposal::Command { append_time, body })
                if partition::ModeCommand::is_encoded_in(body) =>
            {
                let command = partition::ModeCommand::decode(body).map_err(io::Error::other)?;
                self.state.apply_mode_command(entry.position(), &command, *append_time);
                return Ok(Outcome::Partition(partition::Outcome::None));
            }
            EntryPayload::Normal(Proposal::Command { append_time, body })
                if queue::Command::is_encoded_in(body) =>
            {
                let command = queue::Command::decode(body).map_err(io::Error::other)?;
                let outcome =
                    self.state.apply_queue_command(entry.position(), &command, *append_time);
                return Ok(Outcome::Partition(outcome));
            }
            EntryPayload::Normal(Proposal::Command { append_time, body }) => {
                partition::Event::Command {
                    append_time: *append_time,
                    command: partition::Command::decode(body).map_err(io::Error::other)?,
                }
            }
            EntryPayload::Normal(Proposal::Records(records)) => {
                let header = entry.header.as_ref().expect("an applied entry came out of the log");
                kinds = records.body.batch_kinds();
                partition::Event::Records {
                    ordinal: header.ordinal,
                    base_offset: header.base_offset,
                    void: header.void,
                    append_time: header.append_time,
                    batches: &records.batches,
                }
            }
        };
        let (log_start, high_watermark) = (self.state.log_start(), self.state.high_watermark());
        let outcome = self.state.apply_with_kinds(entry.position(), event, &kinds);
        assert!(self.state.high_watermark() >= high_watermark, "the high watermark moved back");
        assert!(self.state.log_start() >= log_start, "the log start offset moved back");
        Ok(Outcome::Partition(outcome))
    }

    fn encode(&self) -> Vec<u8> {
        self.state.encode()
    }

    fn restore(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.state = partition::Machine::decode(bytes).map_err(io::Error::other)?;
        Ok(())
    }

    fn publish(&mut self) {
        if !Arc::ptr_eq(&self.writes.borrow(), self.state.write_state()) {
            self.writes.send_replace(Arc::clone(self.state.write_state()));
        }
        self.tier.publish(self.state.archive());
        // Publish the progress last. A reader that saw the new high watermark with the old
        // transactions would take the records of a new transaction for committed ones.
        if !Arc::ptr_eq(&self.transactions.borrow(), self.state.transactions()) {
            self.transactions.send_replace(Arc::clone(self.state.transactions()));
        }

        self.has_queues.store(!self.state.queues().all().is_empty(), Ordering::Relaxed);
        let progress = Progress {
            applied: self.state.applied(),
            high_watermark: self.state.high_watermark(),
            log_start: self.state.log_start(),
            compaction: self.state.compaction(),
        };
        self.progress.send_replace(progress);
    }

    fn retained_from(&self) -> Option<Offset> {
        Some(self.state.log_start().max(self.tier.evicted_to()))
    }
}

/// The metadata state machine, which publishes a copy of its state after each batch of changes.
#[derive(Debug)]
pub(crate) struct MetadataMachine {
    state: tidelog_metadata::Machine,
    changed: bool,
    published: watch::Sender<Arc<tidelog_metadata::Machine>>,
    progress: watch::Sender<Progress>,
}

impl MetadataMachine {
    pub(crate) fn new(
        published: watch::Sender<Arc<tidelog_metadata::Machine>>,
        progress: watch::Sender<Progress>,
    ) -> Self {
        Self { state: tidelog_metadata::Machine::new(), changed: true, published, progress }
    }
}

impl Machine for MetadataMachine {
    fn apply(&mut self, entry: &Entry) -> io::Result<Outcome> {
        let EntryPayload::Normal(Proposal::Command { append_time, body }) = &entry.payload else {
            self.state.pass(entry.position());
            return Ok(Outcome::None);
        };
        let command = tidelog_metadata::Command::decode(body).map_err(io::Error::other)?;
        let applied = self.state.apply(entry.position(), &command, *append_time);
        self.changed |= !applied.changes.is_empty() || applied.reply.is_ok();
        Ok(Outcome::Metadata(applied.reply))
    }

    fn encode(&self) -> Vec<u8> {
        self.state.encode()
    }

    fn restore(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.state = tidelog_metadata::Machine::decode(bytes).map_err(io::Error::other)?;
        self.changed = true;
        Ok(())
    }

    fn publish(&mut self) {
        if std::mem::take(&mut self.changed) {
            self.published.send_replace(Arc::new(self.state.clone()));
        }
        self.progress
            .send_replace(Progress { applied: self.state.applied(), ..Progress::default() });
    }
}

/// A coordinator's state machine. Readers share it under a lock instead of getting a copy, because
/// it may hold many offsets and each reader needs only one member or consumer group.
#[derive(Debug)]
pub(crate) struct CoordinatorMachine {
    state: Arc<RwLock<group::Machine>>,
    changed: bool,
    changes: watch::Sender<u64>,
    group_changes: Arc<GroupChanges>,
    progress: watch::Sender<Progress>,
}

impl CoordinatorMachine {
    pub(crate) fn new(
        state: Arc<RwLock<group::Machine>>,
        changes: watch::Sender<u64>,
        progress: watch::Sender<Progress>,
    ) -> Self {
        Self { state, changed: true, changes, group_changes: Arc::default(), progress }
    }

    pub(crate) fn group_changes(&self) -> Arc<GroupChanges> {
        Arc::clone(&self.group_changes)
    }
}

impl Machine for CoordinatorMachine {
    fn apply(&mut self, entry: &Entry) -> io::Result<Outcome> {
        let mut state = self.state.write_locked();
        let EntryPayload::Normal(Proposal::Command { append_time, body }) = &entry.payload else {
            state.pass(entry.position());
            return Ok(Outcome::None);
        };
        if transaction::Command::is_encoded_in(body) {
            let command = transaction::Command::decode(body).map_err(io::Error::other)?;
            let result = state.apply_transaction(entry.position(), &command, *append_time);
            return Ok(Outcome::Transaction(result));
        }
        let command = group::Command::decode(body).map_err(io::Error::other)?;
        let rebalance = joined_rebalance(&state, &command);
        let applied = state.apply(entry.position(), &command, *append_time);
        let is_still_collecting =
            rebalance.is_some() && rebalance == joined_rebalance(&state, &command);
        drop(state);
        let affects_members = applied.changed && !command.is_commit();
        self.changed |= affects_members;
        let change = if affects_members { GroupChange::Members } else { GroupChange::Offsets };
        self.group_changes.record(command.group(), change);
        // Otherwise each of n joins would wake all the members that have joined before it.
        if affects_members && !is_still_collecting {
            self.group_changes.signals.notify(command.group());
        }
        Ok(Outcome::Group(applied.reply))
    }

    fn encode(&self) -> Vec<u8> {
        self.state.read_locked().encode()
    }

    fn restore(&mut self, bytes: &[u8]) -> io::Result<()> {
        let machine = group::Machine::decode(bytes).map_err(io::Error::other)?;
        *self.state.write_locked() = machine;
        self.group_changes.record_all();
        self.changed = true;
        Ok(())
    }

    fn publish(&mut self) {
        if std::mem::take(&mut self.changed) {
            self.changes.send_modify(|count| *count += 1);
        }
        let applied = self.state.read_locked().applied();
        self.progress.send_replace(Progress { applied, ..Progress::default() });
    }
}

/// The group's generation, if `command` joins a classic rebalance that is collecting its members.
/// A static member does not count, because its join can fence a waiting member.
fn joined_rebalance(state: &group::Machine, command: &group::Command) -> Option<u32> {
    let group::Command::Kafka { group, command: group::KafkaCommand::ClassicJoin { settings, .. } } =
        command
    else {
        return None;
    };
    let classic = state.group(group.as_str())?.classic()?;
    (settings.instance.is_none() && classic.phase() == group::Phase::Preparing)
        .then(|| classic.generation())
}

#[cfg(test)]
mod tests {
    use tidelog_types::LogIndex;

    use super::*;
    use crate::config::Payload;

    /// To wait for a particular entry, callers must watch the progress. An entry that changes
    /// nothing is never published in the state.
    #[test]
    fn a_no_op_advances_the_progress_but_publishes_no_state() {
        let (published, machine) = watch::channel(Arc::default());
        let (progress, applied) = watch::channel(Progress::default());
        let mut driven = MetadataMachine::new(published, progress);
        let at = |index| LogPosition { term: Term(1), index: LogIndex(index) };
        for index in 0..2 {
            driven.apply(&Entry::at(at(index), Payload::Blank)).unwrap();
            driven.publish();
        }
        assert_eq!(machine.borrow().applied(), Some(at(0)));
        assert_eq!(applied.borrow().applied, Some(at(1)));
    }
}
