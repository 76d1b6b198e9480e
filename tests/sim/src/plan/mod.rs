//! The plan of a run: the cluster, the workload and the fault schedule. It is derived from the seed
//! before the run starts, so it can be printed in full.
//!
//! Each seed enables only some kinds of faults (swarm testing: Groce et al., ISSTA 2012). If every
//! run had all kinds, the frequent ones would mask the effects of the rare ones.

mod focus;

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use tidelog_types::TopicId;

use crate::balancing::{Estate, RESERVE};
use crate::cluster::{REPLICAS, free_min};
use crate::dice::Dice;
use crate::faults::{Fault, Kind};
use crate::kafka::Roles;
use crate::replacing::{self, Approval};
use crate::roster::Roster;

/// When faults start. The cluster and the topic should exist by then.
const FAULTS_FROM: Duration = Duration::from_secs(5);

/// The minimum number of faults in a plan that have an effect whatever the load.
const CERTAIN_FAULTS_MIN: usize = 4;

/// The last `1 / HEALED_SHARE` of a run is free of faults.
const HEALED_SHARE: u32 = 3;

/// The percentage of seeds in which one copy of some data is corrupted or permanently lost.
const LASTING_PERCENT: u64 = 33;

/// The percentage of seeds that move replicas. These use five brokers.
const MOVES_PERCENT: u64 = 25;

/// The percentage of seeds in which acks don't wait for fsync, among those without membership
/// changes or replica moves.
const REPLICATED_PERCENT: u64 = 20;

/// The kinds of faults that may overlap with any other, and the names of their random streams.
const OVERLAPPING: [(Kind, &str); 2] =
    [(Kind::Repeats, "repeats"), (Kind::CpuShortage, "cpu shortages")];

/// For each such kind, the percentage of seeds that have it, and the limit on its faults.
const OVERLAPPING_PERCENT: u64 = 40;
const OVERLAPPING_MAX: u64 = 6;

/// The kinds of faults that limit a resource for much of a run, and the names of their random streams.
const SHORTAGES: [(Kind, &str); 2] =
    [(Kind::SmallDisk, "small disks"), (Kind::SlowLink, "slow links")];

/// For each such kind, the percentage of seeds that have it.
const SHORTAGE_PERCENT: u64 = 25;

/// The percentage of seeds that lose a file, among those without another lasting fault.
const LOST_FILE_PERCENT: u64 = 50;

/// The interval between producer pauses (lulls), and the length of each.
const LULL_EVERY: Duration = Duration::from_secs(10);
const LULL: Duration = Duration::from_secs(2);

