//! A model of a cluster with finite disks, in which the planner's moves are carried out.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_metadata::plan::{Facts, Goals, Proposal, next_moves};
use tidelog_metadata::{
    Address, BrokerSpec, Command, LeaderReport, Machine, MembersReport, Partition, Reply, Software,
};
use tidelog_state::ClusterId;
use tidelog_types::{
    BrokerId, DiskUsage, FeatureLevel, FeatureLevels, Incarnation, LogPosition, RaftGroupId, Term,
    Timestamp, TopicId,
};

use crate::dice::Dice;

pub(super) const GIB: u64 = 1 << 30;
pub(super) const ALL_GOALS: Goals = Goals { relief: true, racks: true, evenness: true };

#[derive(Clone, Debug, Default)]
pub(super) struct World {
    pub(super) machine: Machine,
    /// The size of each broker's disk.
    pub(super) sizes: BTreeMap<BrokerId, u64>,
    pub(super) bytes: BTreeMap<RaftGroupId, u64>,
    pub(super) lost: BTreeSet<BrokerId>,
    pub(super) now: Timestamp,
    relieving: BTreeSet<BrokerId>,
}

fn spec(id: BrokerId, rack: Option<&str>) -> BrokerSpec {
    let levels = FeatureLevels { min: FeatureLevel::FIRST, max: FeatureLevel::BALANCER };
    BrokerSpec {
        id,
        incarnation: Incarnation(1),
        rack: rack.map(str::to_owned),
        addresses: vec![Address { listener: "client".to_owned(), host: "h".to_owned(), port: 1 }],
        software: Some(Software::new("0.2.0", "4f2a", levels)),
    }
}

impl World {
    /// A cluster with a broker for each disk size and rack.
    pub(super) fn new(level: FeatureLevel, brokers: &[(u64, Option<&str>)]) -> Self {
        let ids = || (1..).map(BrokerId).zip(brokers);
        let mut world =
            Self { sizes: ids().map(|(id, it)| (id, it.0)).collect(), ..Self::default() };
        let brokers = ids().map(|(id, it)| spec(id, it.1)).collect();
        world.apply(&Command::FormCluster { cluster: ClusterId(1), level, brokers }).unwrap();
        world
    }

    pub(super) fn with_equal_brokers(count: usize) -> Self {
        Self::new(FeatureLevel::BALANCER, &vec![(1_000 * GIB, None); count])
    }

    pub(super) fn apply(&mut self, command: &Command) -> Reply {
        let last = self.machine.applied().unwrap_or_default();
        let at = LogPosition { term: Term(1), index: last.index.next() };
        self.machine.apply(at, command, self.now).reply
    }

    pub(super) fn join(&mut self, size: u64, rack: Option<&str>) {
        let id = BrokerId(self.sizes.len() as u32 + 1);
        self.sizes.insert(id, size);
        self.apply(&Command::RenewBroker { broker: id, token: 7 }).unwrap();
        self.apply(&Command::RegisterBroker { broker: spec(id, rack) }).unwrap();
    }

    pub(super) fn create(
        &mut self,
        partitions: u32,
        factor: u32,
        mut bytes: impl FnMut() -> u64,
    ) -> TopicId {
        let number = self.machine.live_topics().count() as u32;
        let topic = TopicId(300 + u128::from(number));
        let create = Command::CreateTopic {
            topic,
            name: format!("t{number}"),
            partitions: Some(partitions),
            replication_factor: Some(factor),
            configs: Vec::new(),
            rotation: number,
            unreachable: Vec::new(),
        };
        self.apply(&create).unwrap();
        let report = |(group, partition): (RaftGroupId, &Partition)| LeaderReport {
            group,
            term: Term(1),
            leader: partition.voters[0],
        };
        let reports = Vec::from_iter(self.machine.live_partitions_of(topic).map(report));
        self.bytes.extend(reports.iter().map(|report| (report.group, bytes())));
        self.apply(&Command::ReportLeaders { reports }).unwrap();
        topic
    }

    /// The bytes on each disk, without the copies that have not finished.
    pub(super) fn used(&self) -> BTreeMap<BrokerId, u64> {
        self.sum(|partition| partition.voters.iter().map(|node| node.broker).collect())
    }

    /// The bytes on each disk if all copies finish before anything is deleted.
    pub(super) fn peak(&self) -> BTreeMap<BrokerId, u64> {
        self.sum(|it| it.voters.iter().map(|node| node.broker).chain(it.replicas.clone()).collect())
    }

    fn sum(&self, holders: impl Fn(&Partition) -> BTreeSet<BrokerId>) -> BTreeMap<BrokerId, u64> {
        let mut sums = BTreeMap::from_iter(self.sizes.keys().map(|id| (*id, 0)));
        for (group, partition) in self.machine.live_partitions() {
            holders(partition)
                .iter()
                .for_each(|id| *sums.get_mut(id).unwrap() += self.bytes[&group]);
        }
        sums
    }

    pub(super) fn facts(&self) -> Facts {
        let live =
            BTreeSet::from_iter(self.sizes.keys().copied().filter(|id| !self.lost.contains(id)));
        let used = self.used();
        let disk = |id: &BrokerId| {
            let total = self.sizes[id];
            let free = total.saturating_sub(used[id]);
            (*id, DiskUsage { total, free, reserve: GIB, file_system: id.0.into() })
        };
        let disks = BTreeMap::from_iter(live.iter().map(disk));
        Facts {
            takers: live.iter().copied().filter(|id| disks[id].free >= GIB).collect(),
            live,
            lost: self.lost.clone(),
            disks,
            bytes: self.bytes.clone(),
            relieving: self.relieving.clone(),
            now: self.now,
            ..Facts::default()
        }
    }

