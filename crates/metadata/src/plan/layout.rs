//! A plan in progress: where each replica will be, with the indexes that the goals need.
//!
//! Brokers, racks, disks, topics and partitions are named by their indexes here.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use smallvec::SmallVec;
use tidelog_types::{BrokerId, CollectTree, RaftGroupId, TopicId};

use super::{Facts, Load, Obstacle, Proposal, Shortfall};
use crate::balancer::MoveRecord;
use crate::plan::disk::{Mark, Room};
use crate::{Machine, MoveReason, Partition, PartitionMove, PlannedMove};

pub(super) type Hosts = SmallVec<usize, 3>;

/// Invariant: `Host::replicas`, `Host::bytes` and `Topic::replicas` follow `Placement::replicas`.
#[derive(Debug)]
pub(super) struct Layout<'a> {
    pub(super) machine: &'a Machine,
    pub(super) facts: &'a Facts,
    /// Sorted by id.
    pub(super) hosts: Vec<Host>,
    pub(super) disks: Vec<Room>,
    /// Sorted by name, not by id.
    pub(super) topics: Vec<Topic>,
    topic_indexes: BTreeMap<TopicId, usize>,
    pub(super) placements: Vec<Placement<'a>>,
    /// The most partitions that the goals other than evacuation may change.
    pub(super) moves_max: usize,
    /// Whether an operator has asked for the plan, which may then change any partition.
    pub(super) is_requested: bool,
    /// The partitions that were ever changed, in order.
    changed: Vec<usize>,
    /// How many of them differ from the metadata now.
    moved: usize,
    loads_before: BTreeMap<BrokerId, Load>,
    shortfalls: BTreeMap<(MoveReason, BrokerId, Obstacle), (u32, u64)>,
}

#[derive(Debug)]
pub(super) struct Host {
    pub(super) id: BrokerId,
    /// A broker without a rack has its own.
    pub(super) rack: usize,
    pub(super) disk: Option<usize>,
    /// Why it must be emptied, if it must.
    pub(super) departure: Option<MoveReason>,
    /// Whether it is live, works and stays.
    pub(super) is_active: bool,
    pub(super) takes: bool,
    pub(super) replicas: BTreeSet<usize>,
    pub(super) bytes: u64,
}

#[derive(Debug)]
pub(super) struct Topic {
    pub(super) placements: Range<usize>,
    /// The number of its replicas on each broker that has had one.
    pub(super) replicas: BTreeMap<usize, usize>,
    /// Each broker's position in `leader.racks`. Empty if that is not set.
    leader_ranks: Vec<Option<usize>>,
}

/// A partition that has had a leader.
#[derive(Debug)]
pub(super) struct Placement<'a> {
    pub(super) group: RaftGroupId,
    pub(super) partition: &'a Partition,
    pub(super) record: Option<&'a MoveRecord>,
    pub(super) topic: usize,
    pub(super) bytes: u64,
    pub(super) before: Hosts,
    pub(super) replicas: Hosts,
    pub(super) is_settled: bool,
    pub(super) has_quorum: bool,
    reason: Option<MoveReason>,
}

impl Placement<'_> {
    /// The reason of the move in progress, if any.
    pub(super) fn running_reason(&self) -> Option<MoveReason> {
        (!self.is_settled).then(|| self.record.map_or(MoveReason::Manual, |record| record.reason))
    }
}

impl<'a> Layout<'a> {
    pub(super) fn new(machine: &'a Machine, facts: &'a Facts) -> Self {
        let mut layout = Self {
            machine,
            facts,
            hosts: Vec::new(),
            disks: Vec::new(),
            topics: Vec::new(),
            topic_indexes: BTreeMap::new(),
            placements: Vec::new(),
            moves_max: usize::MAX,
            is_requested: false,
            changed: Vec::new(),
            moved: 0,
            loads_before: BTreeMap::new(),
            shortfalls: BTreeMap::new(),
        };
        layout.add_hosts();
        machine.live_topics().for_each(|topic| layout.add_topic(topic.id));
        (0..layout.placements.len()).for_each(|at| layout.charge_move_in_progress(at));
        layout.loads_before = layout.loads();
        layout
    }

