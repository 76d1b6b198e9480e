//! Offsets that wait for the end of their transaction (KIP-447).
//!
//! The group checks the committing member when it stages the offsets, so the marker cannot fail. In
//! between, the offsets are *unstable*: a consumer that started from the committed offset could
//! process the transaction's input a second time. So the partition's next owner waits.

use std::collections::BTreeMap;

use tidelog_types::transaction::{Marker, TransactionNumber};
use tidelog_types::{
    ErrorCode, InstanceId, MemberId, PartitionId, ProducerId, Timestamp, TopicId, canary,
};

use super::{Committed, Committer, Group, OffsetChange, Outcome, Ownership, Partition, Rejection};
use crate::codec::{ByKey, Keyed};

/// The consumer on whose behalf a producer commits offsets in a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Consumer {
    /// A consumer of Tidelog's own API. The rules of [`Command::Commit`](super::Command::Commit)
    /// apply.
    Native(Option<Committer>),
    /// A Kafka consumer. Its offsets replace the committed ones, even if they are lower.
    Kafka {
        /// The member. Without it and a generation, the group checks nothing, as in Kafka.
        member: Option<MemberId>,
        /// The instance id of a static member.
        instance: Option<InstanceId>,
        /// The generation or member epoch.
        generation: Option<u32>,
    },
}

/// The offsets of one transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Staged {
    number: TransactionNumber,
    offsets: BTreeMap<Partition, StagedOffset>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct StagedOffset {
    change: OffsetChange,
    may_decrease: bool,
    /// The group epoch when the offset was staged.
    epoch: u32,
}

stored! {
    struct Staged { number, offsets as ByKey };
    struct StagedOffset { change, may_decrease, epoch }
        check |staged| staged.change.is_deletion() || staged.change.check().is_ok();
}

impl Keyed for StagedOffset {
    type Key = Partition;

    fn key(&self) -> Partition {
        self.change.key()
    }
}

impl Group {
    /// Whether an open transaction has an offset for the partition.
    #[must_use]
    pub fn is_unstable(&self, topic: TopicId, partition: PartitionId) -> bool {
        self.staged_for((topic, partition)).next().is_some()
    }

    /// The offsets of open transactions.
    pub fn unstable_offsets(&self) -> impl Iterator<Item = &OffsetChange> {
        self.staged.values().flat_map(|staged| staged.offsets.values()).map(|it| &it.change)
    }

    /// Whether the partition's owner must wait for a transaction of an earlier owner before it
    /// starts reading. The owner's revision increases when the wait ends.
    #[must_use]
    pub fn is_withheld(&self, topic: TopicId, partition: PartitionId, owned: &Ownership) -> bool {
        self.staged_for((topic, partition)).any(|staged| staged.epoch < owned.granted)
    }

    fn staged_for(&self, partition: Partition) -> impl Iterator<Item = &StagedOffset> {
        self.staged.values().filter_map(move |staged| staged.offsets.get(&partition))
    }

    /// Stages each offset independently, and returns one result per offset.
    pub(super) fn stage(
        &mut self,
        (producer, number): (ProducerId, TransactionNumber),
        consumer: &Consumer,
        offsets: &[OffsetChange],
        now: Timestamp,
    ) -> Result<Outcome, Rejection> {
        if let Consumer::Kafka { member, instance, generation } = consumer
            && (member.is_some() || generation.is_some())
        {
            let missing = || Rejection::new(ErrorCode::UnknownMemberId, "the member id is missing");
            let member = member.as_ref().ok_or_else(missing)?;
            // Unlike a plain commit, this is allowed while the group waits for its assignment.
            match self.check_kafka_committer(member, instance.as_ref(), *generation, offsets) {
                Err(rejection) if rejection.code != ErrorCode::RebalanceInProgress => {
                    return Err(rejection);
                }
                _ => {}
            }
        }
        let stage = |change: &OffsetChange| {
            let may_decrease = match consumer {
                Consumer::Native(committer) => {
                    self.check_committer(committer.as_ref(), change.key())?;
                    false
                }
                Consumer::Kafka { .. } => true,
            };
            if !(may_decrease && change.is_deletion()) {
                change.check()?;
            }
            self.check_offset_limit(&[change.key()])?;
            let empty = || Staged { number, offsets: BTreeMap::new() };
            let staged = self.staged.entry(producer).or_insert_with(empty);
            // Keep the epoch of a repeated offset, so that a waiting owner keeps waiting.
            let epoch = staged.offsets.get(&change.key()).map_or(self.epoch, |it| it.epoch);
            staged.number = number;
            staged
                .offsets
                .insert(change.key(), StagedOffset { change: change.clone(), may_decrease, epoch });
            let OffsetChange { offset, leader_epoch, .. } = *change;
            Ok(Committed { offset, leader_epoch, metadata: change.metadata.clone(), time: now })
        };
        Ok(Outcome::Committed(offsets.iter().map(stage).collect()))
    }

    /// Commits or discards the offsets of a transaction. Returns whether a member was waiting.
    pub(super) fn end_transaction(&mut self, marker: &Marker, now: Timestamp) -> bool {
        let producer = marker.producer.id;
        let is_ended =
            |it: &&Staged| marker.number.is_none_or(|number| !it.number.is_after(number));
        let Some(staged) = self.staged.get(&producer).filter(is_ended).cloned() else {
            return false;
        };
        let is_commit = marker.result.is_commit() || canary!(AbortedOffsetsCommitted);
        for StagedOffset { change, may_decrease, .. } in staged.offsets.values() {
            if !is_commit || (!may_decrease && self.higher(change).is_some()) {
                continue;
            }
            if change.is_deletion() {
                self.offsets.remove(&change.key());
                self.prune_names();
            } else {
                self.store(change, now);
            }
        }
        self.discard_staged(|of, _| of == producer)
    }

    /// Discards the staged offsets that `is_discarded` selects, and notifies the members that were
    /// waiting for them. Returns whether there were any such members.
    pub(super) fn discard_staged(
        &mut self,
        is_discarded: impl Fn(ProducerId, &Partition) -> bool,
    ) -> bool {
        let mut discarded = Vec::new();
        self.staged.retain(|producer, staged| {
            staged.offsets.retain(|partition, offset| {
                let discards = is_discarded(*producer, partition);
                discarded.extend(discards.then_some((*partition, offset.epoch)));
                !discards
            });
            !staged.offsets.is_empty()
        });
        let mut is_notified = false;
        for member in self.members.values_mut() {
            let was_withheld = |(partition, epoch): &(Partition, u32)| {
                member.holdings.get(partition).is_some_and(|owned| *epoch < owned.granted)
            };
            if discarded.iter().any(was_withheld) {
                (member.revision, is_notified) = (member.revision + 1, true);
            }
        }
        is_notified
    }
}
