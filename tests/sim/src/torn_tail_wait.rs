//! Accounts for the one outage that may outlast the healing of all faults.
//!
//! A wiped disk never returns, and a quarantined replica returns only once there is a leader. A
//! replica with a torn tail waits for such a voter, and its Raft group has no leader until the operator
//! ends the wait (see "Torn tails" in `docs/guarantees.md`).
//!
//! The wait skips no check. Each availability check states which Raft groups it [`Needs`], and its
//! time limit starts when those have stopped waiting. The operator ends no wait for any other voter,
//! and such a wait excuses nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_raft::RecoveryEvent as Event;
use tidelog_types::partitioner::partition_for_key;
use tidelog_types::{BrokerId, NodeId, PartitionId, RaftGroupId, TopicId};
use tokio::time::{sleep, timeout};

use crate::cluster::COORDINATORS;
use crate::combined::{DEAD_MIXED, MIXED};
use crate::history::Shared;
use crate::hooks::HOOKS;
use crate::keys::{PROFILES, REGISTERS};
use crate::queues::{DEAD_JOBS, JOBS};
use crate::transactions::{ACCOUNTS, COPIES};
use crate::trimming::LEDGER;
use crate::viewing::VIEW;
use crate::workload::{Failure, LOOK, OPERATOR_PATIENCE, Stage, TOPIC, now};

/// The latest end of a wait after healing. It leaves time for the brokers to restart, and for the
/// operator to act.
const AFTER_HEALING_MAX: Duration = Duration::from_secs(25);

const TOPICS: [&str; 11] = [
    TOPIC, VIEW, LEDGER, ACCOUNTS, COPIES, JOBS, DEAD_JOBS, REGISTERS, PROFILES, MIXED, DEAD_MIXED,
];

/// The Raft groups that a check depends on. Every check also depends on the metadata.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Needs {
    Metadata,
    /// One partition of the main topic.
    Partition(PartitionId),
    /// All partitions of these topics.
    Topics(&'static [&'static str]),
    /// The coordinator of this consumer group, and the main topic.
    Group(&'static str),
    /// All coordinators, and the topics of the transactions.
    Transactions,
    Everything,
}

impl Needs {
    /// All partitions of the main topic.
    pub(crate) const MAIN_TOPIC: Self = Self::Topics(&[TOPIC]);

    /// Whether `group`, a partition of the topic `name`, is needed.
    fn includes(self, group: RaftGroupId, name: &str) -> bool {
        let is_coordinator = group.topic == TopicId::CONSUMER_GROUPS;
        match self {
            _ if group == RaftGroupId::METADATA => true,
            Self::Metadata => false,
            Self::Partition(partition) => name == TOPIC && group.partition == partition,
            Self::Topics(names) => names.contains(&name),
            Self::Group(id) if is_coordinator => {
                group.partition.0 == partition_for_key(id.as_bytes(), COORDINATORS)
            }
            Self::Group(_) => name == TOPIC,
            Self::Transactions => is_coordinator || [ACCOUNTS, COPIES].contains(&name),
            Self::Everything => true,
        }
    }
}

/// The excused waits of one run.
#[derive(Debug, Default)]
pub(crate) struct TornTailWaits {
    /// The broker that has lost its disk.
    pub(crate) wiped: Option<BrokerId>,
    /// The replicas that were still quarantined after healing.
    quarantined: BTreeSet<(NodeId, RaftGroupId)>,
    /// When each Raft group was last seen in an excused wait after healing.
    last_seen: BTreeMap<RaftGroupId, Duration>,
    names: BTreeMap<TopicId, &'static str>,
    /// The brokers of the excused waits since the operator's last look.
    awaited: BTreeSet<BrokerId>,
    /// The brokers whose records the operator has given up.
    pub(crate) given_up: BTreeSet<BrokerId>,
}

impl TornTailWaits {
    /// Records the brokers' events in `history`. `heal` is when the faults end.
    pub(crate) fn listen(history: Shared, heal: Duration) {
        HOOKS.listen(move |event| {
            let now = now();
            history.lock().torn_tail_waits.record(event, now, heal);
        });
    }

    fn record(&mut self, event: Event, now: Duration, heal: Duration) {
        if !(heal..heal + AFTER_HEALING_MAX).contains(&now) {
            return;
        }
        match event {
            Event::RepairAttempt { node, group } => {
                self.quarantined.insert((node, group));
            }
            Event::Wait { group, mut absent } => {
                absent.retain(|voter| {
                    self.wiped.is_some_and(|wiped| *voter == NodeId::new(wiped.0, 1))
                        || self.quarantined.contains(&(*voter, group))
                });
                if !absent.is_empty() {
                    self.last_seen.insert(group, now);
                    self.awaited.extend(absent.iter().map(|voter| voter.broker));
                }
            }
        }
    }

    /// The number of Raft groups that had an excused wait.
    pub(crate) fn count(&self) -> u64 {
        self.last_seen.len() as u64
    }

    /// When one of the needed Raft groups was last seen in an excused wait.
    pub(crate) fn last_seen(&self, needs: Needs) -> Option<Duration> {
        let name = |group: &RaftGroupId| self.names.get(&group.topic).copied().unwrap_or_default();
        let needed =
            self.last_seen.iter().filter(|(group, _)| needs.includes(**group, name(group)));
        needed.map(|(_, at)| *at).max()
    }

    fn lacks_a_name(&self) -> bool {
        let mut topics = self.last_seen.keys().map(|group| group.topic);
        topics.any(|topic| !topic.is_internal() && !self.names.contains_key(&topic))
    }
}