    fn add_hosts(&mut self) {
        let (facts, mut racks) = (self.facts, BTreeMap::new());
        for (index, broker) in self.machine.brokers().enumerate() {
            let id = broker.id;
            let is_lost = facts.lost.contains(&id) || facts.written_off.contains(&id);
            let drain = broker.is_draining.then_some(MoveReason::Drain);
            let departure = is_lost.then_some(MoveReason::Rebuild).or(drain);
            let disk = facts.disks.get(&id).map(|usage| self.add_disk(id, *usage));
            self.hosts.push(Host {
                id,
                rack: broker
                    .rack
                    .as_deref()
                    .map_or(index, |rack| *racks.entry(rack).or_insert(index)),
                disk,
                departure,
                is_active: departure.is_none()
                    && facts.live.contains(&id)
                    && !facts.failed.contains(&id),
                takes: departure.is_none() && facts.takers.contains(&id),
                replicas: BTreeSet::new(),
                bytes: 0,
            });
        }
    }

    fn add_topic(&mut self, id: TopicId) {
        let (machine, facts) = (self.machine, self.facts);
        let (topic, first) = (self.topics.len(), self.placements.len());
        let racks = machine.leader_racks(id);
        let brokers = machine.brokers().take(if racks.is_empty() { 0 } else { usize::MAX });
        let leader_ranks = brokers.map(|broker| racks.rank(broker.rack.as_deref())).collect();
        let replicas = BTreeMap::new();
        self.topic_indexes.insert(id, topic);
        self.topics.push(Topic { placements: first..first, replicas, leader_ranks });
        for (group, partition) in machine.live_partitions_of(id).filter(|(_, it)| !it.is_creating())
        {
            let before: Hosts = partition.replicas.iter().filter_map(|id| self.host(*id)).collect();
            self.placements.push(Placement {
                group,
                partition,
                record: machine.move_record(group),
                topic,
                bytes: facts.bytes.get(&group).copied().unwrap_or_default(),
                before: before.clone(),
                replicas: before.clone(),
                is_settled: machine.is_settled(partition),
                has_quorum: partition.has_majority(|node| {
                    facts.live.contains(&node.broker)
                        && !facts.broken.contains(&(group, node.broker))
                }),
                reason: None,
            });
            before.into_iter().for_each(|host| self.index(self.placements.len() - 1, host));
        }
        self.topics[topic].placements.end = self.placements.len();
    }

    pub(super) fn host(&self, id: BrokerId) -> Option<usize> {
        self.hosts.binary_search_by_key(&id, |host| host.id).ok()
    }

    pub(super) fn placements_of(&self, topic: TopicId) -> Range<usize> {
        let found = self.topic_indexes.get(&topic);
        found.map_or(0..0, |topic| self.topics[*topic].placements.clone())
    }

    /// The placement of a partition, unless it is being created or deleted.
    pub(super) fn placement(&self, group: RaftGroupId) -> Option<usize> {
        let range = self.placements_of(group.topic);
        let found = self.placements[range.clone()].binary_search_by_key(&group, |it| it.group);
        Some(range.start + found.ok()?)
    }

    fn index(&mut self, at: usize, host: usize) {
        self.hosts[host].replicas.insert(at);
        self.hosts[host].bytes += self.placements[at].bytes;
        *self.topics[self.placements[at].topic].replicas.entry(host).or_default() += 1;
    }

    fn unindex(&mut self, at: usize, host: usize) {
        self.hosts[host].replicas.remove(&at);
        self.hosts[host].bytes -= self.placements[at].bytes;
        *self.topics[self.placements[at].topic].replicas.entry(host).or_default() -= 1;
    }

