//! The variants of a plan that the `--only-…` flags select.

use std::time::Duration;

use super::{FAULTS_FROM, Plan};
use crate::balancing::Estate;
use crate::cluster::REPLICAS;
use crate::dice::Dice;
use crate::faults::{Fault, Kind};
use crate::healing;
use crate::roster::Roster;

impl Plan {
    /// Keeps only three healthy brokers. `application` draws its own load and faults.
    pub(crate) fn focus_on_application(&mut self) {
        self.focus_on_queues();
        (self.brokers, self.replicas, self.roster, self.replacement) = (3, REPLICAS, None, None);
        (self.queues, self.moves, self.racks, self.tiering) = (false, false, false, false);
        (self.probe, self.faults) = (Duration::from_millis(250), Vec::new());
    }

    /// Keeps three brokers, and the spares that `healing` starts. It draws its own load and faults.
    pub(crate) fn focus_on_healing(&mut self) {
        self.focus_on_application();
        let spares = (1..=healing::spares(self.seed)).map(|spare| (self.brokers + spare, self.end));
        self.roster = Some(Roster::of_joins(spares.collect()));
    }

    /// Leaves an acked record intact on only one of three disks, and keeps that broker down while the
    /// other two could elect a leader. In a long run, that outlasts any plausible timeout.
    pub(crate) fn focus_on_torn_tails(&mut self) {
        self.focus_on_application();
        // With small, frequent writes, the last ack is rarely recorded as synced.
        (self.powerless, self.lulls, self.round_max, self.pause_ms_max) = (None, false, 4, 20);
        let mut dice = Dice::new(self.seed, "torn tails");
        let first = dice.within(0..3) as u32;
        let [stale, torn, holder] = [0, 1, 2].map(|after| (first + after) % 3 + 1);
        let at = FAULTS_FROM + dice.ms(2_000..4_000);
        let wait = self.heal.saturating_sub(at);
        let schedule = [
            (Kind::Kill, stale, FAULTS_FROM, at - FAULTS_FROM + dice.ms(50..1_000)),
            (Kind::TornAck, torn, at, dice.ms(50..1_000)),
            (Kind::Kill, holder, at, wait * dice.within(50..100) as u32 / 100),
            // After a second recovery, only the marker file tells of the torn tail.
            (Kind::PowerLoss, dice.pick(&[torn, stale]), at + wait / 4, dice.ms(50..1_000)),
        ];
        let fault = |(kind, broker, at, lasts)| Fault {
            broker,
            lasts,
            aim: None,
            ..self.fault(at, &[kind], &mut dice)
        };
        self.faults = schedule.map(fault).into();
    }

    /// Keeps the cluster and the faults, but runs only a queue and a light load of plain records.
    pub(crate) fn focus_on_queues(&mut self) {
        (self.groups, self.views, self.trims, self.transactions) = (false, false, false, false);
        (self.queues, self.keys, self.kafka) = (true, false, None);
        self.combined = false;
        self.mirror = false;
        (self.producers, self.partitions, self.records_per_second) = (1, 1, 25);
    }

    /// Keeps the cluster and the faults, but runs only conditional appends and a few plain records.
    pub(crate) fn focus_on_keys(&mut self) {
        self.focus_on_queues();
        (self.queues, self.keys, self.records_per_second) = (false, true, 5);
        self.has_only_keys = true;
    }

    /// Keeps the cluster, but runs only producers that are forgotten, and a few plain records. A clock
    /// that jumps can evict a producer while it retries.
    pub(crate) fn focus_on_forgotten_producers(&mut self) {
        self.focus_on_queues();
        (self.queues, self.tiering, self.records_per_second) = (false, false, 2);
        self.faults.retain(|fault| fault.kind != Kind::ClockJump);
        self.forgets_producers = true;
    }

    /// Keeps the cluster and the faults, but runs only the combined workload and a few plain records.
    pub(crate) fn focus_on_combined(&mut self) {
        self.focus_on_queues();
        (self.queues, self.combined, self.records_per_second) = (false, true, 2);
        self.has_only_combined = true;
    }

    /// Keeps the cluster and the faults, but runs only a mirror and a light load of plain records.
    pub(crate) fn focus_on_mirror(&mut self) {
        self.focus_on_queues();
        self.queues = false;
        self.mirror = true;
    }

    /// Keeps the cluster and the faults, but runs only tiered topics: a light load of plain records, and
    /// at most one other workload.
    pub(crate) fn focus_on_tiering(&mut self) {
        self.focus_on_queues();
        self.tiering = true;
        self.segment_bytes = self.segment_bytes.min(16 * 1024);
        self.choose_workload(Dice::new(self.seed, "tiered workload").within(0..8));
    }

