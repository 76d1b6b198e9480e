//! A crash at any point of a merge, of the installation of a copy, or of the repair of a lost file loses
//! no record.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tidelog_log::disk::{Disk, Open};
use tidelog_log::flusher::InlineFlusher;
use tidelog_log::sim::{Op, SimDisk, Timeline};
use tidelog_log::{Compacted, Log, LogTail, Scrub, Scrubbed};
use tidelog_types::Offset;

use super::liar::{Skipped, SkippingDisk};
use super::{brief, plans};
use crate::compaction::read_from;
use crate::merging::{compact_and_release, copy, random_log, shrink};
use crate::support::{Node, compact, data, dir, path, put_checkpoints};

/// The end of a log, and the values that a consumer's table would have. Records without a key are listed
/// by their offsets.
type View = (LogTail, BTreeMap<String, Option<String>>);

fn view(log: &Log) -> View {
    let mut table = BTreeMap::new();
    for (offset, (key, value)) in read_from(log, log.log_start().0) {
        table.insert(key.unwrap_or(offset.to_string()), value);
    }
    table.retain(|_, value| value.is_some());
    (log.log_tail(), table)
}

fn check(disk: &SimDisk, allowed: &[View]) -> Result<(), String> {
    let log = Node::start(disk).try_open().map_err(|err| err.to_string())?.log;
    let mut scrub = Scrub::new(Arc::clone(&log));
    match std::iter::repeat_with(|| scrub.step(1 << 20))
        .find(|step| !matches!(step, Ok(Scrubbed::Clean(_))))
    {
        Some(Ok(Scrubbed::Over)) if allowed.contains(&view(&log)) => Ok(()),
        found => Err(format!("{found:?}, or other records")),
    }
}

/// Checks each power loss during `ops`. With `kills`, also each one during the recovery from a kill.
fn enumerate(
    mut timeline: Timeline,
    ops: &[Op],
    allowed: &[View],
    kills: bool,
    seen: &mut HashSet<u64>,
) -> Result<(), String> {
    for (n, op) in ops.iter().enumerate() {
        timeline.step(op);
        for plan in plans(&timeline, n as u64) {
            let image = timeline.crash(plan);
            if seen.insert(image.fingerprint()) {
                check(&SimDisk::of(image), allowed)
                    .map_err(|reason| format!("after {}, {plan:?}: {reason}", brief(op)))?;
            }
        }
        if kills && !matches!(op, Op::Write { .. }) {
            let disk = SimDisk::resume(timeline.clone());
            disk.record();
            check(&disk, allowed)?;
            enumerate(timeline.clone(), &disk.recorded(), allowed, false, seen)?;
        }
    }
    Ok(())
}

/// Returns the number of crash states of `work`, on a disk that omits the `skipped` fsync.
fn crash_states(skipped: Option<Skipped>, work: impl Fn(&Arc<Log>)) -> Result<usize, String> {
    let (sim, armed) = (SimDisk::new(), Arc::new(AtomicBool::new(false)));
    let disk: Arc<dyn Disk> = match skipped {
        Some(skipped) => {
            Arc::new(SkippingDisk { disk: sim.clone(), armed: Arc::clone(&armed), skipped })
        }
        None => Arc::new(sim.clone()),
    };
    let node = Node::with(disk, data(), Arc::new(InlineFlusher::default()), None).unwrap();
    let log = random_log(&node, 7, 24);
    compact_and_release(&log);
    log.set_segment_bytes(4_000);
    let (timeline, before) = (sim.timeline(), view(&log));
    armed.store(true, Ordering::Relaxed);
    sim.record();
    work(&log);
    let mut seen = HashSet::new();
    enumerate(timeline, &sim.recorded(), &[before, view(&log)], true, &mut seen)?;
    check(&SimDisk::of(sim.with_durable(Clone::clone)), &[view(&log)])?;
    Ok(seen.len())
}

#[test]
fn every_crash_state_of_a_merge_recovers() {
    let merge = |log: &Arc<Log>| {
        let (segments, before) = (log.segments().len(), view(log));
        compact(log, log.compacted());
        compact(log, Compacted { tombstones_to: log.compacted().to, ..log.compacted() });
        assert!(log.segments().len() + 2 < segments);
        assert_eq!(view(log), before);
    };
    println!("figure crash states: {}", crash_states(None, merge).unwrap());
    crash_states(Some(Skipped::Directory), merge).unwrap_err();
}

#[test]
fn every_crash_state_of_a_copy_recovers() {
    let leader = random_log(&Node::start(&SimDisk::new()), 7, 40);
    shrink(&leader);
    let install = |log: &Arc<Log>| copy(&leader, log).install().unwrap();
    println!("figure crash states: {}", crash_states(None, install).unwrap());
    crash_states(Some(Skipped::DataDirectory), install).unwrap_err();
}

#[test]
fn every_crash_state_of_a_repair_of_the_first_segment_recovers() {
    for is_merged in [false, true] {
        let [sim, peer] = [(); 2].map(|()| SimDisk::new());
        let [log, whole] = [&sim, &peer].map(|disk| random_log(&Node::start(disk), 7, 40));
        put_checkpoints(&log);
        if is_merged {
            shrink(&log);
        }
        log.retire();
        sim.remove_file(&path(0, "log")).unwrap();
        let log = Node::start(&sim).open().log;
        let (timeline, before) = (sim.timeline(), view(&log));
        assert!(log.log_start() > Offset::ZERO);

        sim.record();
        let mut repair = log.repair_prefix(Offset::ZERO).unwrap();
        while !repair.wanted().is_empty() {
            let wanted = repair.wanted();
            repair.push(whole.read_shared(wanted.start, wanted.end, 900).unwrap()).unwrap();
        }
        repair.finish().unwrap();
        let allowed = [before, view(&whole)];
        enumerate(timeline, &sim.recorded(), &allowed, true, &mut HashSet::new()).unwrap();
        check(&SimDisk::of(sim.with_durable(Clone::clone)), &allowed[1..]).unwrap();
    }
}

/// Only the loss of a first segment may go unnoticed here, because it looks like retention.
#[test]
fn a_lost_or_emptied_file_of_a_merged_log_is_harmless_or_found() {
    let sim = SimDisk::new();
    let node = Node::start(&sim);
    let log = random_log(&node, 7, 60);
    shrink(&log);
    log.back_up_checkpoints().unwrap();
    node.env.votes.tick();
    let (whole, names) = ([view(&log)], sim.list(&dir()).unwrap());
    assert!(names.iter().any(|name| name.ends_with(".backup")), "{names:?}");
    for (name, is_emptied) in names.iter().flat_map(|name| [(name, false), (name, true)]) {
        let (damaged, file) = (SimDisk::of(sim.image()), dir().join(name));
        damaged.remove_file(&file).unwrap();
        if is_emptied {
            damaged.open(&file, Open::Create).unwrap();
        }
        if !name.ends_with(".log") {
            let timeline = damaged.timeline();
            damaged.record();
            check(&damaged, &whole).unwrap_or_else(|err| panic!("{name}: {err}"));
            enumerate(timeline, &damaged.recorded(), &whole, false, &mut HashSet::new()).unwrap();
        } else if let Ok(opened) = Node::start(&damaged).try_open() {
            assert!(file == path(0, "log") && opened.log.log_start() > Offset::ZERO, "{name}");
        }
    }
}
