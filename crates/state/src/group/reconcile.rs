//! Moves a group towards its target assignment, without ever granting a partition that another
//! member still owns.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::{CollectTree, MemberId, Timestamp, TopicId};

use super::consumer_group::Revocation;
use super::{Group, Member, Ownership, Partition};

/// Collects the changes that one command makes to partition ownership, so that the group epoch
/// increases only once for all of them.
///
/// [`Step::finish`] then updates the epochs of the group and of the affected members.
pub(super) struct Step<'a> {
    pub(super) group: &'a mut Group,
    now: Timestamp,
    /// The next group epoch, which is recorded on each partition that this command grants.
    epoch: u32,
    /// Whether any partition was granted or released.
    ownership_changed: bool,
    /// Members that gained or released a partition, and so get a new member epoch.
    reassigned: BTreeSet<MemberId>,
    /// Members that must be sent a new heartbeat response, even if their epoch stays the same.
    /// Their revision number is increased, which ends their long poll.
    notified: BTreeSet<MemberId>,
    /// The partitions of removed members, each with its preferred next owner.
    freed: BTreeMap<Partition, MemberId>,
}

impl<'a> Step<'a> {
    pub(super) fn begin(group: &'a mut Group, now: Timestamp) -> Self {
        let epoch = group.epoch.checked_add(1).expect("the group epoch fits in a u32");
        Self {
            group,
            now,
            epoch,
            ownership_changed: false,
            reassigned: BTreeSet::new(),
            notified: BTreeSet::new(),
            freed: BTreeMap::new(),
        }
    }

    /// Notes that the member's heartbeat response has changed. The member gets a new revision,
    /// which completes its long-polling heartbeat.
    pub(super) fn notify(&mut self, member: &MemberId) {
        self.notified.insert(member.clone());
    }

    /// Removes a member and frees its partitions. `successor` is the static member that replaces
    /// it, if any. The successor becomes the preferred owner of the freed partitions, except for
    /// those that were already moving to another member.
    pub(super) fn remove(&mut self, id: &MemberId, successor: Option<&MemberId>) {
        let Some(member) = self.group.members.remove(id) else { return };
        self.group.remove_kafka_consumer(id);
        if let Some(successor) = successor {
            let incoming = self.group.revocations.values_mut().filter_map(|r| r.to.as_mut());
            incoming.filter(|to| *to == id).for_each(|to| *to = successor.clone());
        }
        self.ownership_changed |= !member.holdings.is_empty();
        for partition in member.holdings.into_keys() {
            let next = self.group.revocations.remove(&partition).and_then(|r| r.to);
            if let Some(next) = next.as_ref().or(successor) {
                self.freed.insert(partition, next.clone());
            }
        }
    }

    /// Takes a partition from its owner. Returns the next owner, if the partition was being
    /// revoked.
    pub(super) fn release(&mut self, owner: &MemberId, partition: Partition) -> Option<MemberId> {
        let member = self.group.members.get_mut(owner)?;
        member.holdings.remove(&partition)?;
        self.reassigned.insert(owner.clone());
        self.ownership_changed = true;
        self.group.revocations.remove(&partition)?.to
    }

    /// Grants a partition to a member in the new epoch. An offset reset also calls this for the
    /// partition's current owner: the new epoch tells the owner to resume from the committed
    /// offset.
    pub(super) fn grant(&mut self, member: &MemberId, partition: Partition) {
        let granted = self.epoch;
        let Some(owner) = self.group.members.get_mut(member) else { return };
        let new = Ownership { granted, revoking: false };
        owner.holdings.entry(partition).and_modify(|held| held.granted = granted).or_insert(new);
        self.reassigned.insert(member.clone());
        self.ownership_changed = true;
        if let Some(revocation) = self.group.revocations.get_mut(&partition) {
            // A seek has reset the offset of a partition that is being revoked. Its owner cannot
            // see the new offset, so reject the owner's commits for it.
            revocation.fenced = true;
        }
    }

