//! Tracks each member's last heartbeat on the coordinator's leader. These times are not replicated,
//! so a heartbeat that changes nothing costs no write. A new leader gives every member a full
//! session timeout.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tidelog_types::sync::MutexExt;
use tidelog_types::{GroupName, MemberId, RaftGroupId, Term, Timestamp};
use tokio::time::Instant;

use super::KafkaMemory;

/// The heartbeat times for all coordinators that this broker leads.
#[derive(Debug, Default)]
pub(crate) struct Sessions(Mutex<BTreeMap<RaftGroupId, Session>>);

/// What a member must do within its rebalance timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Awaited {
    /// Release the partitions that were revoked at this time in the coordinator's log.
    ///
    /// The time only identifies the revocation, and is not used to measure the wait. It may come
    /// from another broker's skewed clock, and the wait must exclude time without a leader, when
    /// members cannot release partitions.
    Revocation(Timestamp),
    /// Join again, as a classic member of a mixed group. Each join restarts the timer.
    Join,
}

/// The heartbeat times for one coordinator in one term.
#[derive(Debug)]
struct Session {
    term: Term,
    since: Instant,
    /// Whether this broker has caught up with the cluster metadata since it became the
    /// coordinator's leader in `term`.
    caught_up: bool,
    /// Whether the expiry task has checked all members once in this term. After that, a member
    /// without a recorded heartbeat must have just joined.
    checked: bool,
    heartbeats: BTreeMap<(GroupName, MemberId), Instant>,
    /// What this leader awaits from each member, and since when by the local clock.
    revoking: BTreeMap<(GroupName, MemberId), (Awaited, Instant)>,
    kafka: KafkaMemory,
}

impl Session {
    fn new(term: Term) -> Self {
        Self {
            term,
            since: Instant::now(),
            caught_up: false,
            checked: false,
            heartbeats: BTreeMap::new(),
            revoking: BTreeMap::new(),
            kafka: KafkaMemory::default(),
        }
    }
}

impl Sessions {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<RaftGroupId, Session>> {
        // Ignore poisoning: each change is a single insertion, so a panic leaves the map
        // consistent.
        self.0.locked()
    }

    /// Records that this broker leads the coordinator in `term`. Returns whether the term is new.
    pub(crate) fn lead(&self, coordinator: RaftGroupId, term: Term) -> bool {
        let mut sessions = self.lock();
        // A request that began in an earlier term must not discard the state of the current one.
        if sessions.get(&coordinator).is_some_and(|session| session.term >= term) {
            return false;
        }
        sessions.insert(coordinator, Session::new(term));
        true
    }

    /// Runs `access` on the in-memory state that this broker keeps for Kafka clients while it leads
    /// `coordinator` in `term`.
    pub(crate) fn with_kafka<T>(
        &self,
        coordinator: RaftGroupId,
        term: Term,
        access: impl FnOnce(&mut KafkaMemory) -> T,
    ) -> T {
        self.lead(coordinator, term);
        let mut sessions = self.lock();
        access(&mut sessions.entry(coordinator).or_insert_with(|| Session::new(term)).kafka)
    }

    /// Records that this broker has caught up with the cluster metadata since it became the leader
    /// of `coordinator` in `term`.
    pub(crate) fn mark_caught_up(&self, coordinator: RaftGroupId, term: Term) {
        let mut sessions = self.lock();
        if let Some(session) = sessions.get_mut(&coordinator).filter(|held| held.term == term) {
            session.caught_up = true;
        }
    }

    /// Whether this broker has caught up with the cluster metadata since it became the leader of
    /// `coordinator` in `term`.
    pub(crate) fn has_caught_up(&self, coordinator: RaftGroupId, term: Term) -> bool {
        let sessions = self.lock();
        sessions.get(&coordinator).is_some_and(|held| held.term == term && held.caught_up)
    }

    /// Restarts every member's timeouts. Called after the process was paused, when heartbeats may
    /// be waiting to be read.
    pub(crate) fn reset_timeouts(&self) {
        for session in self.lock().values_mut() {
            session.since = Instant::now();
            session.checked = false;
            session.heartbeats.clear();
            session.revoking.clear();
            session.kafka.reset_timers();
        }
    }

    /// Drops the state of coordinators that this broker no longer leads.
    pub(crate) fn retain_coordinators(&self, led: impl Fn(&RaftGroupId) -> bool) {
        self.lock().retain(|coordinator, _| led(coordinator));
    }

    /// Records a heartbeat from a member.
    pub(crate) fn record_heartbeat(
        &self,
        coordinator: RaftGroupId,
        term: Term,
        group: &GroupName,
        member: &MemberId,
    ) {
        self.lead(coordinator, term);
        if let Some(session) = self.lock().get_mut(&coordinator) {
            session.heartbeats.insert((group.clone(), member.clone()), Instant::now());
        }
    }

    /// The time since the member's last heartbeat.
    ///
    /// If no heartbeat is recorded, the time counts from when this broker became leader. The
    /// exception is a member that joined later: its time counts from the first call of this
    /// function for that member. A new member can lack a recorded heartbeat because `retain`
    /// discards heartbeats that arrive before the join is applied.
    pub(crate) fn silence(
        &self,
        coordinator: RaftGroupId,
        group: &GroupName,
        member: &MemberId,
    ) -> Duration {
        let mut sessions = self.lock();
        let Some(session) = sessions.get_mut(&coordinator) else { return Duration::ZERO };
        let first = if session.checked { Instant::now() } else { session.since };
        let heartbeats = session.heartbeats.entry((group.clone(), member.clone()));
        heartbeats.or_insert(first).elapsed()
    }