/// The plan of one seed.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// The seed.
    pub(crate) seed: u64,
    /// The number of initial brokers.
    pub(crate) brokers: u32,
    /// Whether replicas move.
    pub(crate) moves: bool,
    /// The brokers that join and leave, if any.
    pub(crate) roster: Option<Roster>,
    /// The racks and disks of a run with `--only-balancer`.
    pub(crate) estate: Option<Estate>,
    /// Who admits the broker that loses its disk. Without anyone, that broker never returns.
    pub(crate) replacement: Option<Approval>,
    /// Partitions of the topic.
    pub(crate) partitions: u32,
    /// The replication factor of all topics: three, or five in some runs with five fixed brokers.
    pub(crate) replicas: u32,
    /// If set, acks don't wait for fsync, and only this broker may lose power or its disk.
    pub(crate) powerless: Option<u32>,
    /// Size of a segment.
    pub(crate) segment_bytes: u64,
    /// The segment size of the metadata and coordinator logs, where each segment starts with a
    /// snapshot.
    pub(crate) commands_segment_bytes: u64,
    /// The number of producers, each with its own client.
    pub(crate) producers: u32,
    /// The maximum average rate of all producers together. After an outage they send faster until
    /// they catch up. Most seeds use a low rate, because CPU time is better spent on more seeds.
    pub(crate) records_per_second: u64,
    /// The maximum size of a record's value.
    pub(crate) value_bytes_max: u64,
    /// The maximum number of records that a producer sends in one round.
    pub(crate) round_max: u64,
    /// The producer's batch size. Small sizes put several batches in flight.
    pub(crate) batch_bytes: usize,
    /// How long a producer waits for more records.
    pub(crate) linger: Duration,
    /// Whether there are consumer groups.
    pub(crate) groups: bool,
    /// The clients that speak Kafka's protocol. Without any, the Kafka listeners are off.
    pub(crate) kafka: Option<Roles>,
    /// Whether there is a compacted topic.
    pub(crate) views: bool,
    /// Whether a topic is trimmed.
    pub(crate) trims: bool,
    /// Whether there are transactions.
    pub(crate) transactions: bool,
    /// Whether there is a queue.
    pub(crate) queues: bool,
    /// Whether there is a versioned topic.
    pub(crate) keys: bool,
    /// Whether that topic is the main workload.
    pub(crate) has_only_keys: bool,
    /// Whether there are Kafka producers that their partitions forget. They are the main workload.
    pub(crate) forgets_producers: bool,
    /// Whether there is a queue whose topic has transactions, retention and other features too.
    pub(crate) combined: bool,
    /// Whether that queue is the main workload.
    pub(crate) has_only_combined: bool,
    /// Whether brokers and clients have racks, so that followers serve reads.
    pub(crate) racks: bool,
    /// Whether a second cluster mirrors this one.
    pub(crate) mirror: bool,
    /// Whether all topics are tiered.
    pub(crate) tiering: bool,
    /// The maximum pause between a producer's rounds.
    pub(crate) pause_ms_max: u64,
    /// The interval between liveness probes of a peer.
    pub(crate) probe: Duration,
    /// How long a Raft group is idle before it quiesces. Zero disables quiescing.
    pub(crate) sleep_after: Duration,
    /// Whether all producers pause periodically, so that partitions quiesce.
    pub(crate) lulls: bool,
    /// The maximum network latency.
    pub(crate) latency_ms_max: u64,
    /// The maximum flush latency of a healthy disk.
    pub(crate) flush_ms_max: u64,
    /// When all faults end.
    pub(crate) heal: Duration,
    /// When the load ends.
    pub(crate) end: Duration,
    /// The faults, ordered by start time.
    pub(crate) faults: Vec<Fault>,
}

impl Plan {
    /// Whether the topic of the transactions is compacted.
    pub(crate) fn compacts_accounts(&self) -> bool {
        Dice::new(self.seed, "accounts").pick(&[true, false])
    }

    /// The rack of the client `name`, which is that of one broker. It is empty without racks.
    pub(crate) fn rack_of_client(&self, name: &str) -> String {
        let broker = Dice::new(self.seed, name).within(1..u64::from(self.machines()) + 1);
        if self.racks { self.rack(broker as u32) } else { String::new() }
    }

    /// The rack of a broker. Without an estate each has its own, so racks never restrict a replica.
    pub(crate) fn rack(&self, id: u32) -> String {
        format!("rack-{}", self.estate.as_ref().map_or(id, |estate| estate.racks[id as usize - 1]))
    }

    /// A broker's `storage.free_min`.
    pub(crate) const fn free_min(&self, id: u32) -> u64 {
        if self.estate.is_some() { RESERVE } else { free_min(id) }
    }