    /// Computes the target assignment, grants unowned partitions, and revokes those that must move.
    ///
    /// A partition that is already moving keeps its next owner, as long as that member is still in
    /// the group and subscribes to the topic.
    pub(super) fn reconcile(&mut self) {
        let subscribed = self.group.subscribed_topics();
        let partitions = self.group.topics.known.values().copied().collect_tree();
        let owners = self.group.owners();
        let mut sticky = owners.clone();
        let incoming =
            self.group.revocations.iter().filter_map(|(key, r)| Some((*key, r.to.as_ref()?)));
        let incoming = incoming.chain(self.freed.iter().map(|(key, to)| (*key, to)));
        for (partition, to) in incoming {
            if subscribed.get(to).is_some_and(|topics| topics.contains(&partition.0)) {
                sticky.insert(partition, to.clone());
            }
        }
        let target = self.group.target(&subscribed, &partitions, &sticky);
        for (partition, owner) in &owners {
            match target.get(partition) {
                Some(to) if to == owner => self.keep(owner, *partition),
                to => self.revoke(owner, *partition, to),
            }
        }
        for (partition, to) in target.iter().filter(|(key, _)| !owners.contains_key(key)) {
            self.grant(to, *partition);
        }
        self.group.prune_names();
    }

    /// Updates the epochs and revisions of the group and the affected members. Returns whether
    /// anything changed.
    pub(super) fn finish(self) -> bool {
        let group = self.group;
        if self.ownership_changed {
            group.epoch = self.epoch;
        }
        for id in &self.reassigned {
            let Some(member) = group.members.get_mut(id) else { continue };
            member.epoch = self.epoch;
        }
        for id in self.notified.union(&self.reassigned) {
            let Some(member) = group.members.get_mut(id) else { continue };
            member.revision += 1;
            let since = |key| group.revocations.get(key).map(|revocation| revocation.since);
            member.revoking_since = member.holdings.keys().filter_map(since).min();
        }
        debug_assert!(group.is_consistent(), "the command broke an invariant of the group");
        debug_assert!(
            group
                .members
                .values()
                .flat_map(|member| &member.holdings)
                .all(|(key, owned)| owned.revoking == group.revocations.contains_key(key)),
            "a partition must be marked as revoking if and only if it is listed in `revocations`"
        );
        self.ownership_changed || !self.notified.is_empty()
    }

    /// Leaves a partition with its owner, and cancels its revocation if there is one.
    fn keep(&mut self, owner: &MemberId, partition: Partition) {
        let Some(revocation) = self.group.revocations.remove(&partition) else { return };
        self.set_revoking(owner, partition, false);
        if revocation.fenced {
            // The offset was reset while the partition was being revoked. Grant the partition in a
            // new epoch, so that the owner cannot undo the reset by committing its old position.
            self.grant(owner, partition);
        }
    }

    fn revoke(&mut self, owner: &MemberId, partition: Partition, to: Option<&MemberId>) {
        let to = to.cloned();
        if let Some(revocation) = self.group.revocations.get_mut(&partition) {
            revocation.to = to;
            return;
        }
        debug_assert!(
            to.as_ref() != Some(owner),
            "a partition is never revoked in favour of its owner"
        );
        let revocation = Revocation { to, since: self.now, fenced: false };
        self.group.revocations.insert(partition, revocation);
        self.set_revoking(owner, partition, true);
    }

    fn set_revoking(&mut self, owner: &MemberId, partition: Partition, revoking: bool) {
        let member = self.group.members.get_mut(owner);
        let holding = member.and_then(|member: &mut Member| member.holdings.get_mut(&partition));
        holding.expect("the member owns the partition").revoking = revoking;
        self.notified.insert(owner.clone());
    }
}

impl Group {
    /// Drops the names of topics that are no longer in use.
    pub(super) fn prune_names(&mut self) {
        let used = self.used_topics();
        self.names.retain(|topic, _| used.contains(topic));
    }

    /// The topics that have a subscriber, an owned partition or a committed offset.
    pub(super) fn used_topics(&self) -> BTreeSet<TopicId> {
        let known = self.topics.known.values().map(|(id, _)| *id);
        let held = self.members.values().flat_map(|member| member.holdings.keys());
        known.chain(held.chain(self.offsets.keys()).map(|(topic, _)| *topic)).collect_tree()
    }
}