    /// How long this leader has been waiting for the member to do what is `awaited`. The timer
    /// restarts whenever that changes.
    pub(crate) fn revoking(
        &self,
        coordinator: RaftGroupId,
        group: &GroupName,
        member: &MemberId,
        awaited: Option<Awaited>,
    ) -> Duration {
        let mut sessions = self.lock();
        let Some(session) = sessions.get_mut(&coordinator) else { return Duration::ZERO };
        let key = (group.clone(), member.clone());
        let Some(awaited) = awaited else {
            session.revoking.remove(&key);
            return Duration::ZERO;
        };
        let seen = session.revoking.entry(key).or_insert((awaited, Instant::now()));
        if seen.0 != awaited {
            *seen = (awaited, Instant::now());
        }
        seen.1.elapsed()
    }

    /// Gives the member a full rebalance timeout again.
    pub(crate) fn restart_rebalance_timeout(
        &self,
        coordinator: RaftGroupId,
        group: &GroupName,
        member: &MemberId,
    ) {
        self.revoking(coordinator, group, member, None);
    }

    /// Drops members that have left the coordinator's groups. Called after all members were
    /// checked.
    pub(crate) fn retain(
        &self,
        coordinator: RaftGroupId,
        here: impl Fn(&GroupName, &MemberId) -> bool,
    ) {
        if let Some(session) = self.lock().get_mut(&coordinator) {
            session.checked = true;
            session.heartbeats.retain(|(group, member), _| here(group, member));
            session.revoking.retain(|(group, member), _| here(group, member));
            session.kafka.retain(here);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_types::{PartitionId, TopicId};

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_new_term_gives_every_member_a_full_session_timeout() {
        let sessions = Sessions::default();
        let coordinator = RaftGroupId::new(TopicId::CONSUMER_GROUPS, PartitionId(3));
        let (group, member) = (GroupName::new("g").unwrap(), MemberId::new("m").unwrap());
        sessions.record_heartbeat(coordinator, Term(1), &group, &member);
        tokio::time::advance(SECOND).await;
        assert_eq!(sessions.silence(coordinator, &group, &member), SECOND);
        assert!(!sessions.lead(coordinator, Term(1)));
        assert_eq!(sessions.silence(coordinator, &group, &member), SECOND);

        assert!(sessions.lead(coordinator, Term(2)));
        assert_eq!(sessions.silence(coordinator, &group, &member), Duration::ZERO);
        tokio::time::advance(SECOND).await;
        assert_eq!(sessions.silence(coordinator, &group, &member), SECOND);
        sessions.record_heartbeat(coordinator, Term(2), &group, &member);
        assert_eq!(sessions.silence(coordinator, &group, &member), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn the_rebalance_timeout_restarts_in_each_term_and_ignores_log_time() {
        let sessions = Sessions::default();
        let coordinator = RaftGroupId::new(TopicId::CONSUMER_GROUPS, PartitionId(3));
        let (group, member) = (GroupName::new("g").unwrap(), MemberId::new("m").unwrap());
        let revoking = |since: Option<Timestamp>| {
            sessions.revoking(coordinator, &group, &member, since.map(Awaited::Revocation))
        };
        sessions.lead(coordinator, Term(1));
        assert_eq!(revoking(Some(Timestamp(5))), Duration::ZERO);
        tokio::time::advance(SECOND).await;
        assert_eq!(revoking(Some(Timestamp(5))), SECOND);
        // A new revocation restarts the timer, and so does a finished one.
        assert_eq!(revoking(Some(Timestamp(6))), Duration::ZERO);
        tokio::time::advance(SECOND).await;
        assert_eq!(
            (revoking(None), revoking(Some(Timestamp(6)))),
            (Duration::ZERO, Duration::ZERO)
        );
        tokio::time::advance(SECOND).await;
        sessions.lead(coordinator, Term(2));
        assert_eq!(revoking(Some(Timestamp(6))), Duration::ZERO);
    }

    /// The member's heartbeat arrives before its join is applied, and a check runs in between.
    #[tokio::test(start_paused = true)]
    async fn a_joining_member_is_not_expired() {
        let sessions = Sessions::default();
        let coordinator = RaftGroupId::new(TopicId::CONSUMER_GROUPS, PartitionId(3));
        let (group, member) = (GroupName::new("g").unwrap(), MemberId::new("m").unwrap());
        let old = MemberId::new("old").unwrap();
        sessions.lead(coordinator, Term(1));
        assert_eq!(sessions.silence(coordinator, &group, &old), Duration::ZERO);
        sessions.retain(coordinator, |_, known| *known == old);
        tokio::time::advance(SECOND * 20).await;
        sessions.record_heartbeat(coordinator, Term(1), &group, &member);
        sessions.retain(coordinator, |_, known| *known == old);
        assert_eq!(sessions.silence(coordinator, &group, &member), Duration::ZERO);
        tokio::time::advance(SECOND).await;
        assert_eq!(sessions.silence(coordinator, &group, &member), SECOND);
        assert_eq!(sessions.silence(coordinator, &group, &old), SECOND * 21);
    }
}
