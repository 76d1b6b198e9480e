//! Commands that trigger or advance a rebalance: joins, acknowledgements, departures and topic
//! changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_types::{CollectTree, ErrorCode, MemberId, Timestamp};

use super::kafka::{Protocol, classic_members_running};
use super::reconcile::Step;
use super::{Group, Join, Member, Partition, Rejection, Subscription, Topics};

/// The maximum number of members in a group.
pub const MEMBERS_MAX: usize = 1_000;
/// The maximum number of topics that a member can subscribe to by name.
pub const SUBSCRIBED_TOPICS_MAX: usize = 1_000;
/// The maximum length of a topic pattern, in bytes.
pub const PATTERN_BYTES_MAX: usize = 1_024;
/// The maximum number of distinct topic patterns in a group. This bounds the size of the command
/// that updates the group's topics, because that command lists the matches of every pattern.
pub const PATTERNS_MAX: usize = 32;
/// The maximum length of a client id, in bytes.
pub const CLIENT_ID_BYTES_MAX: usize = 255;
/// How many replaced static members a group remembers per instance id, in order to reject their
/// requests.
pub const REPLACED_MAX: usize = 8;
/// The shortest session and rebalance timeout.
pub const TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// The longest session and rebalance timeout.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(30 * 60);

impl Group {
    /// Adds a member or updates its settings, and rebalances. Returns whether anything changed.
    pub(super) fn join(
        &mut self,
        join: &Join,
        topics: &Topics,
        now: Timestamp,
    ) -> Result<bool, Rejection> {
        let merged = self.check_join(join, topics)?;
        if self.classic_consumers().next().is_some() {
            return Err(classic_members_running());
        }
        if self.classic().is_some() {
            self.protocol = Protocol::Native;
        }
        Ok(self.admit(join, merged, now))
    }

    /// Checks that the member may join. Returns the topics that the group will subscribe to once
    /// the member has joined.
    pub(super) fn check_join(&self, join: &Join, topics: &Topics) -> Result<Topics, Rejection> {
        check_settings(join)?;
        topics.check()?;
        self.check_no_classic_members()?;
        if !self.members.contains_key(&join.member) {
            self.check_new_member(join, self.same_instance(join).is_some())?;
        }
        self.check_patterns(join)?;
        let mut merged = self.topics.clone();
        merged.merge(topics.clone());
        merged.check()?;
        Ok(merged)
    }

    /// Applies a join that passed [`Group::check_join`]. Returns whether anything changed.
    pub(super) fn admit(&mut self, join: &Join, merged: Topics, now: Timestamp) -> bool {
        let same_instance = self.same_instance(join);
        let known = self.members.contains_key(&join.member);
        let mut step = Step::begin(self, now);
        if step.group.upsert_member(join) {
            step.notify(&join.member);
        }
        let replaced =
            same_instance.as_ref().map(|same_instance| step.group.instance_history(same_instance));
        if let Some(same_instance) = &same_instance {
            // The joining member replaces the static member that has the same instance id. If the
            // joining member is new to the group, it inherits the replaced member's partitions. If
            // it was already in the group, it keeps its own partitions and inherits none.
            step.remove(same_instance, (!known).then_some(&join.member));
        }
        let resolved = step.replace_topics(merged);
        if let (Some(member), Some(replaced)) = (step.group.members.get_mut(&join.member), replaced)
        {
            member.replaced = replaced;
        }
        step.reconcile();
        let moved = step.finish();
        resolved || moved
    }

    /// Releases the member's revoked partitions that are not in `holdings`. Returns whether there
    /// were any.
    pub(super) fn acknowledge(
        &mut self,
        id: &MemberId,
        holdings: &BTreeSet<Partition>,
        now: Timestamp,
    ) -> Result<bool, Rejection> {
        let Some(member) = self.members.get(id) else { return Err(self.unknown_member(id)) };
        let revoking = member.holdings.iter().filter(|(_, holding)| holding.revoking);
        let released = revoking.map(|(partition, _)| *partition);
        let released: Vec<_> = released.filter(|key| !holdings.contains(key)).collect();
        // Give each released partition to the next owner that was chosen when it was revoked. The
        // subscriptions haven't changed since, so the assignor doesn't need to run again.
        let mut step = Step::begin(self, now);
        for partition in released {
            if let Some(next) = step.release(id, partition) {
                step.grant(&next, partition);
            }
        }
        step.group.prune_names();
        Ok(step.finish())
    }

    /// Removes a member and rebalances. Returns whether the member existed.
    pub(super) fn remove(&mut self, id: &MemberId, now: Timestamp) -> bool {
        if !self.members.contains_key(id) {
            return false;
        }
        let mut step = Step::begin(self, now);
        step.remove(id, None);
        step.prune_topics();
        step.reconcile();
        step.finish();
        true
    }

    /// Replaces the subscribed topics and rebalances. Returns whether anything changed.
    pub(super) fn resolve(&mut self, topics: &Topics, now: Timestamp) -> Result<bool, Rejection> {
        let mut resolved = topics.clone();
        resolved.keep_partitions(&self.topics);
        // Check the limits on topics and partitions only now, because the line above can raise
        // partition counts. A snapshot of a group that exceeds the limits could not be decoded.
        resolved.check()?;
        let mut step = Step::begin(self, now);
        let resolved = step.replace_topics(resolved);
        step.reconcile();
        let moved = step.finish();
        Ok(resolved || moved)
    }

    /// The error for a member id that is not in the group.
    pub(super) fn unknown_member(&self, id: &MemberId) -> Rejection {
        match self.successor(id.as_str()) {
            Some(_) => fenced_instance(id),
            None => Rejection::new(
                ErrorCode::UnknownMemberId,
                format!("{id} is not a member of the group"),
            ),
        }
    }