impl Stage {
    /// Ends the waits for voters that cannot return, as the runbook says.
    pub(crate) async fn end_waits(self) -> Result<(), Failure> {
        sleep(self.plan.heal).await;
        while now() < self.plan.end || !self.is_well(now(), Needs::Everything) {
            sleep(LOOK * 20).await;
            let awaited = std::mem::take(&mut self.history.lock().torn_tail_waits.awaited);
            for broker in awaited {
                let admin = self.client("wait-ender").await.admin();
                self.history.lock().torn_tail_waits.given_up.insert(broker);
                let ended = timeout(OPERATOR_PATIENCE * 3, admin.stop_waiting(broker)).await;
                self.trace.line(format_args!("operator stops waiting for {broker}: {ended:?}"));
            }
        }
        Ok(())
    }

    /// Looks up the names of the topics whose partitions wait, because events have only their ids.
    pub(crate) async fn name_waiting_topics(self) -> Result<(), Failure> {
        let lacks_a_name = || self.history.lock().torn_tail_waits.lacks_a_name();
        sleep(self.plan.heal).await;
        while now() < self.plan.end || (lacks_a_name() && !self.is_well(now(), Needs::Everything)) {
            if lacks_a_name() {
                self.look_up_topic_ids().await?;
            }
            sleep(LOOK * 10).await;
        }
        Ok(())
    }

    async fn look_up_topic_ids(&self) -> Result<(), Failure> {
        let admin = self.client("topic-namer").await.admin();
        for name in TOPICS {
            let described = timeout(OPERATOR_PATIENCE, admin.describe_topic(&name.parse()?)).await;
            if let Ok(Ok(topic)) = described {
                self.history.lock().torn_tail_waits.names.insert(topic.id, name);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAL: Duration = Duration::from_secs(40);
    const ORDERS: TopicId = TopicId(1 << 100);

    fn partition(topic: TopicId, number: u32) -> RaftGroupId {
        RaftGroupId::new(topic, PartitionId(number))
    }

    fn with_broker_3_wiped() -> TornTailWaits {
        let names = [(ORDERS, TOPIC)].into();
        TornTailWaits { wiped: Some(BrokerId(3)), names, ..TornTailWaits::default() }
    }

    /// Reports that `group` has waited for the broker `absent` from second `from` to second `to`.
    fn wait(waits: &mut TornTailWaits, group: RaftGroupId, absent: u32, (from, to): (u64, u64)) {
        for second in from..=to {
            let event = Event::Wait { group, absent: vec![NodeId::new(absent, 1)] };
            waits.record(event, Duration::from_secs(second), HEAL);
        }
    }

    fn excused(waits: &TornTailWaits, needs: Needs) -> Option<u64> {
        waits.last_seen(needs).map(|at| at.as_secs())
    }

    #[test]
    fn a_wait_excuses_only_the_checks_that_need_its_raft_group() {
        let mut waits = with_broker_3_wiped();
        wait(&mut waits, partition(ORDERS, 1), 3, (41, 60));
        for needs in [Needs::Partition(PartitionId(1)), Needs::MAIN_TOPIC, Needs::Group("a")] {
            assert_eq!(excused(&waits, needs), Some(60), "{needs:?}");
        }
        let others =
            [Needs::Partition(PartitionId(0)), Needs::Topics(&[JOBS]), Needs::Transactions];
        for needs in others.into_iter().chain([Needs::Metadata]) {
            assert_eq!(excused(&waits, needs), None, "{needs:?}");
        }
        wait(&mut waits, RaftGroupId::METADATA, 3, (41, 50));
        assert!(others.into_iter().all(|needs| excused(&waits, needs) == Some(50)));
    }

    #[test]
    fn a_coordinators_wait_excuses_only_its_own_groups() {
        let mut waits = with_broker_3_wiped();
        let coordinator = |id: &str| partition_for_key(id.as_bytes(), COORDINATORS);
        wait(&mut waits, partition(TopicId::CONSUMER_GROUPS, coordinator("a")), 3, (41, 60));
        let other = ["b", "c", "d", "e"].into_iter().find(|id| coordinator(id) != coordinator("a"));
        assert_eq!(excused(&waits, Needs::Group("a")), Some(60));
        assert_eq!(excused(&waits, Needs::Group(other.unwrap())), None);
        assert_eq!(excused(&waits, Needs::MAIN_TOPIC), None);
    }

    #[test]
    fn a_wait_is_excused_only_until_the_operator_has_had_time_to_end_it() {
        for (span, expected) in [((1, 39), None), ((20, 50), Some(50)), ((60, 96), Some(64))] {
            let mut waits = with_broker_3_wiped();
            wait(&mut waits, partition(ORDERS, 0), 3, span);
            assert_eq!(excused(&waits, Needs::Everything), expected, "{span:?}");
        }
    }

    #[test]
    fn a_wait_for_a_replica_that_could_respond_is_not_excused() {
        let (mut waits, group) = (with_broker_3_wiped(), partition(ORDERS, 0));
        let node = NodeId::new(2, 1);
        waits.record(Event::RepairAttempt { node, group: partition(ORDERS, 1) }, HEAL, HEAL);
        wait(&mut waits, group, 2, (41, 70));
        assert_eq!((waits.count(), waits.awaited.len()), (0, 0));
        waits.record(Event::RepairAttempt { node, group }, HEAL, HEAL);
        wait(&mut waits, group, 2, (41, 70));
        assert_eq!((waits.count(), waits.awaited), (1, [BrokerId(2)].into()));
    }
}
