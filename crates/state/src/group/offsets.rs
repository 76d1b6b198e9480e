//! Committed offsets.

use std::collections::BTreeSet;

use tidelog_types::{CollectTree, ErrorCode, Offset, Timestamp, canary};

use super::consumer_group::LastSeek;
use super::kafka::kafka_members_running;
use super::reconcile::Step;
use super::{Committer, Group, OffsetChange, Partition, Rejection};

/// The maximum size of the metadata stored with an offset, as in Kafka.
pub const OFFSET_METADATA_BYTES_MAX: usize = 4_096;
/// The maximum number of committed offsets per group, including those of deleted topics.
pub const OFFSETS_MAX: usize = 200_000;

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The offset of the next record to process.
    pub offset: Offset,
    /// The leader epoch of the last processed record, if known.
    pub leader_epoch: Option<i32>,
    /// Arbitrary text that the client stored with the offset.
    pub metadata: String,
    /// When the offset was committed: the append time of the Raft entry that holds the commit.
    pub time: Timestamp,
}

inventory!(Committed {
    GroupOffsets: offset, metadata;
    Producers: leader_epoch;
    GroupMembers: time;
});

impl Group {
    /// Commits each offset independently, and never lowers one. Returns the stored offset or the
    /// error for each, and whether anything changed.
    pub(super) fn commit(
        &mut self,
        committer: Option<&Committer>,
        offsets: &[OffsetChange],
        now: Timestamp,
    ) -> (Vec<Result<Committed, Rejection>>, bool) {
        let mut changed = false;
        let commit = |change: &OffsetChange| {
            self.check_committer(committer, change.key())?;
            change.check()?;
            self.check_offset_limit(&[change.key()])?;
            if let Some(higher) = self.higher(change).filter(|_| !canary!(CommitGoesBack)) {
                return Ok(higher.clone());
            }
            let before = self.offsets.get(&change.key()).cloned();
            let stored = self.store(change, now);
            if committer.is_some() && canary!(CommitSkipsOne) {
                self.offsets.entry(change.key()).and_modify(|stored| stored.offset.0 += 1);
            }
            changed |= before.as_ref() != Some(&stored);
            Ok(stored)
        };
        let results = offsets.iter().map(commit).collect();
        (results, changed)
    }

    /// Resets offsets atomically, forward or back. A retry with the same token has no effect.
    /// Returns the previous offsets and whether anything changed.
    pub(super) fn seek(
        &mut self,
        token: u128,
        offsets: &[OffsetChange],
        now: Timestamp,
    ) -> Result<(Vec<Option<Committed>>, bool), Rejection> {
        if let Some(last) = self.seek.as_ref().filter(|last| last.token == token) {
            return Ok((last.before.clone(), false));
        }
        if offsets.is_empty() {
            return Ok((Vec::new(), false));
        }
        offsets.iter().try_for_each(OffsetChange::check)?;
        self.check_offset_limit(&offsets.iter().map(OffsetChange::key).collect::<Vec<_>>())?;
        self.check_seekable()?;
        let owners = self.owners();
        // Kafka's protocol has no way to tell a consumer that its position has changed.
        let mut affected = offsets.iter().filter_map(|change| owners.get(&change.key()));
        if affected.any(|owner| self.kafka_consumer(owner.as_str()).is_some()) {
            return Err(kafka_members_running());
        }
        // An open transaction must not undo the reset when it commits.
        let reset: BTreeSet<_> = offsets.iter().map(OffsetChange::key).collect_tree();
        self.discard_staged(|_, partition| reset.contains(partition));
        let mut before = Vec::with_capacity(offsets.len());
        let mut step = Step::begin(self, now);
        for change in offsets {
            before.push(step.group.offsets.get(&change.key()).cloned());
            step.group.store(change, now);
            if let Some(owner) = owners.get(&change.key()) {
                step.grant(owner, change.key());
            }
        }
        step.finish();
        self.seek = Some(LastSeek { token, before: before.clone() });
        Ok((before, true))
    }

