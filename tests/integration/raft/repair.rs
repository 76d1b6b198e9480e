//! Corruption on disk is detected and repaired from other replicas, while writes continue.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tidelog_log::disk::Disk;
use tidelog_log::dump;
use tidelog_log::flusher::InlineFlusher;
use tidelog_log::sim::{Action, Fault, SimDisk};
use tidelog_log::{Vote, VotesLog};
use tidelog_raft::ScrubConfig;
use tidelog_types::{NodeId, Offset, Term};
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, TIMEOUT, Timings, until};

/// The minimum number of records that a test starts with.
const RECORDS_MIN: usize = 50;

/// At this size the last segment has several entries, so corruption in its middle cannot pass for a
/// torn write.
const LAST_BYTES_MIN: u64 = 2_000;

/// An unlimited scrub rate.
const FAST: u64 = u64::MAX;

fn record(n: usize) -> String {
    format!("record {n} {}", "x".repeat(300))
}

pub(crate) fn records(n: usize) -> Vec<String> {
    (0..n).map(record).collect()
}

/// Returns a cluster whose replicas have several fully synced segments, and the number of records.
pub(crate) async fn written() -> (Cluster, usize) {
    written_to(Cluster::of_small_segments().await).await
}

pub(crate) async fn written_to(cluster: Cluster) -> (Cluster, usize) {
    let last_bytes = |id| {
        let file = segments(&cluster, id).pop().unwrap();
        disk(&cluster, id).file_len(&file).unwrap()
    };
    let voters = cluster.partition(cluster.leader().await).raft_status().voters;
    let mut count = 0;
    while count < RECORDS_MIN || voters.iter().any(|id| last_bytes(*id) < LAST_BYTES_MIN) {
        cluster.produce(count as i32, &[record(count)]).await;
        count += 1;
        for id in &voters {
            cluster.read(*id, Offset(count as u64)).await;
        }
    }
    for id in voters {
        assert!(segments(&cluster, id).len() >= 4);
    }
    (cluster, count)
}

pub(crate) fn disk(cluster: &Cluster, id: NodeId) -> SimDisk {
    cluster.worlds[&id].sim.clone().unwrap()
}

/// The segment files of a node, oldest first.
pub(crate) fn segments(cluster: &Cluster, id: NodeId) -> Vec<PathBuf> {
    let dir = cluster.data(id).join(cluster.group.to_string());
    let names = disk(cluster, id).list(&dir).unwrap();
    names.iter().filter(|name| name.ends_with(".log")).map(|name| dir.join(name)).collect()
}

/// Flips a bit in the middle of a file's data.
pub(crate) fn flip(cluster: &Cluster, id: NodeId, file: &Path) {
    let disk = disk(cluster, id);
    let entries: Vec<_> = dump::segment(&disk, file).unwrap().collect();
    let last = entries.last().unwrap().as_ref().unwrap().as_ref().unwrap();
    disk.flip(file, (last.position + last.bytes) / 2 * 8).unwrap();
}

pub(crate) async fn scrub(cluster: &Cluster, id: NodeId) -> tidelog_raft::ScrubReport {
    cluster.running[&id].node.scrub(cluster.group, FAST).await.unwrap()
}