    /// Derives the plan for `seed` with a load of duration `length`. `calm` disables faults.
    pub(crate) fn new(seed: u64, length: Duration, calm: bool) -> Self {
        let mut dice = Dice::new(seed, "plan");
        let (mut sleep, mut commands) = (Dice::new(seed, "sleep"), Dice::new(seed, "commands"));
        let mut pace = Dice::new(seed, "pace");
        let moves = dice.percent(MOVES_PERCENT);
        let brokers = if !moves && dice.percent(75) { 3 } else { 5 };
        let end = length;
        let heal = end - end / HEALED_SHARE;
        let mut plan = Self {
            seed,
            brokers,
            moves,
            roster: Roster::draw(seed, brokers, FAULTS_FROM, heal),
            estate: None,
            replacement: None,
            partitions: dice.within(1..5) as u32,
            replicas: REPLICAS,
            powerless: None,
            segment_bytes: dice.pick(&[4096, 16 * 1024, 64 * 1024, 1024 * 1024]),
            commands_segment_bytes: commands.pick(&[4096, 16 * 1024, 4 * 1024 * 1024]),
            producers: dice.within(1..4) as u32,
            records_per_second: pace.pick(&[25, 25, 40, 80]),
            value_bytes_max: dice.pick(&[24, 200, 2000]),
            round_max: dice.pick(&[8, 20, 60]),
            batch_bytes: dice.pick(&[400, 4_000, 256 * 1024]),
            linger: dice.pick(&[Duration::ZERO, Duration::from_millis(5)]),
            groups: dice.percent(30),
            kafka: None,
            views: dice.percent(30),
            pause_ms_max: dice.pick(&[20, 40, 100]),
            probe: pace.pick(&[100, 250].map(Duration::from_millis)),
            sleep_after: sleep.pick(&[0, 100, 400, 2_000].map(Duration::from_millis)),
            lulls: sleep.percent(50),
            trims: sleep.percent(30),
            transactions: Dice::new(seed, "transactions").percent(40),
            queues: Dice::new(seed, "queues").percent(40),
            keys: Dice::new(seed, "keys").percent(40),
            has_only_keys: false,
            forgets_producers: false,
            combined: Dice::new(seed, "combined").percent(25),
            has_only_combined: false,
            racks: Dice::new(seed, "racks").percent(40),
            mirror: Dice::new(seed, "mirror").percent(20),
            tiering: Dice::new(seed, "tiering").percent(30),
            latency_ms_max: dice.pick(&[2, 5, 20]),
            flush_ms_max: dice.pick(&[1, 5, 20]),
            heal,
            end,
            faults: Vec::new(),
        };
        plan.kafka = Roles::draw(seed, plan.producers);
        if !calm && heal > FAULTS_FROM {
            plan.faults = plan.draw_faults(&mut dice);
        }
        let mut durability = Dice::new(seed, "durability");
        let stay = !plan.moves && plan.roster.is_none();
        if stay && Dice::new(seed, "replicas").percent(50) {
            plan.replicas = brokers;
        }
        if stay && durability.percent(REPLICATED_PERCENT) {
            let powerless = durability.within(1..u64::from(brokers) + 1) as u32;
            plan.powerless = Some(powerless);
            plan.faults.iter_mut().for_each(|fault| fault.spare_power(powerless));
        }
        let wipes = plan.wipes();
        if let Some(roster) = plan.roster.as_mut().filter(|_| wipes) {
            roster.loses_disk();
        }
        let approvals = [None, Some(Approval::Automatic), Some(Approval::Operator)];
        plan.replacement = Dice::new(seed, "replacement").pick(&approvals).filter(|_| wipes);
        plan
    }

    /// Keeps the workloads and the faults, but makes the seed's one lasting fault a wipe, after which
    /// the broker is replaced under further faults.
    pub(crate) fn add_replacement(&mut self) {
        let mut dice = Dice::new(self.seed, "forced replacement");
        let at = FAULTS_FROM + dice.ms(0..(self.heal - FAULTS_FROM).as_millis() as u64 * 3 / 4);
        let broker = self.powerless.unwrap_or(dice.within(1..u64::from(self.brokers) + 1) as u32);
        let wipe = Fault { broker, aim: None, ..self.fault(at, &[Kind::Wipe], &mut dice) };
        let mut disturbances = replacing::disturbances(&wipe, &mut dice);
        if let Some(powerless) = self.powerless {
            disturbances.iter_mut().for_each(|fault| fault.spare_power(powerless));
        }
        self.faults.retain(|fault| !fault.kind.is_lasting());
        self.faults.extend(disturbances.into_iter().filter(|it| it.at < self.heal).chain([wipe]));
        self.faults.sort_by_key(|fault| fault.at);
        self.replacement = Some(dice.pick(&[Approval::Automatic, Approval::Operator]));
        self.roster.iter_mut().for_each(Roster::loses_disk);
    }

