//! The variants of a plan that the `--only-…` flags select.

use super::{FAULTS_FROM, Plan};
use crate::cluster::REPLICAS;
use crate::dice::Dice;
use crate::faults::{Fault, Kind};

impl Plan {
    /// Keeps only three healthy brokers. `application` draws its own load and faults.
    pub(crate) fn focus_on_application(&mut self) {
        self.focus_on_queues();
        (self.brokers, self.replicas, self.roster, self.replacement) = (3, REPLICAS, None, None);
        (self.queues, self.moves, self.racks, self.tiering) = (false, false, false, false);
        (self.probe, self.faults) = (std::time::Duration::from_millis(250), Vec::new());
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
        let chosen = Dice::new(self.seed, "tiered workload").within(0..8);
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