    /// Runs 3 to 12 brokers on finite disks, with a growing topic and at most one other workload.
    pub(crate) fn focus_on_balancer(&mut self) {
        let mut dice = Dice::new(self.seed, "balancer");
        self.focus_on_queues();
        self.choose_workload(dice.within(0..15));
        (self.racks, self.tiering, self.powerless, self.replacement) = (true, false, None, None);
        (self.partitions, self.replicas) = (dice.within(2..5) as u32, REPLICAS);
        (self.value_bytes_max, self.segment_bytes) = (1_000, self.segment_bytes.max(16 * 1024));
        self.probe = Duration::from_millis(250);
        self.brokers = dice.pick(&[3, 3, 5]);
        let machines = self.brokers + dice.pick(&[0, 1, 1, 2, 2, 3, 4, 7]);
        let span_ms = (self.heal - FAULTS_FROM).as_millis() as u64;
        // A broker that joins when the load ends is balanced with constant inputs.
        let mut join =
            |id| (id, if dice.percent(25) { self.end } else { FAULTS_FROM + dice.ms(0..span_ms) });
        self.roster =
            Some(Roster::of_joins((self.brokers + 1..=machines).map(&mut join).collect()));
        let estate = Estate::draw(self.seed, self.brokers, machines);
        // This decides whether the operator's moves, drains and rebalances are among the faults.
        self.moves = dice.percent(25);
        self.faults = self.draw_faults(&mut dice);
        self.faults.retain(|fault| fault.kind != Kind::SmallDisk);
        self.add_outages(&estate, &mut dice);
        (self.moves, self.estate) = (true, Some(estate));
    }

    /// In some seeds, loses a broker for good, or a rack for longer than `replicas.rebuild_after`.
    fn add_outages(&mut self, estate: &Estate, dice: &mut Dice) {
        let span = self.heal - FAULTS_FROM;
        let mut draw = |plan: &Self, kind, percent| {
            let at = FAULTS_FROM + dice.ms(0..span.as_millis() as u64 * 3 / 4);
            let broker = dice.within(1..u64::from(plan.brokers) + 1) as u32;
            let fault = Fault { broker, aim: None, ..plan.fault(at, &[kind], dice) };
            dice.percent(percent).then_some(fault)
        };
        if let Some(wipe) = draw(self, Kind::Wipe, 30) {
            self.faults.retain(|fault| !fault.kind.is_lasting());
            self.faults.push(wipe);
        }
        if let Some(kill) = draw(self, Kind::Kill, 30) {
            let rack = |id: &u32| estate.racks[*id as usize - 1];
            let in_rack = self.ids().filter(|id| rack(id) == rack(&kill.broker));
            self.faults.extend(in_rack.map(|broker| Fault { broker, lasts: span / 3, ..kill }));
        }
        self.faults.sort_by_key(|fault| fault.at);
    }

    /// Runs the optional workload with the number `chosen`, if there is one.
    fn choose_workload(&mut self, chosen: u64) {
        for (workload, number) in [
            &mut self.trims,
            &mut self.views,
            &mut self.transactions,
            &mut self.queues,
            &mut self.keys,
        ]
        .into_iter()
        .zip(0..)
        {
            *workload = number == chosen;
        }
    }

    /// Keeps the cluster and the faults, but runs only compacted topics and a light load of plain records.
    pub(crate) fn focus_on_compaction(&mut self) {
        let transactions = self.transactions;
        self.focus_on_queues();
        (self.queues, self.views) = (false, true);
        self.transactions = transactions && self.compacts_accounts();
        if Dice::new(self.seed, "replaced view").percent(20) {
            self.add_replacement();
        }
        if self.moves {
            self.add_moves_to_low_disks();
        }
    }

    /// Moves replicas with merged segments while two brokers are below their `storage.free_min`.
    fn add_moves_to_low_disks(&mut self) {
        let mut dice = Dice::new(self.seed, "moves to low disks");
        let at = FAULTS_FROM + (self.heal - FAULTS_FROM) / 2;
        self.faults.retain(|fault| fault.kind != Kind::SmallDisk);
        for (kind, broker) in [(Kind::LowDisk, 2), (Kind::LowDisk, 4), (Kind::Moves, 1)] {
            let fault = self.fault(at, &[kind], &mut dice);
            self.faults.push(Fault { broker, aim: None, lasts: self.heal - at, ..fault });
        }
        self.faults.sort_by_key(|fault| fault.at);
    }
}