    /// The remaining length of the producers' pause at `now`, or zero outside a pause.
    pub(crate) fn lull(&self, now: Duration) -> Duration {
        let into = Duration::from_millis((now.as_millis() % LULL_EVERY.as_millis()) as u64);
        if self.lulls && now >= LULL_EVERY { LULL.saturating_sub(into) } else { Duration::ZERO }
    }

    /// The total number of brokers, including those that join later.
    pub(crate) fn machines(&self) -> u32 {
        self.brokers + self.roster.as_ref().map_or(0, |roster| roster.joins.len() as u32)
    }

    /// The ids of all brokers, including those that join later.
    pub(crate) fn ids(&self) -> RangeInclusive<u32> {
        1..=self.machines()
    }

    /// The ids of the initial brokers.
    pub(crate) const fn first_ids(&self) -> RangeInclusive<u32> {
        1..=self.brokers
    }

    /// The minimum number of voters in the named Raft group.
    pub(crate) fn voters_min(&self, group: &str) -> usize {
        let voters = match group {
            _ if self.moves || self.roster.is_some() => REPLICAS,
            _ if group.starts_with(&TopicId::CONSUMER_GROUPS.to_string()) => REPLICAS,
            "metadata" => self.brokers,
            _ => self.replicas,
        };
        voters as usize
    }

    /// Whether any broker loses its disk and is not replaced.
    pub(crate) fn wipes(&self) -> bool {
        self.replacement.is_none() && self.faults.iter().any(|fault| fault.kind == Kind::Wipe)
    }

    fn draw_faults(&self, dice: &mut Dice) -> Vec<Fault> {
        let mut kinds: Vec<_> = Kind::ALL.into_iter().filter(|_| dice.percent(50)).collect();
        if self.moves {
            kinds.push(Kind::Moves);
        }
        if kinds.is_empty() {
            kinds.push(Kind::Kill);
        }
        let pause_max = dice.pick(&[2_000, 4_000, 8_000]).min(self.span_ms_max());
        let in_pairs = dice.percent(50);
        let mut faults = Vec::new();
        let mut at = FAULTS_FROM;
        while at < self.heal {
            faults.push(self.fault(at, &kinds, dice));
            if in_pairs {
                // Add a second fault during or just after the first, often on the same broker.
                let first = faults.last().map(|fault: &Fault| (fault.broker, fault.aim));
                let mut second = self.fault(at + dice.ms(0..1_000), &kinds, dice);
                if let Some((broker, aim)) = first.filter(|_| dice.percent(50)) {
                    (second.broker, second.aim) = (broker, aim);
                }
                faults.push(second);
            }
            at += dice.ms(200..pause_max);
        }
        if dice.percent(LASTING_PERCENT) {
            let at = FAULTS_FROM + dice.ms(0..(self.heal - FAULTS_FROM).as_millis() as u64);
            // Skip corruption if replicas move: a replica may be deleted before it detects it.
            let stay = !self.moves && self.roster.is_none();
            let kinds: &[Kind] =
                if stay { &Kind::LASTING } else { &[Kind::Wipe, Kind::Unreadable] };
            let mut fault = self.fault(at, kinds, dice);
            if let Some(leaves) = self.roster.as_ref().and_then(|roster| roster.leaves.first()) {
                // The broker that loses its disk must be one that leaves the cluster.
                (fault.broker, fault.aim) = (*leaves, None);
            }
            faults.push(fault);
        }
        for (kind, stream) in OVERLAPPING {
            let mut dice = Dice::new(self.seed, stream);
            if dice.percent(OVERLAPPING_PERCENT) {
                for _ in 0..dice.within(1..OVERLAPPING_MAX) {
                    let at = FAULTS_FROM + dice.ms(0..(self.heal - FAULTS_FROM).as_millis() as u64);
                    faults.push(self.fault(at, &[kind], &mut dice));
                }
            }
        }
        if let Some(roster) = &self.roster {
            faults.extend(roster.faults(self.seed).into_iter().filter(|it| it.at < self.heal));
        }
        self.add_kills(&mut faults);
        if !faults.iter().any(|fault| fault.kind.is_lasting()) {
            faults.extend(self.draw_lost_file());
        }
        faults
            .extend(SHORTAGES.into_iter().flat_map(|(kind, name)| self.draw_shortage(kind, name)));
        faults.sort_by_key(|fault| fault.at);
        faults
    }