/// Writes one more record, and reads all on every node.
pub(crate) async fn goes_on(cluster: &Cluster, sequence: usize) {
    cluster.produce(sequence as i32, &[record(sequence)]).await;
    for id in cluster.ids() {
        let all = cluster.read(id, Offset(sequence as u64 + 1)).await;
        assert_eq!(all, records(sequence + 1), "on node {id}");
        let report = scrub(cluster, id).await;
        assert!(report.mended.is_empty() && report.stepped_out.is_empty(), "{id}: {report:?}");
        assert!(report.left.is_empty() && report.bytes > 0, "{id}: {report:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_closed_segments_are_repaired_online() {
    let (cluster, count) = written().await;
    let leader = cluster.leader().await;
    for id in cluster.ids() {
        // Pick a different segment on each node, so that at most one copy of each is corrupt.
        let nth = id.broker.0 as usize - 1;
        flip(&cluster, id, &segments(&cluster, id)[nth]);
    }
    for id in cluster.ids() {
        let report = scrub(&cluster, id).await;
        assert_eq!(report.mended.len(), 1, "{id}: {report:?}");
        assert!(report.left.is_empty() && report.stepped_out.is_empty(), "{id}: {report:?}");
        let stats = cluster.running[&id].node.stats();
        assert_eq!((stats.damage_found, stats.damage_repaired), (1, 1));
    }
    assert_eq!(cluster.leader().await, leader, "nobody had to step down for it");
    goes_on(&cluster, count).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scrubber_finds_and_repairs_corruption() {
    // Repeat the passes, because the first may be over before the writes are.
    let often = ScrubConfig { every: Duration::from_secs(1), ..ScrubConfig::default() };
    let (cluster, count) = written_to(Cluster::scrubbing(often).await).await;
    let id = *cluster.ids().first().unwrap();
    flip(&cluster, id, &segments(&cluster, id)[1]);
    until("it is mended", || cluster.running[&id].node.stats().damage_repaired == 1).await;
    goes_on(&cluster, count).await;
}

/// The retry of a repair must not wait for a slow scrub pass.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_repair_is_retried_during_a_scrub_pass() {
    let all_the_time = ScrubConfig { every: Duration::from_millis(1), ..ScrubConfig::default() };
    let (mut cluster, count) = written_to(Cluster::scrubbing(all_the_time).await).await;
    let id = *cluster.ids().first().unwrap();
    let others: Vec<NodeId> = cluster.ids().into_iter().filter(|other| *other != id).collect();
    for other in &others {
        cluster.kill(*other).await;
    }
    flip(&cluster, id, &segments(&cluster, id)[1]);
    until("it is found", || cluster.running[&id].node.stats().damage_found == 1).await;
    let read = || cluster.running[&id].node.stats().scrubbed_bytes;
    let before = read();
    until("reading goes on", || read() > before + 200_000).await;
    assert_eq!(cluster.running[&id].node.stats().damage_repaired, 0);
    for other in others {
        cluster.restart(other).await;
    }
    until("it is mended", || cluster.running[&id].node.stats().damage_repaired == 1).await;
    goes_on(&cluster, count).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corruption_that_a_reader_finds_is_repaired_immediately() {
    let (mut cluster, count) = written().await;
    // Empty the cache, so that reads go to the disk.
    let id = cluster.leader().await;
    cluster.kill(id).await;
    cluster.restart(id).await;
    flip(&cluster, id, &segments(&cluster, id)[1]);
    let node = || cluster.running[&id].node.stats();
    let mut from = Offset::ZERO;
    while node().damage_found == 0 && from < Offset(count as u64) {
        match cluster.partition(id).read(from, 1024).await {
            Ok(read) if read.next > from => from = read.next,
            Ok(_) | Err(_) => sleep(std::time::Duration::from_millis(5)).await,
        }
    }
    until("it is mended", || node().damage_repaired == 1).await;
    goes_on(&cluster, count).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_with_a_corrupt_active_segment_is_quarantined_and_repaired() {
    let (mut cluster, count) = written().await;
    let term = |cluster: &Cluster, id| cluster.partition(id).leadership().borrow().term;
    let (mut ids, leader) = (Vec::from_iter(cluster.ids()), cluster.leader().await);
    ids.sort_by_key(|id| *id == leader);
    for id in ids {
        let (file, before) = (segments(&cluster, id).pop().unwrap(), term(&cluster, id));
        flip(&cluster, id, &file);
        let mut outs = cluster.running[&id].node.quarantine_requests().unwrap();
        let report = scrub(&cluster, id).await;
        assert_eq!(report.stepped_out.len(), 1, "{id}: {report:?}");
        let out = timeout(TIMEOUT, outs.recv()).await.unwrap().unwrap();
        assert_eq!(out.group, cluster.group);
        let copied = cluster.quarantine(id).await;
        let all = cluster.read(id, Offset(count as u64)).await;
        // A new leader's first entry rewrites the last block from memory, which repairs it too.
        assert!(copied.entries > 0 || term(&cluster, id) > before, "{id}: {copied:?}");
        assert_eq!(all, records(count), "on node {id}");
    }
    goes_on(&cluster, count).await;
}

/// A read error would stop the leader, and the partition with it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_cannot_replicate_its_active_segment_is_quarantined() {
    let (mut cluster, mut count) = written().await;
    let leader = loop {
        count += 1;
        if let Some(leader) = fail_reads_for_a_follower(&mut cluster, count).await {
            break leader;
        }
    };
    cluster.quarantine(leader).await;
    for id in cluster.ids() {
        assert_eq!(cluster.read(id, Offset(count as u64)).await, records(count), "on node {id}");
    }
    goes_on(&cluster, count).await;
}

/// Writes record number `count` without one follower, and fails the leader's read of it when that follower
/// returns. Returns the leader once it asks for its quarantine. On a busy machine, an election may come
/// first and let another node serve the follower.
async fn fail_reads_for_a_follower(cluster: &mut Cluster, count: usize) -> Option<NodeId> {
    let leader = cluster.leader().await;
    let follower = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    cluster.kill(follower).await;
    cluster.produce(count as i32 - 1, &[record(count - 1)]).await;
    // Empty the cache, so that the leader reads the follower's missing entries from disk.
    let others = cluster.ids();
    for id in &others {
        cluster.kill(*id).await;
    }
    for id in others {
        cluster.restart(id).await;
    }
    let leader = cluster.leader().await;
    let last = segments(cluster, leader).pop().unwrap().to_string_lossy().into_owned();
    let mut outs = cluster.running[&leader].node.quarantine_requests().unwrap();
    disk(cluster, leader).fail(Fault {
        action: Action::Read,
        path: last,
        after: 0,
        times: u64::MAX,
    });
    cluster.restart(follower).await;
    let out = tokio::select! {
        biased;
        out = outs.recv() => out,
        _ = cluster.read(follower, Offset(count as u64)) => None,
    };
    disk(cluster, leader).heal();
    match &out {
        Some(out) => assert_eq!(out.group, cluster.group),
        None => assert_ne!(cluster.leader().await, leader, "the leader has not read its log"),
    }
    out.map(|_| leader)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_fails_recovery_is_repaired_from_its_leader() {
    let (mut cluster, count) = written().await;
    let mut sequence = count;
    for id in cluster.ids() {
        let all = segments(&cluster, id);
        cluster.cut_power(id).await;
        // Corrupt an early segment's header, the last segment's entries, or a header that the whole
        // log depends on.
        match id.broker.0 {
            1 => disk(&cluster, id).flip(&all[1], 400).unwrap(),
            2 => flip(&cluster, id, &all[all.len() - 1]),
            _ => disk(&cluster, id).flip(&all[0], 400).unwrap(),
        }
        cluster.produce(sequence as i32, &[record(sequence)]).await;
        sequence += 1;
        let copied = cluster.restart_damaged(id).await;
        assert!(copied.entries > 0, "{id}: {copied:?}");
        let stats = cluster.running[&id].node.stats();
        assert_eq!((stats.damage_found, stats.damage_repaired), (1, 1), "on node {id}");
        let seen = cluster.read(id, Offset(sequence as u64)).await;
        assert_eq!(seen, records(sequence), "on node {id}");
    }
    goes_on(&cluster, sequence).await;
}

/// A segment that all other replicas have deleted cannot be repaired, and is not needed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corruption_in_a_segment_that_others_deleted_does_not_block_a_repair() {
    let (mut cluster, count) = written().await;
    let leader = cluster.leader().await;
    let id = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    let all = segments(&cluster, id);
    cluster.cut_power(id).await;
    // The last segment's corruption quarantines the replica. Recovery doesn't read the first
    // segment.
    for file in [&all[0], &all[all.len() - 1]] {
        flip(&cluster, id, file);
    }
    cluster.partition(leader).trim(Offset(count as u64 - 1)).await.unwrap();
    for other in cluster.ids() {
        while segments(&cluster, other).len() > 2 {
            cluster.running[&other].node.clean_now().await;
            sleep(Duration::from_millis(10)).await;
        }
    }
    cluster.restart_damaged(id).await;
    let report = scrub(&cluster, id).await;
    assert!(report.mended.is_empty() && report.left.is_empty(), "{report:?}");
    let held = |id| cluster.partition(id).raft_status().last;
    until("it has all", || held(id) == held(cluster.ids().into_iter().next().unwrap())).await;
}

/// Two of three replicas acked a record, and one of them loses it to corruption while the leader is
/// down. That replica must not elect the third, which never had the record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrupt_replica_does_not_elect_a_leader_that_lacks_acked_records() {
    let (mut cluster, count) = written().await;
    let leader = cluster.leader().await;
    let others: Vec<NodeId> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    let (behind, damaged) = (others[0], others[1]);
    cluster.kill(behind).await;
    cluster.produce(count as i32, &[record(count)]).await;
    cluster.kill(leader).await;
    let file = segments(&cluster, damaged).pop().unwrap();
    cluster.cut_power(damaged).await;
    flip(&cluster, damaged, &file);

    // The corrupt replica has no leader to repair it from, so it stays offline, so no leader is
    // elected.
    cluster.restart(behind).await;
    let out = cluster.stays_out(damaged).await;
    assert!(out.contains("cannot repair from another replica"), "{out}");
    assert!(!cluster.partition(behind).leadership().borrow().ready);

    cluster.restart(leader).await;
    cluster.restart_damaged(damaged).await;
    goes_on(&cluster, count + 1).await;
}

/// Copies a follower's disk, then writes more records. Returns the copy and the new record count.
async fn and_more(cluster: &Cluster, id: NodeId, count: usize) -> (SimDisk, usize) {
    let before = disk(cluster, id).with_durable(|durable| SimDisk::of(durable.clone()));
    for n in count..count + 10 {
        cluster.produce(n as i32, &[record(n)]).await;
    }
    (before, count + 10)
}

fn set_back(cluster: &mut Cluster, id: NodeId, to: SimDisk) {
    let world = cluster.worlds.get_mut(&id).unwrap();
    (world.disk, world.sim) = (Arc::new(to.clone()), Some(to));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolled_back_replica_gets_its_entries_again() {
    let (mut cluster, count) = written().await;
    let leader = cluster.leader().await;
    let id = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    let (before, count) = and_more(&cluster, id, count).await;
    cluster.read(id, Offset(count as u64)).await;
    cluster.kill(id).await;
    set_back(&mut cluster, id, before);
    cluster.restart(id).await;
    // The follower catches up even without new writes.
    assert_eq!(cluster.read(id, Offset(count as u64)).await, records(count));
    assert_eq!(cluster.leader().await, leader);
    goes_on(&cluster, count).await;
}

/// Two of three replicas acked a record, and one's disk was rolled back. That replica must not
/// elect the third.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolled_back_replica_does_not_elect_a_leader_that_lacks_acked_records() {
    let (mut cluster, count) = written().await;
    let leader = cluster.leader().await;
    let others: Vec<NodeId> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    let (behind, forgetful) = (others[0], others[1]);
    cluster.kill(behind).await;
    let (before, count) = and_more(&cluster, forgetful, count).await;
    cluster.kill(forgetful).await;
    set_back(&mut cluster, forgetful, before);
    cluster.restart_without_space(forgetful).await;
    // Heartbeats still arrive, and tell it what it has lost.
    until("it knows", || cluster.partition(forgetful).raft_status().lost.is_some()).await;
    cluster.kill(leader).await;
    cluster.restart(behind).await;
    // A waiting client keeps the election timer running beside the failover.
    cluster.partition(behind).expedite();
    let refusals = || cluster.partition(behind).raft_status().pre_votes_refused;
    until("the replica that is behind has lost three elections", || refusals() >= 3).await;
    assert!(!cluster.partition(behind).leadership().borrow().ready);

    cluster.restart(leader).await;
    disk(&cluster, forgetful).limit(u64::MAX);
    goes_on(&cluster, count).await;
}

/// An isolated candidate has voted for itself in a term that the others never saw.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_voted_in_a_later_term_is_repaired() {
    let (mut cluster, count) = written().await;
    let leader = cluster.leader().await;
    let id = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    let file = segments(&cluster, id).pop().unwrap();
    cluster.cut_power(id).await;
    flip(&cluster, id, &file);
    let votes = cluster.data(id).join("votes.log");
    let flusher = Arc::new(InlineFlusher::default());
    let votes = VotesLog::open(Arc::new(disk(&cluster, id)), votes, flusher, id).unwrap();
    let held = votes.get(cluster.group).unwrap().vote.unwrap();
    let later = Vote { term: Term(held.term.0 + 5), node: Some(id), committed: false };
    votes.save_vote(cluster.group, later, Box::new(|saved| saved.unwrap()));
    drop(votes);

    let copied = cluster.restart_damaged(id).await;
    assert!(copied.entries > 0, "{copied:?}");
    goes_on(&cluster, count).await;
    let leads = cluster.partition(cluster.leader().await).leadership().borrow().term;
    assert!(leads > later.term, "a promise that was made stands: {leads:?}");
}

/// An isolated leader's entries were never committed, and may outnumber those of the next leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrupt_replica_with_a_longer_log_than_its_leader_is_repaired() {
    let (mut cluster, count) = written().await;
    let leader = cluster.leader().await;
    let others: Vec<NodeId> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    for id in &others {
        cluster.kill(*id).await;
    }
    let mut next = count;
    let (file, entries) = loop {
        drop(cluster.enqueue(leader, next as i32).await);
        let (disk, file) = (disk(&cluster, leader), segments(&cluster, leader).pop().unwrap());
        let wanted = format!("record {next}").into_bytes();
        let is_synced = || {
            disk.with_durable(|image| {
                let bytes = image.bytes(&file).unwrap_or_default();
                bytes.windows(wanted.len()).any(|window| window == wanted)
            })
        };
        until("it is on disk", is_synced).await;
        next += 1;
        let entries: Vec<_> = dump::segment(&disk, &file).unwrap().collect();
        if next >= count + 8 && entries.len() >= 4 {
            break (file, entries);
        }
    };
    cluster.cut_power(leader).await;
    // The two later entries prove that this one was synced, so it is not a torn write.
    let damaged = entries[entries.len() - 3].as_ref().unwrap().as_ref().unwrap();
    disk(&cluster, leader).flip(&file, (damaged.position + damaged.bytes / 2) * 8).unwrap();

    for id in others {
        cluster.restart(id).await;
    }
    cluster.leader().await;
    cluster.restart_damaged(leader).await;
    goes_on(&cluster, count).await;
}