    /// Gives a partition other replicas. It keeps the most urgent of its reasons.
    pub(super) fn assign(&mut self, at: usize, replicas: Hosts, reason: MoveReason) {
        let old = std::mem::replace(&mut self.placements[at].replicas, replicas.clone());
        for host in old.iter().copied().filter(|host| !replicas.contains(host)) {
            self.unindex(at, host);
            self.charge_departure(at, host);
        }
        for host in replicas.iter().copied().filter(|host| !old.contains(host)) {
            self.index(at, host);
            self.charge_arrival(at, host);
        }
        let placement = &mut self.placements[at];
        self.moved += usize::from(replicas != placement.before);
        self.moved -= usize::from(old != placement.before);
        self.changed.extend(placement.reason.is_none().then_some(at));
        placement.reason = Some(placement.reason.map_or(reason, |earlier| earlier.min(reason)));
    }

    /// Moves a replica, which keeps its position in the list.
    pub(super) fn relocate(&mut self, at: usize, from: usize, to: usize, reason: MoveReason) {
        let mut replicas = self.placements[at].replicas.clone();
        assert!(!replicas.contains(&to), "a broker has one replica of a partition");
        *replicas.iter_mut().find(|host| **host == from).expect("it has the replica") = to;
        self.assign(at, replicas, reason);
    }

    /// Whether the plan may change `more` partitions.
    pub(super) const fn can_move(&self, more: usize) -> bool {
        self.moved.saturating_add(more) <= self.moves_max
    }

    pub(super) const fn has_moves(&self) -> bool {
        self.moved > 0
    }

