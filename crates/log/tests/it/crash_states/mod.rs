//! The crash-state enumerator, after ALICE (OSDI'14). It records a script's disk operations,
//! simulates every kind of power loss after every prefix of them, and recovers the log.
//!
//! After each recovery: no acknowledged entry is lost, no entry is invented, no vote goes
//! backwards, no corruption is reported, and the log accepts appends. To prove that the checker can
//! fail, it also runs on disks that each skip one kind of fsync.

mod check;
mod creation;
mod liar;
mod merging;
mod script;

use std::collections::HashSet;
use std::sync::Arc;

use check::{Event, Expected, check, check_garbled, check_kill};
use liar::{Skipped, SkippingDisk};
use script::{
    run, run_journaled, run_random, run_recycling, run_reusing_journal, run_storing_late,
};
use tidelog_log::sim::{CrashPlan, Image, Op, SimDisk, Timeline};

/// The ways in which a power loss can affect the unsynced operations.
fn plans(timeline: &Timeline, seed: u64) -> Vec<CrashPlan> {
    let unsynced = timeline.unsynced();
    let mut plans = vec![CrashPlan::LoseAll, CrashPlan::KeepAll];
    plans.extend((0..unsynced.len()).flat_map(|n| [CrashPlan::LoseOne(n), CrashPlan::KeepOne(n)]));
    if let Some((nth, Op::Write { bytes, .. })) = unsynced.iter().enumerate().next_back() {
        let len = bytes.len();
        // A write of blocks starts with bytes that the file has already, and ends with padding.
        let torn = |keep| timeline.crash(CrashPlan::Tear { nth, keep }).fingerprint();
        let (keeps, untouched) = (Vec::from_iter(1..len.min(4096)), torn(0));
        let start = keeps.partition_point(|keep| torn(*keep) == untouched) + 1;
        let end = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| len.min(last + 9));
        let truncations = (start..end).step_by(if end < start + 300 { 1 } else { 23 });
        let sectors = (512..len).step_by(512);
        plans.extend(
            truncations
                .chain(sectors.clone())
                .chain([len - 1])
                .map(|keep| CrashPlan::Tear { nth, keep }),
        );
        plans.extend(sectors.chain([0]).map(|at| CrashPlan::Hole { nth, at }));
    }
    if unsynced.len() > 1 {
        plans.extend((0..8).map(|n| CrashPlan::Random(seed * 8 + n)));
    }
    plans
}

/// The result of an enumeration.
#[derive(Debug, Default)]
struct Found {
    operations: usize,
    states: usize,
    checks: usize,
    kills: usize,
    violation: Option<String>,
}

/// Builds and checks every state that a power loss can leave, stopping at the first violation.
fn enumerate(ops: &[Op], events: &[Event]) -> Found {
    // The test's own markers are not disk operations.
    let operations = count(ops, |op| !matches!(op, Op::Note(_)));
    let mut found = Found { operations, ..Found::default() };
    let mut timeline = Timeline::default();
    let mut expected = Expected::default();
    let mut states: HashSet<u64> = HashSet::new();
    let mut checked: HashSet<(u64, u64)> = HashSet::new();
    let mut era = 0;
    for (n, op) in ops.iter().enumerate() {
        timeline.step(op);
        if let Op::Note(event) = op {
            era = event + 1;
            expected.step(&events[*event as usize]);
        }
        for plan in plans(&timeline, n as u64) {
            let image = timeline.crash(plan);
            let fingerprint = image.fingerprint();
            if !checked.insert((fingerprint, era)) {
                continue;
            }
            states.insert(fingerprint);
            found.checks += 1;
            if let Err(reason) = check(&SimDisk::of(image.clone()), &expected) {
                found.violation = Some(explain(n, op, plan, &reason, &image));
                return found;
            }
        }
        found.kills += 1;
        if let Err(reason) = check_kill(&timeline, &expected) {
            found.violation = Some(format!("killed after operation {n} {}: {reason}", brief(op)));
            return found;
        }
        found.states = states.len();
    }
    found
}

fn explain(n: usize, op: &Op, plan: CrashPlan, reason: &str, image: &Image) -> String {
    format!("after operation {n} {}, {plan:?}: {reason}\n{:?}", brief(op), image.listing())
}

fn brief(op: &Op) -> String {
    match op {
        Op::Write { file, position, bytes } => {
            format!("write {} bytes to {file:?} at {position}", bytes.len())
        }
        op => format!("{op:?}"),
    }
}

#[test]
fn every_crash_state_recovers() {
    let (ops, events) = run(|disk, _| Arc::new(disk));
    let rolls =
        count(&ops, |op| matches!(op, Op::CreateFile { name, .. } if name.ends_with(".log")));
    assert!(rolls > 6, "{rolls} segments were made");
    let found = enumerate(&ops, &events);
    println!(
        "crash states: {} distinct, {} checks, {} kills, over {} operations",
        found.states, found.checks, found.kills, found.operations
    );
    println!("figure crash states: {}", found.states);
    println!("figure operations that crashes came between: {}", found.operations);
    assert_eq!(found.violation, None);
    assert!(found.states >= 10_000, "only {} distinct states", found.states);
}

#[test]
fn every_crash_state_of_recycled_files_recovers() {
    let (ops, events) = run_recycling(|disk, _| Arc::new(disk));
    let is_taken =
        |op: &Op| matches!(op, Op::Rename { from_name, .. } if from_name.ends_with(".spare"));
    assert_eq!(count(&ops, is_taken), 4);
    let found = enumerate(&ops, &events);
    println!("figure crash states: {}", found.states);
    println!("figure operations that crashes came between: {}", found.operations);
    assert_eq!(found.violation, None);

    for skipped in [Skipped::RecycledHead, Skipped::Directory, Skipped::Entries] {
        let (ops, events) =
            run_recycling(|disk, armed| Arc::new(SkippingDisk { disk, armed, skipped }));
        assert!(enumerate(&ops, &events).violation.is_some(), "{skipped:?} was not missed");
    }
}

