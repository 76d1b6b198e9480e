//! Logs that are created together: after a crash, each is either complete with its first entry, or
//! absent.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tidelog_log::disk::Disk;
use tidelog_log::flusher::InlineFlusher;
use tidelog_log::sim::{Action, CrashPlan, Fault, Op, SimDisk};
use tidelog_log::{Log, NewLog, OpenError};
use tidelog_types::{LogIndex, PartitionId, RaftGroupId};

use super::liar::{Skipped, SkippingDisk};
use super::{brief, count, plans};
use crate::support::{Node, at, command, data, group};

fn groups(count: u32) -> impl Iterator<Item = RaftGroupId> {
    (0..count).map(|partition| RaftGroupId::new(group().topic, PartitionId(partition)))
}

fn build(node: &Node, group: RaftGroupId) -> Result<NewLog, OpenError> {
    NewLog::build(node.env.clone(), group, node.config.clone(), Some(command(0, 0, b"first")))
}

fn create(node: &Node, count: u32) -> Vec<Result<Arc<Log>, OpenError>> {
    NewLog::place_all(groups(count).map(|group| build(node, group).unwrap()).collect())
}

/// Opens or creates a log as a broker does, and checks its first entry.
fn take_up(node: &Node, group: RaftGroupId) -> Result<(), String> {
    let log = match node.env.votes.get(group) {
        Some(_) => Log::open(node.env.clone(), group, node.config.clone()).map(|opened| opened.log),
        None => build(node, group).and_then(|new| NewLog::place_all(vec![new]).remove(0)),
    };
    match log.map_err(|err| err.to_string())?.log_tail().last {
        Some(last) if last == at(0, 0) => Ok(()),
        last => Err(format!("{group} ends with {last:?}")),
    }
}

/// Crashes at every point while three logs are created, and returns any violation. The disk omits
/// the `skipped` fsync.
fn violation(skipped: Option<Skipped>) -> Option<String> {
    let (sim, armed) = (SimDisk::new(), Arc::new(AtomicBool::new(false)));
    let disk: Arc<dyn Disk> = match skipped {
        Some(skipped) => {
            Arc::new(SkippingDisk { disk: sim.clone(), armed: Arc::clone(&armed), skipped })
        }
        None => Arc::new(sim.clone()),
    };
    let node = Node::with(disk, data(), Arc::new(InlineFlusher::default()), None).unwrap();
    let mut timeline = sim.timeline();
    armed.store(true, Ordering::Relaxed);
    sim.record();
    assert!(create(&node, 3).iter().all(Result::is_ok));

    let ops = sim.recorded();
    for (n, op) in ops.iter().enumerate() {
        timeline.step(op);
        for plan in plans(&timeline, n as u64) {
            let node = Node::start(&SimDisk::of(timeline.crash(plan)));
            let whole = |group| match node.env.votes.get(group) {
                None if n + 1 == ops.len() => Err(format!("{group} was created, and is gone")),
                _ => take_up(&node, group),
            };
            if let Err(reason) = groups(3).try_for_each(whole) {
                return Some(format!("after operation {n} {}, {plan:?}: {reason}", brief(op)));
            }
        }
    }
    None
}

#[test]
fn every_crash_state_of_logs_that_are_created_together_recovers() {
    assert_eq!(violation(None), None);
    for skipped in [Skipped::Entries, Skipped::Directory, Skipped::DataDirectory, Skipped::Votes] {
        assert!(violation(Some(skipped)).is_some(), "{skipped:?} was not missed");
    }
}

#[test]
fn each_takes_two_syncs_and_all_share_three() {
    let disk = SimDisk::new();
    let node = Node::start(&disk);
    disk.record();
    let logs = create(&node, 10);
    assert_eq!(count(&disk.recorded(), |op| matches!(op, Op::Sync { .. })), 2 * 10 + 3);
    for (log, group) in logs.into_iter().zip(groups(10)) {
        assert_eq!(log.unwrap().group(), group);
        assert_eq!(node.env.votes.get(group).unwrap().mark, LogIndex(1));
    }
}

#[test]
fn a_full_disk_fails_all_creations_which_finish_later() {
    for (action, path) in [(Action::Write, "votes.log"), (Action::Rename, "-1")] {
        let disk = SimDisk::new();
        let node = Node::start(&disk);
        let built = groups(3).map(|group| build(&node, group).unwrap()).collect();
        disk.fail_with_enospc(Fault { action, path: path.into(), after: 0, times: 1 });
        let placed = NewLog::place_all(built);
        let is_full = |placed: &Result<_, _>| matches!(placed, Err(OpenError::Full { .. }));
        assert_eq!(placed.iter().map(is_full).collect::<Vec<_>>(), [true; 3], "{placed:?}");

        groups(3).try_for_each(|group| take_up(&node, group)).unwrap();
        disk.crash(CrashPlan::LoseAll);
        let node = Node::start(&disk);
        assert!(groups(3).all(|group| node.env.votes.get(group).is_some()));
        groups(3).try_for_each(|group| take_up(&node, group)).unwrap();
    }
}

#[test]
fn nothing_stays_of_a_first_entry_that_finds_no_space() {
    // The second write only preallocates, which is optional.
    for (action, after) in [(Action::Write, 0), (Action::Write, 2), (Action::Sync, 0)] {
        let disk = SimDisk::new();
        let node = Node::start(&disk);
        disk.fail_with_enospc(Fault { action, path: "0.log".into(), after, times: 1 });
        let built = build(&node, group());
        assert!(matches!(built, Err(OpenError::Full { .. })), "{action:?} {after}: {built:?}");
        assert_eq!(disk.list(&data()).unwrap(), ["votes.log"]);
        take_up(&node, group()).unwrap();
    }
}