    /// Deletes offsets atomically. Returns whether any existed.
    pub(super) fn delete_offsets(
        &mut self,
        partitions: &BTreeSet<Partition>,
    ) -> Result<bool, Rejection> {
        let subscribed: BTreeSet<_> =
            self.subscribed_topics().into_values().flatten().collect_tree();
        let owners = self.owners();
        for key in partitions {
            if subscribed.contains(&key.0) || owners.contains_key(key) {
                let topic = self.names.get(&key.0).map_or("the topic", |name| name.as_str());
                let message = format!("cannot delete offsets while a member subscribes to {topic}");
                return Err(Rejection::new(ErrorCode::GroupSubscribedToTopic, message));
            }
        }
        self.discard_staged(|_, partition| partitions.contains(partition));
        let before = self.offsets.len();
        self.offsets.retain(|key, _| !partitions.contains(key));
        self.prune_names();
        // A topic without offsets starts over, so the start policy applies to all its partitions.
        let topics: BTreeSet<_> = partitions.iter().map(|(topic, _)| *topic).collect_tree();
        let is_dropped = |id| topics.contains(&id) && !self.names.contains_key(&id);
        self.assigned_topics.retain(|_, seen| seen.is_none_or(|(id, _)| !is_dropped(id)));
        Ok(self.offsets.len() < before)
    }

    pub(super) fn check_committer(
        &self,
        committer: Option<&Committer>,
        partition: Partition,
    ) -> Result<(), Rejection> {
        let Some(Committer { member: id, epoch }) = committer else {
            if self.member_count() == 0 {
                return Ok(());
            }
            let message = "the group is active, so only its members can commit offsets";
            return Err(Rejection::new(ErrorCode::UnknownMemberId, message));
        };
        let Some(member) = self.members.get(id) else {
            let message = format!("{id} is not a member of the group");
            return Err(Rejection::new(ErrorCode::UnknownMemberId, message));
        };
        if *epoch != member.epoch && !canary!(MemberEpochIgnored) {
            let message = format!("stale member epoch {epoch}: expected {}", member.epoch);
            return Err(Rejection::new(ErrorCode::StaleMemberEpoch, message));
        }
        let held = member.holdings.contains_key(&partition);
        if !held || self.is_fenced(partition.0, partition.1) {
            let message = format!("member {id} does not own the partition");
            return Err(Rejection::new(ErrorCode::FencedMemberEpoch, message));
        }
        Ok(())
    }

    pub(super) fn check_offset_limit(&self, partitions: &[Partition]) -> Result<(), Rejection> {
        let new: BTreeSet<_> =
            partitions.iter().filter(|key| !self.offsets.contains_key(key)).collect_tree();
        if self.offsets.len() + new.len() <= OFFSETS_MAX {
            return Ok(());
        }
        let message =
            format!("the group would exceed its limit of {OFFSETS_MAX} committed offsets");
        Err(Rejection::new(ErrorCode::ResourceExhausted, message))
    }

    /// The partition's committed offset, if it is higher than the one in `change`.
    pub(super) fn higher(&self, change: &OffsetChange) -> Option<&Committed> {
        self.offsets.get(&change.key()).filter(|stored| stored.offset > change.offset)
    }

    pub(super) fn store(&mut self, change: &OffsetChange, time: Timestamp) -> Committed {
        let committed = Committed {
            offset: change.offset,
            leader_epoch: change.leader_epoch,
            metadata: change.metadata.clone(),
            time,
        };
        self.names.entry(change.topic).or_insert_with(|| change.name.clone());
        self.offsets.insert(change.key(), committed.clone());
        committed
    }

    /// Stores those of `offsets` that the group lacks. Returns whether there were any.
    pub(super) fn restore(
        &mut self,
        offsets: &[OffsetChange],
        now: Timestamp,
    ) -> Result<bool, Rejection> {
        offsets.iter().try_for_each(OffsetChange::check)?;
        self.check_offset_limit(&Vec::from_iter(offsets.iter().map(OffsetChange::key)))?;
        let before = self.offsets.len();
        for change in offsets {
            if !self.offsets.contains_key(&change.key()) {
                self.store(change, now);
            }
        }
        Ok(self.offsets.len() > before)
    }
}

impl OffsetChange {
    pub(super) fn key(&self) -> Partition {
        (self.topic, self.partition)
    }

    pub(super) fn check(&self) -> Result<(), Rejection> {
        if self.offset.to_wire() < 0 {
            // Real offsets never exceed `i64::MAX`, so the client must have sent a negative one.
            let message = format!("offset {} is negative", self.offset.to_wire());
            return Err(Rejection::new(ErrorCode::OffsetOutOfRange, message));
        }
        let bytes = self.metadata.len();
        if bytes > OFFSET_METADATA_BYTES_MAX {
            let message = format!(
                "offset metadata has {bytes} bytes, but the limit is {OFFSET_METADATA_BYTES_MAX}"
            );
            return Err(Rejection::new(ErrorCode::InvalidCommitOffsetSize, message));
        }
        Ok(())
    }
}