#[test]
fn every_crash_state_with_the_journal_recovers() {
    let (ops, events) = run_journaled(|disk, _| Arc::new(disk));
    let is_journal =
        |op: &Op| matches!(op, Op::CreateFile { name, .. } if name.ends_with(".journal"));
    assert_eq!(count(&ops, is_journal), 3);
    let found = enumerate(&ops, &events);
    println!("figure crash states: {}", found.states);
    println!("figure operations that crashes came between: {}", found.operations);
    assert_eq!(found.violation, None);

    for skipped in [Skipped::Journal, Skipped::DataDirectory, Skipped::Entries] {
        let (ops, events) =
            run_journaled(|disk, armed| Arc::new(SkippingDisk { disk, armed, skipped }));
        assert!(enumerate(&ops, &events).violation.is_some(), "{skipped:?} was not missed");
    }
}

#[test]
fn every_crash_state_of_a_reused_journal_file_recovers() {
    let (ops, events) = run_reusing_journal(|disk, _| Arc::new(disk));
    let is_journal =
        |op: &Op| matches!(op, Op::CreateFile { name, .. } if name.ends_with(".journal"));
    assert_eq!(count(&ops, is_journal), 1);
    let found = enumerate(&ops, &events);
    println!("figure crash states: {}", found.states);
    println!("figure operations that crashes came between: {}", found.operations);
    assert_eq!(found.violation, None);

    for skipped in [Skipped::Journal, Skipped::Entries] {
        let (ops, events) =
            run_reusing_journal(|disk, armed| Arc::new(SkippingDisk { disk, armed, skipped }));
        assert!(enumerate(&ops, &events).violation.is_some(), "{skipped:?} was not missed");
    }
}

#[test]
fn every_crash_state_with_late_entries_recovers() {
    let (ops, events) = run_storing_late(|disk, _| Arc::new(disk));
    let found = enumerate(&ops, &events);
    println!("figure crash states: {}", found.states);
    println!("figure operations that crashes came between: {}", found.operations);
    assert_eq!(found.violation, None);

    for skipped in [Skipped::Journal, Skipped::Entries] {
        let (ops, events) =
            run_storing_late(|disk, armed| Arc::new(SkippingDisk { disk, armed, skipped }));
        assert!(enumerate(&ops, &events).violation.is_some(), "{skipped:?} was not missed");
    }
}

/// A write repeats the acked entries of a partial block, so a device that garbles a sector destroys them.
#[test]
fn a_garbled_block_loses_no_entry_unnoticed() {
    let mut noticed = 0;
    let plain = |disk, _| Arc::new(disk) as _;
    for (ops, events) in [run(plain), run_journaled(plain), run_storing_late(plain)] {
        let (mut timeline, mut expected) = (Timeline::default(), Expected::default());
        for (n, op) in ops.iter().enumerate() {
            timeline.step(op);
            match op {
                Op::Note(event) => expected.step(&events[*event as usize]),
                Op::Write { bytes, .. } if bytes.len().is_multiple_of(4096) => {
                    let plan = CrashPlan::Garble { nth: timeline.unsynced().len() - 1 };
                    let image = timeline.crash(plan);
                    match check_garbled(&image, &expected) {
                        Ok(is_noticed) => noticed += u32::from(is_noticed),
                        Err(reason) => panic!("{}", explain(n, op, plan, &reason, &image)),
                    }
                }
                _ => {}
            }
        }
    }
    assert!(noticed > 20, "only {noticed} writes were garbled");
}

fn count(ops: &[Op], of: impl Fn(&Op) -> bool) -> usize {
    ops.iter().filter(|op| of(op)).count()
}

#[test]
fn leaving_out_any_one_fsync_is_caught() {
    let kinds = [
        Skipped::Entries,
        Skipped::NewSegment,
        Skipped::Truncation,
        Skipped::Directory,
        Skipped::DataDirectory,
        Skipped::Votes,
        Skipped::Checkpoint,
    ];
    for skipped in kinds {
        let (ops, events) = run(|disk, armed| Arc::new(SkippingDisk { disk, armed, skipped }));
        let found = enumerate(&ops, &events);
        let violation = found.violation.unwrap_or_else(|| panic!("{skipped:?} was not missed"));
        println!("without {skipped:?}: {}", violation.lines().next().unwrap_or_default());
    }
}

/// The number of random scripts per run. `TIDELOG_SEEDS` overrides it, and `TIDELOG_SEED` replays
/// one.
const SEEDS: u64 = 4;

#[test]
fn random_lives_recover_from_every_crash() {
    let number = |name| std::env::var(name).ok().map(|n: String| n.parse::<u64>().unwrap());
    let seeds = match number("TIDELOG_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("TIDELOG_SEEDS").unwrap_or(SEEDS),
    };
    let (mut states, mut operations, count) = (0, 0, seeds.end - seeds.start);
    for seed in seeds {
        let (ops, events) = run_random(seed);
        let found = enumerate(&ops, &events);
        states += found.states;
        operations += found.operations;
        assert_eq!(found.violation, None, "replay with TIDELOG_SEED={seed}");
    }
    println!("{count} random lives\nfigure crash states: {states}");
    println!("figure operations that crashes came between: {operations}");
}
