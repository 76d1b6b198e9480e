//! The real state of the partitions, from the acks, the disks and the injected faults.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use memchr::memmem;
use tidelog_types::sync::MutexExt;

use super::World;
use super::scenario::Breakage;
use crate::cluster::REPLICAS;
use crate::workload::now;

/// A replica is current if it has the records that were acked this long ago.
const REPLICATED_WITHIN: Duration = Duration::from_secs(3);

/// A partition takes no writes if it has acked none for this long.
const ACKED_WITHIN: Duration = Duration::from_secs(6);

/// What the operator has broken, and what the writer has seen.
#[derive(Debug, Default)]
pub(super) struct Reality {
    pub(super) broken: BTreeMap<u32, Breakage>,
    pub(super) cut: Option<(u32, u32)>,
    /// By the partition's name.
    pub(super) writes: BTreeMap<String, Writes>,
}

#[derive(Debug, Default)]
pub(super) struct Writes {
    /// The unique start of each acked value, with the time of its ack.
    pub(super) acks: Vec<(String, Duration)>,
    /// Whether the last write was refused because of `partition.max.bytes`.
    pub(super) is_refused: bool,
}

/// The brokers and the partitions that have each problem.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Problems {
    pub(super) dead: BTreeSet<u32>,
    pub(super) offline: BTreeSet<String>,
    pub(super) under_replicated: BTreeSet<String>,
    pub(super) full: BTreeSet<String>,
}

impl World {
    pub(super) fn real_problems(&self) -> Problems {
        let reality = self.reality.locked();
        let is_broken = |id: &u32, how: Breakage| reality.broken.get(id) == Some(&how);
        let dead = self.plan.ids().filter(|id| is_broken(id, Breakage::Dead));
        let mut problems = Problems { dead: dead.collect(), ..Problems::default() };
        let readable = self
            .plan
            .ids()
            .filter(|id| !is_broken(id, Breakage::Dead) && !is_broken(id, Breakage::HungDisk));
        let readable = Vec::from_iter(readable);
        for (name, Writes { acks, is_refused }) in &reality.writes {
            let is_acking = acks.last().is_some_and(|(_, at)| now() < *at + ACKED_WITHIN);
            match (is_acking, is_refused) {
                (true, _) => false,
                (false, true) => problems.full.insert(name.clone()),
                (false, false) => problems.offline.insert(name.clone()),
            };
            let old = acks.iter().rfind(|(_, at)| now() >= *at + REPLICATED_WITHIN);
            let Some((mark, _)) = old else { continue };
            if readable.iter().filter(|id| self.has_record(**id, mark)).count() < REPLICAS as usize
            {
                problems.under_replicated.insert(name.clone());
            }
        }
        problems
    }

    fn has_record(&self, id: u32, mark: &str) -> bool {
        let finder = memmem::Finder::new(mark);
        self.machines[id as usize - 1].disk.look_at_durable(|image| {
            let files = image.listing().into_iter().map(|(path, _)| path);
            let mut logs =
                files.filter(|path| path.ends_with(".log") || path.ends_with(".journal"));
            logs.any(|path| {
                image.bytes(Path::new(&path)).is_some_and(|log| finder.find(log).is_some())
            })
        })
    }
}