    /// Whether a rebuild is planned, is running or waits for room.
    pub(super) fn is_rebuilding(&self) -> bool {
        let is_rebuilt = |placement: &Placement<'_>| {
            let reason = match placement.replicas == placement.before {
                true => placement.running_reason(),
                false => placement.reason,
            };
            placement.has_quorum && reason == Some(MoveReason::Rebuild)
        };
        let mut unmet = self.shortfalls.keys().map(|(reason, _, obstacle)| (*reason, *obstacle));
        self.placements.iter().any(is_rebuilt)
            || unmet.any(|it| it == (MoveReason::Rebuild, Obstacle::Room))
    }

    /// The replicas of a partition in the rack of `host`, apart from the one on `without`.
    pub(super) fn in_rack_of(&self, at: usize, host: usize, without: Option<usize>) -> usize {
        let others = self.placements[at].replicas.iter().filter(|other| Some(**other) != without);
        others.filter(|other| self.hosts[**other].rack == self.hosts[host].rack).count()
    }

    pub(super) fn keeps_racks(&self, at: usize, from: usize, to: usize) -> bool {
        self.in_rack_of(at, to, Some(from)) <= self.in_rack_of(at, from, Some(from))
    }

    /// The replicas that `host` has of a partition's topic.
    pub(super) fn of_topic_on(&self, at: usize, host: usize) -> usize {
        self.topics[self.placements[at].topic].replicas.get(&host).copied().unwrap_or(0)
    }

    /// Whether the partition's replica on `host` is out of service, or its copy there is blocked.
    pub(super) fn has_failed_on(&self, at: usize, host: usize) -> bool {
        let replica = (self.placements[at].group, self.hosts[host].id);
        self.facts.broken.contains(&replica) || self.facts.blocked.contains(&replica)
    }

    /// Whether `host` neither has a replica, nor is still deleting one.
    pub(super) fn lacks(&self, at: usize, host: usize) -> bool {
        let Placement { replicas, partition, .. } = &self.placements[at];
        let deletes = || {
            let broker = self.machine.broker(self.hosts[host].id);
            broker.is_some_and(|broker| partition.has_released(broker.node()))
        };
        !replicas.contains(&host) && (partition.leaving.is_empty() || !deletes())
    }

    /// The brokers with room for a new replica, best first. It replaces the one on `from`, if any.
    pub(super) fn targets(&self, at: usize, from: Option<usize>, mark: Mark) -> Vec<usize> {
        let mut targets = Vec::from_iter(self.possible_targets(at, from, mark));
        targets.sort_by_cached_key(|to| self.rank(at, from, *to));
        targets
    }

    pub(super) fn best_target(&self, at: usize, from: Option<usize>, mark: Mark) -> Option<usize> {
        self.possible_targets(at, from, mark).min_by_key(|to| self.rank(at, from, *to))
    }

    fn possible_targets(
        &self,
        at: usize,
        from: Option<usize>,
        mark: Mark,
    ) -> impl Iterator<Item = usize> {
        (0..self.hosts.len()).filter(move |to| {
            self.lacks(at, *to) && !self.has_failed_on(at, *to) && self.fits(at, from, *to, mark)
        })
    }

    fn rank(
        &self,
        at: usize,
        from: Option<usize>,
        to: usize,
    ) -> (u32, usize, usize, usize, u64, usize) {
        let Host { id, replicas, bytes, .. } = &self.hosts[to];
        let abandoned =
            self.facts.abandoned.get(&(self.placements[at].group, *id)).copied().unwrap_or(0);
        (
            abandoned,
            self.in_rack_of(at, to, from),
            self.of_topic_on(at, to),
            replicas.len(),
            *bytes,
            to,
        )
    }

    /// The replicas in the earliest rack of `leader.racks` that has one, or else all. The first is the
    /// preferred leader.
    pub(super) fn leader_candidates(&self, at: usize) -> impl Iterator<Item = usize> {
        let Placement { replicas, topic, .. } = &self.placements[at];
        let rank = |host: &usize| self.topics[*topic].leader_ranks.get(*host).copied().flatten();
        let best = replicas.iter().filter_map(rank).min();
        replicas.iter().copied().filter(move |host| rank(host) == best)
    }

    pub(super) fn leader(&self, at: usize) -> usize {
        self.leader_candidates(at).next().expect("a partition has a replica")
    }

    pub(super) fn fall_short(
        &mut self,
        reason: MoveReason,
        host: usize,
        obstacle: Obstacle,
        (replicas, bytes): (u32, u64),
    ) {
        let sum = self.shortfalls.entry((reason, self.hosts[host].id, obstacle)).or_default();
        *sum = (sum.0 + replicas, sum.1 + bytes);
    }

    fn loads(&self) -> BTreeMap<BrokerId, Load> {
        let mut leaders = vec![0; self.hosts.len()];
        (0..self.placements.len()).for_each(|at| leaders[self.leader(at)] += 1);
        let load = |(host, leaders): (&Host, u64)| {
            let load = Load { replicas: host.replicas.len() as u64, bytes: host.bytes, leaders };
            host.is_active.then_some((host.id, load))
        };
        self.hosts.iter().zip(leaders).filter_map(load).collect_tree()
    }

    /// The partitions that differ from the metadata, in the order of their first change.
    pub(super) fn moved(&self) -> impl Iterator<Item = usize> {
        let differs = |at: &usize| self.placements[*at].replicas != self.placements[*at].before;
        self.changed.iter().copied().filter(differs)
    }

    pub(super) fn planned_move(&self, at: usize) -> PlannedMove {
        let Placement { group, partition, replicas, reason, .. } = &self.placements[at];
        let replicas = replicas.iter().map(|host| self.hosts[*host].id).collect();
        PlannedMove {
            to: PartitionMove { group: *group, replicas },
            revision: partition.revision,
            reason: reason.expect("a changed partition has a reason"),
        }
    }

    pub(super) fn finish(self) -> Proposal {
        let after = self.loads();
        let shortfall = |(&(reason, broker, obstacle), &(replicas, bytes))| Shortfall {
            reason,
            broker,
            obstacle,
            replicas,
            bytes,
        };
        Proposal {
            moves: self.moved().map(|at| self.planned_move(at)).collect(),
            loads: self
                .loads_before
                .iter()
                .map(|(id, before)| (*id, (*before, after[id])))
                .collect_tree(),
            shortfalls: self.shortfalls.iter().map(shortfall).collect(),
            relieving: BTreeSet::new(),
        }
    }
}
