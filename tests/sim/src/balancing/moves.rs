//! Follows the moves that the controller starts, and compares each with the disks at that moment.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use tidelog_log::sim::Image;

use super::estate::{Estate, RESERVE};
use crate::cluster::DATA_DIR;
use crate::workload::{Stage, now};

/// The controller logs this before it proposes a move.
const STARTING: &str = "starting a partition move name=";

type Brokers = BTreeSet<u32>;

#[derive(Debug, PartialEq, Eq)]
struct Move {
    /// Such as `orders/0`.
    partition: String,
    from: Brokers,
    to: Brokers,
    reason: String,
}

#[derive(Debug, Default)]
pub(super) struct Moves {
    /// The folder of each partition whose size is checked, by name.
    pub(super) folders: BTreeMap<String, String>,
    /// When the last move started.
    pub(super) last_at: Duration,
    /// How many bytes of the trace have been processed.
    read: usize,
    /// The brokers that each partition has had since the load ended.
    visited: BTreeMap<String, BTreeSet<Brokers>>,
}

impl Moves {
    /// Checks the moves that have started since the last call.
    pub(super) fn check_new(&mut self, stage: &Stage, estate: &Estate) {
        let (moves, read) = stage.trace.look(|text| {
            (Vec::from_iter(text[self.read..].lines().filter_map(Move::parse)), text.len())
        });
        self.read = read;
        if moves.is_empty() {
            return;
        }
        self.last_at = now();
        stage.history.note("moves_have_room", self.check_room(&moves, stage, estate));
        for started in moves {
            stage.history.lock().balancer.count(format!("moves for {}", started.reason), 1);
            if now() > stage.plan.end {
                stage.history.note("moves_are_not_undone", self.check_direction(started));
            }
        }
    }

    /// Each receiver must keep its reserve, even if all copies arrive before anything is deleted.
    fn check_room(&self, moves: &[Move], stage: &Stage, estate: &Estate) -> Result<(), String> {
        let images = Vec::from_iter(stage.disks.iter().map(|disk| disk.image()));
        let mut incoming = vec![0; images.len()];
        for started in moves.iter().filter(|started| started.reason != "revert") {
            let Some(folder) = self.folders.get(&started.partition) else { continue };
            let bytes_on = |id: &u32| log_bytes(&images[*id as usize - 1], folder);
            // One replica may have a long tail that was never committed.
            let mut sizes = Vec::from_iter(started.from.iter().map(bytes_on));
            sizes.sort_unstable();
            let size = sizes[sizes.len() / 2];
            // A broker with files of the partition only returns to it.
            for id in started.to.difference(&started.from).filter(|id| bytes_on(id) == 0) {
                let at = *id as usize - 1;
                incoming[at] += size;
                let capacity = stage.disks[at].capacity().max(estate.disks[at]);
                let free =
                    capacity.saturating_sub(stage.disks[at].used() - journal_bytes(&images[at]));
                if free < incoming[at] + RESERVE {
                    return Err(format!(
                        "{started:?} at {:?}: broker {id} receives {} bytes, and has {free} free",
                        now(),
                        incoming[at]
                    ));
                }
            }
        }
        Ok(())
    }

    /// While nothing is written, no partition returns to brokers that it has left.
    fn check_direction(&mut self, started: Move) -> Result<(), String> {
        let visited = self.visited.entry(started.partition.clone()).or_default();
        if started.reason == "revert" {
            visited.clear();
            return Ok(());
        }
        // A move between equal sets changes only the preferred leader.
        if started.to != started.from && visited.contains(&started.to) {
            return Err(format!("{started:?} at {:?}, after {visited:?}", now()));
        }
        visited.insert(started.from);
        Ok(())
    }
}

impl Move {
    fn parse(line: &str) -> Option<Self> {
        let (partition, rest) = line.split_once(STARTING)?.1.split_once(" from=")?;
        let (from, rest) = rest.split_once(" to=")?;
        let (to, reason) = rest.split_once(" reason=")?;
        let brokers = |list: &str| list.split(',').map(|id| id.parse().ok()).collect::<Option<_>>();
        let (partition, reason) = (partition.to_owned(), reason.trim_matches('"').to_owned());
        Some(Self { partition, from: brokers(from)?, to: brokers(to)?, reason })
    }
}

/// The journal can double between the controller's survey and its plan, and is deleted on a low disk.
fn journal_bytes(image: &Image) -> u64 {
    bytes_of_files(image, Path::new(DATA_DIR), ".journal")
}

fn log_bytes(image: &Image, folder: &str) -> u64 {
    bytes_of_files(image, &Path::new(DATA_DIR).join(folder), ".log")
}

fn bytes_of_files(image: &Image, folder: &Path, extension: &str) -> u64 {
    let files = image.names(folder).filter(|file| file.ends_with(extension));
    files.filter_map(|file| image.bytes(&folder.join(file))).map(|bytes| bytes.len() as u64).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_return_to_earlier_brokers_is_found_unless_it_is_a_revert() {
        let mut moves = Moves::default();
        for (from, to, reason, is_allowed) in [
            ("1,2,3", "1,2,4", "evenness", true),
            ("1,2,4", "2,1,4", "evenness", true),
            ("2,1,4", "2,1,3", "full disk", false),
            ("2,1,4", "2,1,3", "revert", true),
            ("2,1,3", "2,1,4", "evenness", true),
        ] {
            let line = format!("1 log INFO x: {STARTING}a/0 from={from} to={to} reason={reason:?}");
            assert_eq!(moves.check_direction(Move::parse(&line).unwrap()).is_ok(), is_allowed);
        }
    }
}