/// The read error may be temporary, and this is the only copy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreadable_sole_replica_is_left_untouched() {
    let mut cluster = Cluster::simulated(1, Timings::Usual).await;
    cluster.produce(0, &records(10)).await;
    let id = *cluster.ids().first().unwrap();
    cluster.kill(id).await;
    let disk = disk(&cluster, id);
    // The header is readable, but the entries after it are not.
    disk.fail(Fault { action: Action::Read, path: "0.log".to_owned(), after: 1, times: u64::MAX });
    let out = cluster.stays_out(id).await;
    assert!(out.contains("no other voter"), "{out}");
    disk.heal();
    cluster.restart(id).await;
    assert_eq!(cluster.read(id, Offset(10)).await, records(10));
}

/// Recovery reads only from the newest checkpoint, but openraft also probes earlier entries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corruption_that_only_openraft_finds_quarantines_the_replica() {
    let (mut cluster, count) = written().await;
    let id = *cluster.ids().first().unwrap();
    let all = segments(&cluster, id);
    for file in &all[..all.len() - 1] {
        cluster.kill(id).await;
        flip(&cluster, id, file);
        cluster.restart_or_repair(id).await;
        scrub(&cluster, id).await;
        // The repair may come from the refill, this scrub pass, or an earlier reader.
        let repaired = || cluster.running[&id].node.stats().damage_repaired;
        until("it is mended", || repaired() == 1).await;
        assert_eq!(cluster.read(id, Offset(count as u64)).await, records(count));
        let again = scrub(&cluster, id).await;
        assert!(again.mended.is_empty() && again.left.is_empty(), "{again:?}");
    }
    goes_on(&cluster, count).await;
}

