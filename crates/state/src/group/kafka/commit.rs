//! Offset commits of Kafka clients. Unlike in Tidelog's own API, a commit can lower the committed
//! offset, because that is how Kafka's clients and tools rewind a group.

use std::collections::BTreeSet;

use tidelog_types::{CollectTree, ErrorCode, InstanceId, MemberId, Timestamp};

use super::{Phase, unknown_member};
use crate::group::{Committed, Group, Member, OffsetChange, Outcome, Rejection};

impl Group {
    /// Commits each offset independently. Returns the result of each, and whether any was accepted.
    pub(super) fn commit_kafka(
        &mut self,
        member: Option<&MemberId>,
        instance: Option<&InstanceId>,
        generation: Option<u32>,
        offsets: &[OffsetChange],
        now: Timestamp,
    ) -> Result<(Outcome, bool), Rejection> {
        if generation.is_some() || self.member_count() > 0 {
            let Some(member) = member else {
                let message = "the group is active, so only its members can commit offsets";
                return Err(Rejection::new(ErrorCode::UnknownMemberId, message));
            };
            self.check_kafka_committer(member, instance, generation, offsets)?;
        }
        let results: Vec<_> = offsets.iter().map(|change| self.overwrite(change, now)).collect();
        if offsets.iter().any(OffsetChange::is_deletion) {
            self.prune_names();
        }
        // As in Kafka, this commit wins over the earlier ones of open transactions. The coordinator
        // wakes no member for a commit, so a waiting one notices at its next heartbeat.
        if !self.staged.is_empty() {
            let stored = offsets.iter().zip(&results).filter(|(_, result)| result.is_ok());
            let stored: BTreeSet<_> = stored.map(|(change, _)| change.key()).collect_tree();
            self.discard_staged(|_, partition| stored.contains(partition));
        }
        let changed = results.iter().any(Result::is_ok);
        Ok((Outcome::Committed(results), changed))
    }

    pub(in crate::group) fn check_kafka_committer(
        &self,
        id: &MemberId,
        instance: Option<&InstanceId>,
        generation: Option<u32>,
        offsets: &[OffsetChange],
    ) -> Result<(), Rejection> {
        if let Some(classic) = self.classic() {
            classic.identify(id.as_str(), instance)?;
            classic.check_generation(generation)?;
            // Reject commits only while the group waits for its leader's assignment. Accept them
            // earlier in the rebalance (`Preparing`), when members commit the offsets of the
            // partitions that they are giving up.
            if classic.phase == Phase::Completing {
                let message = "the member has not received its assignment yet";
                return Err(Rejection::new(ErrorCode::RebalanceInProgress, message));
            }
            return Ok(());
        }
        // Tell a replaced static member that it is fenced. If it were told that it is unknown, a
        // classic member would join again and evict its successor.
        let is_replaced = instance.is_some() && self.successor(id.as_str()).is_some();
        let consumer = self.kafka_consumer(id.as_str());
        if consumer.map_or(is_replaced, |consumer| consumer.classic.is_some()) {
            let classic = self.identify_classic_consumer(id.as_str(), instance)?;
            return classic.check_commit(&self.members[id], generation, offsets);
        }
        let is_running = self.kafka_consumer(id.as_str()).is_some_and(|it| !it.is_suspended);
        let member = self.members.get(id).filter(|_| is_running);
        let member = member.ok_or_else(|| unknown_member(id.as_str()))?;
        // The member epoch that a Kafka consumer sees is the stored epoch plus one, because KIP-848
        // reserves epoch 0 for joining.
        let epoch = generation.and_then(|epoch| epoch.checked_sub(1));
        if epoch.is_some_and(|epoch| offsets.iter().all(|it| may_commit(member, epoch, it))) {
            return Ok(());
        }
        let message = format!("stale member epoch: expected {}", u64::from(member.epoch) + 1);
        Err(Rejection::new(ErrorCode::StaleMemberEpoch, message))
    }

    fn overwrite(&mut self, change: &OffsetChange, now: Timestamp) -> Result<Committed, Rejection> {
        if change.is_deletion() {
            self.offsets.remove(&change.key());
            let metadata = String::new();
            return Ok(Committed {
                offset: change.offset,
                leader_epoch: None,
                metadata,
                time: now,
            });
        }
        change.check()?;
        self.check_offset_limit(&[change.key()])?;
        Ok(self.store(change, now))
    }
}

/// Whether a member that sent the member epoch `epoch` may commit this offset. A member can be
/// behind, because the coordinator raises its epoch before telling it. An older epoch is therefore
/// accepted if the member has owned the partition ever since that epoch (KIP-1251).
fn may_commit(member: &Member, epoch: u32, change: &OffsetChange) -> bool {
    let oldest = member.holdings.get(&change.key()).map_or(member.epoch, |held| held.granted);
    (oldest..=member.epoch).contains(&epoch)
}

impl OffsetChange {
    /// Whether the offset is negative, which deletes the committed offset. Clients see the same
    /// result as with Kafka, which stores the negative offset: they read it as "no committed
    /// offset".
    pub(in crate::group) const fn is_deletion(&self) -> bool {
        self.offset.to_wire() < 0
    }
}