    /// Finds another member that has the joining member's instance id.
    pub(super) fn same_instance(&self, join: &Join) -> Option<MemberId> {
        let instance = join.instance.as_ref()?;
        let mut others = self.members.iter().filter(|(id, _)| **id != join.member);
        others
            .find(|(_, member)| member.instance.as_ref() == Some(instance))
            .map(|(id, _)| id.clone())
    }

    /// The member `id` followed by the earlier members with its instance id, newest first.
    fn instance_history(&self, id: &MemberId) -> Vec<MemberId> {
        let before = self.members.get(id).into_iter().flat_map(|member| &member.replaced);
        [id].into_iter().chain(before).take(REPLACED_MAX).cloned().collect()
    }

    fn check_new_member(&self, join: &Join, replaces: bool) -> Result<(), Rejection> {
        if self.successor(join.member.as_str()).is_some() {
            return Err(fenced_instance(&join.member));
        }
        if self.members.len() >= MEMBERS_MAX && !replaces {
            let message = format!("the group is at its limit of {MEMBERS_MAX} members");
            return Err(Rejection::new(ErrorCode::GroupMaxSizeReached, message));
        }
        Ok(())
    }

    fn check_patterns(&self, join: &Join) -> Result<(), Rejection> {
        let mut patterns = self.patterns();
        patterns.extend(join.subscription.pattern.as_deref());
        if patterns.len() <= PATTERNS_MAX {
            return Ok(());
        }
        let message = format!("the group is at its limit of {PATTERNS_MAX} topic patterns");
        Err(Rejection::new(ErrorCode::InvalidRequest, message))
    }

    /// Stores the member's settings, adding the member if it is new. Returns whether they changed.
    pub(super) fn upsert_member(&mut self, join: &Join) -> bool {
        let before = self.members.get(&join.member).cloned();
        let epoch = self.epoch;
        let member = self.members.entry(join.member.clone()).or_insert_with(|| Member {
            instance: None,
            client_id: String::new(),
            subscription: Subscription::default(),
            session_timeout: Duration::ZERO,
            rebalance_timeout: Duration::ZERO,
            epoch,
            revision: 0,
            holdings: BTreeMap::new(),
            revoking_since: None,
            replaced: Vec::new(),
        });
        member.instance.clone_from(&join.instance);
        member.client_id.clone_from(&join.client_id);
        member.subscription.clone_from(&join.subscription);
        member.session_timeout = whole_ms(join.session_timeout);
        member.rebalance_timeout = whole_ms(join.rebalance_timeout);
        before.as_ref() != Some(member)
    }
}

impl Step<'_> {
    /// Replaces the group's topics and returns whether they changed. Partitions of deleted topics
    /// are taken from their owners immediately. The coordinator doesn't wait for the owners to
    /// release them, because there are no offsets left to commit.
    fn replace_topics(&mut self, topics: Topics) -> bool {
        let old = std::mem::replace(&mut self.group.topics, topics);
        let known: BTreeSet<_> = self.group.topics.known.values().map(|(id, _)| *id).collect_tree();
        let gone: BTreeSet<_> = old.known.values().map(|(id, _)| *id).collect_tree();
        let gone: BTreeSet<_> = gone.difference(&known).collect_tree();
        for (partition, owner) in self.group.owners() {
            if gone.contains(&partition.0) {
                self.release(&owner, partition);
            }
        }
        let names = self.group.topics.known.iter().map(|(name, (id, _))| (*id, name.clone()));
        self.group.names.extend(names);
        self.prune_topics();
        self.group.topics != old
    }

    /// Drops the topics and patterns that no member subscribes to.
    fn prune_topics(&mut self) {
        let subscriptions = self.group.members.values().map(|member| &member.subscription);
        self.group.topics.retain_subscribed(subscriptions);
    }
}

/// Checks a member's settings against the limits that apply to each member.
pub(super) fn check_settings(join: &Join) -> Result<(), Rejection> {
    let allowed = TIMEOUT_MIN..=TIMEOUT_MAX;
    let timeouts = [
        ("session", join.session_timeout, ErrorCode::InvalidSessionTimeout),
        ("rebalance", join.rebalance_timeout, ErrorCode::InvalidRequest),
    ];
    for (what, timeout, code) in timeouts {
        if !allowed.contains(&timeout) {
            let (given, min, max) =
                (timeout.as_millis(), TIMEOUT_MIN.as_millis(), TIMEOUT_MAX.as_millis());
            let message = format!("{what} timeout must be {min} to {max} ms, not {given}");
            return Err(Rejection::new(code, message));
        }
    }
    let pattern = join.subscription.pattern.as_ref();
    let lengths = [
        ("client id", "bytes", join.client_id.len(), CLIENT_ID_BYTES_MAX),
        ("subscription", "topics", join.subscription.topics.len(), SUBSCRIBED_TOPICS_MAX),
        ("topic pattern", "bytes", pattern.map_or(0, String::len), PATTERN_BYTES_MAX),
    ];
    match lengths.into_iter().find(|(_, _, length, max)| length > max) {
        None => Ok(()),
        Some((what, unit, length, max)) => {
            let message = format!("{what} has {length} {unit}, but the limit is {max}");
            Err(Rejection::new(ErrorCode::InvalidRequest, message))
        }
    }
}

fn fenced_instance(id: &MemberId) -> Rejection {
    let message = format!("member {id} is fenced: another member joined with its instance id");
    Rejection::new(ErrorCode::FencedInstanceId, message)
}

/// Truncates a timeout to whole milliseconds, so that it survives a snapshot unchanged.
fn whole_ms(timeout: Duration) -> Duration {
    Duration::from_millis(u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX))
}