/// openraft stops if it cannot read a snapshot, so it must never see a corrupt checkpoint.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_checkpoints_do_not_stop_a_replica() {
    let (cluster, count) = written().await;
    let leader = cluster.leader().await;
    let all = segments(&cluster, leader);
    for file in &all[1..] {
        let start = file.with_extension("start");
        let bytes = disk(&cluster, leader).file_len(&start).unwrap();
        disk(&cluster, leader).flip(&start, bytes / 2 * 8).unwrap();
    }
    // All segments but the last could be purged, if its checkpoint were intact.
    let partition = cluster.partition(leader);
    partition.trim(Offset(count as u64 - 1)).await.unwrap();
    let node = &cluster.running[&leader].node;
    for _ in 0..all.len() {
        node.clean_now().await;
        sleep(Duration::from_millis(50)).await;
    }
    let stats = node.stats();
    assert!(stats.damage_found > 0 && stats.damage_found == stats.damage_repaired, "{stats:?}");
    assert_eq!(cluster.leader().await, leader, "it goes on");
    cluster.produce(count as i32, &[record(count)]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrupt_checkpoint_found_at_startup_is_counted() {
    let (mut cluster, count) = written().await;
    let id = cluster.leader().await;
    cluster.kill(id).await;
    let start = segments(&cluster, id)[1].with_extension("start");
    disk(&cluster, id).flip(&start, 400).unwrap();
    cluster.restart(id).await;
    let stats = cluster.running[&id].node.stats();
    assert_eq!((stats.damage_found, stats.damage_repaired), (1, 1));
    goes_on(&cluster, count).await;
}

/// Otherwise, after a restart it would have entries of a term that it doesn't know, and could vote
/// in that term again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_cannot_save_its_leaders_vote_takes_no_entry() {
    let (cluster, count) = written().await;
    let leader = cluster.leader().await;
    let others: Vec<NodeId> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    let (id, heir) = (others[0], others[1]);
    let (node, disk) = (&cluster.running[&id].node, disk(&cluster, id));
    assert!(node.quarantine(cluster.group).await.unwrap());
    let held = || {
        let last = segments(&cluster, id).pop().unwrap();
        let entries = dump::segment(&disk, &last).unwrap().filter_map(|entry| entry.ok()?.ok());
        entries.map(|entry| entry.header.position).last()
    };
    let before = held();
    cluster.transfer_to(heir).await;
    cluster.produce(count as i32, &[record(count)]).await;

    // A log that is catching up stays open between attempts.
    let mark = cluster.data(id).join(cluster.group.to_string()).join("unfinished");
    tidelog_log::disk::replace(&disk, &mark, b"behind").unwrap();
    disk.fail(Fault { action: Action::Write, path: "votes".into(), after: 0, times: u64::MAX });
    for _ in 0..2 {
        node.repair(cluster.group, &[leader, heir, id]).await.unwrap_err();
    }
    assert_eq!(held(), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_failed_read_at_startup_does_not_quarantine_a_replica() {
    let (mut cluster, count) = written().await;
    let id = cluster.leader().await;
    cluster.kill(id).await;
    let path = segments(&cluster, id)[0].to_string_lossy().into_owned();
    disk(&cluster, id).fail(Fault { action: Action::Read, path, after: 0, times: 1 });
    cluster.restart(id).await;
    goes_on(&cluster, count).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_addresses_connects_to_its_callers() {
    let (mut cluster, _) = written().await;
    let (id, caller) = (*cluster.ids().first().unwrap(), *cluster.ids().last().unwrap());
    cluster.running[&id].node.set_addresses(BTreeMap::new());
    cluster.kill(caller).await;
    until("it is missed", || !cluster.running[&id].node.live().contains(&caller)).await;
    cluster.restart(caller).await;
    let node = &cluster.running[&id].node;
    until("it is found", || {
        node.connect_to_callers();
        node.live().contains(&caller)
    })
    .await;
}