    /// Plans and starts the next moves.
    pub(super) fn review(&mut self) -> Proposal {
        let proposal = next_moves(&self.machine, &self.facts(), ALL_GOALS);
        self.relieving.clone_from(&proposal.relieving);
        self.apply(&Command::Balance { moves: proposal.moves.clone() }).unwrap();
        for planned in &proposal.moves {
            let assigned = &self.machine.partition(planned.to.group).unwrap().replicas;
            assert_eq!(*assigned, planned.to.replicas, "the state machine refused a planned move");
        }
        proposal
    }

    /// Finishes about half of the moves that can finish. Returns whether there were any.
    pub(super) fn finish_some(&mut self, dice: &mut Dice) -> bool {
        let can_finish = |partition: &Partition| {
            !self.machine.is_settled(partition)
                && partition.has_majority(|node| !self.lost.contains(&node.broker))
                && self.machine.arriving(partition).all(|id| !self.lost.contains(&id))
        };
        let moving = self.machine.live_partitions().filter(|(_, partition)| can_finish(partition));
        let moving = Vec::from_iter(moving.map(|(group, partition)| (group, partition.clone())));
        for (group, partition) in moving.iter().filter(|_| dice.one_in(2)) {
            let (at, voters) =
                (self.machine.applied().unwrap(), self.machine.target_nodes(partition));
            let report = MembersReport { group: *group, at, voters, revision: partition.revision };
            self.apply(&Command::ReportMembers { reports: vec![report] }).unwrap();
            for leaving in &partition.leaving {
                self.apply(&Command::ReportLeft { node: leaving.node, groups: vec![*group] })
                    .unwrap();
            }
        }
        !moving.is_empty()
    }

    /// Reviews until nothing moves, and returns the last plan. `check` sees the world before and after each
    /// review.
    pub(super) fn settle(
        &mut self,
        dice: &mut Dice,
        mut check: impl FnMut(&Self, &mut Self),
    ) -> Proposal {
        for _ in 0..2_000 {
            let before = self.clone();
            let proposal = self.review();
            check(&before, self);
            if !self.finish_some(dice) && proposal.moves.is_empty() {
                return proposal;
            }
        }
        panic!("the moves do not end");
    }

    /// The replicas that are assigned here, but not in `before`.
    pub(super) fn arrivals(&self, before: &Self) -> Vec<(RaftGroupId, BrokerId)> {
        let mut arrivals = Vec::new();
        for (group, partition) in self.machine.live_partitions() {
            let old = &before.machine.partition(group).unwrap().replicas;
            arrivals.extend(
                partition.replicas.iter().filter(|id| !old.contains(id)).map(|id| (group, *id)),
            );
        }
        arrivals
    }

    /// 3 to 12 brokers with unequal disks in uneven racks, which are up to nearly full.
    pub(super) fn random(dice: &mut Dice) -> Self {
        let racks = [0, 2, 3, 4][dice.below(4)];
        let broker = |dice: &mut Dice| {
            let rack = (racks > 0).then(|| ["a", "b", "c", "d"][dice.below(racks)]);
            ([100, 100, 200, 400][dice.below(4)] * GIB, rack)
        };
        let brokers = Vec::from_iter((0..3 + dice.below(7)).map(|_| broker(dice)));
        let mut world = Self::new(FeatureLevel::BALANCER, &brokers);
        for _ in 0..1 + dice.below(5) {
            let (partitions, factor) = (1 + dice.below(16) as u32, [1, 3, 3, 3][dice.below(4)]);
            let bytes_max = 1 << (20 + dice.below(12));
            world.create(partitions, factor, || dice.below(bytes_max) as u64);
        }
        let fill = |(id, used): (BrokerId, u64)| used as f64 / world.sizes[&id] as f64;
        let fullest = world.used().into_iter().map(fill).fold(0.0, f64::max);
        let scale = (40 + dice.below(60)) as f64 / 100.0 / fullest;
        world.bytes.values_mut().for_each(|bytes| *bytes = (*bytes as f64 * scale) as u64);
        for _ in 0..dice.below(4) {
            let (size, rack) = broker(dice);
            world.join(size, rack);
        }
        (0..dice.below(3)).for_each(|_| world.disturb(dice));
        world
    }

    /// Loses, regains or drains a broker, or lets a topic grow.
    pub(super) fn disturb(&mut self, dice: &mut Dice) {
        let broker = BrokerId(1 + dice.below(self.sizes.len()) as u32);
        match dice.below(4) {
            0 => _ = self.lost.insert(broker),
            1 => self.lost.clear(),
            // Too few brokers may remain.
            2 => _ = self.apply(&Command::DrainBroker { broker, draining: true }),
            _ => {
                let topic = TopicId(300 + dice.below(self.machine.live_topics().count()) as u128);
                let growing = self.bytes.iter_mut().filter(|(group, _)| group.topic == topic);
                growing.for_each(|(_, bytes)| *bytes += *bytes / 8);
            }
        }
    }
}