    /// A lost file, and then the elections and moves that could spread the loss.
    fn draw_lost_file(&self) -> Vec<Fault> {
        let mut dice = Dice::new(self.seed, "lost files");
        if !dice.percent(LOST_FILE_PERCENT) {
            return Vec::new();
        }
        let span = self.heal - FAULTS_FROM;
        let at = FAULTS_FROM + span / 4 + dice.ms(0..span.as_millis() as u64 / 2);
        let loss = self.fault(at, &[Kind::LostFile], &mut dice);
        let storms = [Kind::TransferStorm].into_iter().chain(self.moves.then_some(Kind::Moves));
        let storms = storms.map(|kind| self.fault(at + loss.lasts, &[kind], &mut dice));
        let mut faults = Vec::from_iter(storms.filter(|storm| storm.at < self.heal));
        faults.push(loss);
        faults
    }

    /// The same shortage on one or two brokers.
    fn draw_shortage(&self, kind: Kind, stream: &str) -> Vec<Fault> {
        let mut dice = Dice::new(self.seed, stream);
        if !dice.percent(SHORTAGE_PERCENT) {
            return Vec::new();
        }
        let span_ms = (self.heal - FAULTS_FROM).as_millis() as u64;
        let at = FAULTS_FROM + dice.ms(0..span_ms / 2);
        let lasts = dice.ms(span_ms / 4..span_ms * 3 / 4);
        let first = Fault { lasts, aim: None, ..self.fault(at, &[kind], &mut dice) };
        let second = Fault { broker: first.other, other: first.broker, dice: dice.roll(), ..first };
        [first].into_iter().chain(dice.percent(50).then_some(second)).collect()
    }

    /// The longest fault, and the longest pause between two. In a short run, either could otherwise
    /// take all the time that there is for faults.
    fn span_ms_max(&self) -> u64 {
        ((self.heal - FAULTS_FROM).as_millis() as u64 / CERTAIN_FAULTS_MIN as u64).max(500)
    }

    /// Adds kills if too few faults are certain to have an effect, which would make the run void.
    fn add_kills(&self, faults: &mut Vec<Fault>) {
        let mut dice = Dice::new(self.seed, "kills");
        let certain = faults.iter().filter(|fault| !fault.kind.waits_for_calls()).count();
        let step = (self.heal - FAULTS_FROM) / CERTAIN_FAULTS_MIN as u32;
        for number in certain..CERTAIN_FAULTS_MIN {
            faults.push(self.fault(FAULTS_FROM + step * number as u32, &[Kind::Kill], &mut dice));
        }
    }

    fn fault(&self, at: Duration, kinds: &[Kind], dice: &mut Dice) -> Fault {
        let brokers = self.machines();
        let broker = dice.within(1..u64::from(brokers) + 1) as u32;
        let other = (broker - 1 + dice.within(1..u64::from(brokers)) as u32) % brokers + 1;
        let lasts = dice.ms(50..dice.clone().pick(&[500, 3_000, 8_000]).min(self.span_ms_max()));
        let aim = dice.percent(40).then(|| dice.roll());
        Fault { at, lasts, kind: dice.pick(kinds), broker, aim, other, dice: dice.roll() }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:?}", Self { faults: Vec::new(), roster: None, ..self.clone() })?;
        if let Some(roster) = &self.roster {
            write!(f, "{roster}")?;
        }
        self.faults.iter().try_for_each(|fault| writeln!(f, "  {fault}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn even_a_short_plan_has_enough_faults_that_leave_time_for_each_other() {
        for seed in 0..2_000 {
            let plan = Plan::new(seed, Duration::from_secs(20), false);
            let certain = plan.faults.iter().filter(|fault| !fault.kind.waits_for_calls());
            let is_short = |fault: &&Fault| fault.lasts <= (plan.heal - FAULTS_FROM) / 4;
            let count = certain.filter(is_short).count();
            assert!(count >= CERTAIN_FAULTS_MIN || plan.roster.is_some(), "{plan}");
        }
    }
}
