//! The records of merged segments reach new, lagging and corrupt replicas.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use tidelog_log::disk::Disk;
use tidelog_log::dump;
use tidelog_types::batch::{self, Builder, Codec, NewRecord};
use tidelog_types::{NodeId, Offset, ProducerEpoch, ProducerId};

use crate::cluster::{Cluster, until};
use crate::repair::{disk, flip, scrub, segments};
use crate::small_disks::{FREE_MIN, leave};

/// Keys retire over time, so some of the oldest records survive.
fn key(offset: u64) -> Vec<u8> {
    vec![(offset / 50 + offset % 3) as u8]
}

/// The only batch of its producer.
fn update(offset: u64) -> Bytes {
    with_key(offset, &key(offset), 100)
}

fn with_key(offset: u64, key: &[u8], value_bytes: usize) -> Bytes {
    let mut builder = Builder::new();
    builder
        .push(&NewRecord {
            key: Some(key),
            value: Some(&vec![7; value_bytes]),
            ..NewRecord::default()
        })
        .unwrap();
    builder.finish(Codec::None, Some((ProducerId(offset as i64), ProducerEpoch(0), 0))).unwrap()
}

async fn write(cluster: &Cluster, offsets: Range<u64>) {
    for offset in offsets {
        assert_eq!(cluster.produce_batch(update(offset)).await, Offset(offset));
    }
}

/// Waits until the first segment on each of the `brokers` replaces at least this many entries.
async fn merged(cluster: &Cluster, brokers: &[u32], entries: u64) {
    for id in brokers.iter().map(|broker| node(*broker)) {
        let end =
            || dump::segment(&disk(cluster, id), &segments(cluster, id)[0]).ok()?.merged_end();
        until("the segments are merged", || end().is_some_and(|end| end.0 >= entries)).await;
    }
}

/// Checks the newest record of each key on a broker, and that it detects a duplicate of a removed record.
async fn check(cluster: &Cluster, broker: u32, end: u64) {
    let partition = cluster.partition(node(broker));
    until("it has caught up", || partition.watermarks().readable == Offset(end)).await;
    let (mut next, mut newest) = (Offset::ZERO, BTreeMap::new());
    while next < Offset(end) {
        let read = partition.read(next, 1 << 20).await.unwrap();
        for bytes in &read.batches {
            batch::each_key(bytes, 1 << 20, |record| {
                _ = newest.insert(record.key.unwrap().to_vec(), record.offset.0)
            })
            .unwrap();
        }
        next = read.next;
    }
    assert_eq!(newest, (0..end).map(|offset| (key(offset), offset)).collect());
    cluster.transfer_to(node(broker)).await;
    write(cluster, 1..2).await;
}

const fn node(broker: u32) -> NodeId {
    NodeId::new(broker, 1)
}

async fn merged_cluster() -> Cluster {
    let cluster = Cluster::compacting().await;
    write(&cluster, 0..150).await;
    merged(&cluster, &[1, 2, 3], 120).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_replica_gets_the_records_and_the_producers() {
    let mut cluster = merged_cluster().await;
    cluster.move_to(&[2, 3, 4]).await;
    check(&cluster, 4, 150).await;
    cluster.cut_power(node(4)).await;
    cluster.restart(node(4)).await;
    check(&cluster, 4, 150).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_was_down_for_long_copies_the_snapshot() {
    let mut cluster = merged_cluster().await;
    cluster.kill(node(3)).await;
    write(&cluster, 150..260).await;
    // A leader purges only once its attempts to reach the dead replica have timed out.
    let follower = 3 - cluster.leader().await.broker.0;
    merged(&cluster, &[follower], 220).await;
    cluster.transfer_to(node(follower)).await;
    cluster.restart(node(3)).await;
    check(&cluster, 3, 260).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_leader_merges_the_segments_whose_purge_it_postponed() {
    let mut cluster = merged_cluster().await;
    cluster.kill(node(3)).await;
    write(&cluster, 150..260).await;
    let leader = cluster.leader().await.broker.0;
    merged(&cluster, &[3 - leader], 220).await;
    cluster.transfer_to(node(3 - leader)).await;
    merged(&cluster, &[leader], 220).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_follower_reaches_the_goal_while_tombstones_wait() {
    let mut cluster = Cluster::compacting().await;
    cluster.config.compaction.as_mut().unwrap().delete_retention = Duration::from_hours(24);
    for broker in [1, 2, 3] {
        // Broker 3 rolls a segment only to reach the goal, which takes one more entry.
        cluster.config.segment_bytes = if broker == 3 { 1 << 30 } else { 4 * 1024 };
        cluster.kill(node(broker)).await;
        cluster.restart(node(broker)).await;
    }
    cluster.transfer_to(node(1)).await;
    let (leader, follower) = (cluster.partition(node(1)), cluster.partition(node(3)));
    let mut end = 0;
    while leader.watermarks().progress.compaction.mature.is_none() {
        write(&cluster, end..end + 1).await;
        end += 1;
    }
    let active = || segments(&cluster, node(1)).pop();
    let before = active();
    while active() == before {
        write(&cluster, end..end + 1).await;
        end += 1;
    }
    until("it has compacted", || follower.compacted_to() >= Offset(end - 1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrupt_merged_segment_is_repaired_online() {
    let mut cluster = merged_cluster().await;
    // A further merge could replace the corrupt file before the scrub finds it.
    cluster.merges = false;
    for id in [1, 2, 3].map(node) {
        cluster.kill(id).await;
        cluster.restart(id).await;
        let partition = cluster.partition(id);
        until("it has compacted all it can", || {
            let view = partition.watermarks();
            view.readable == Offset(150) && partition.compacted_to() >= view.progress.compaction.to
        })
        .await;
        flip(&cluster, id, &segments(&cluster, id)[0]);
        let report = scrub(&cluster, id).await;
        assert!(report.stepped_out.is_empty(), "{report:?}");
        until("it is repaired", || cluster.running[&id].node.stats().damage_repaired > 0).await;
    }
    check(&cluster, 1, 150).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_cannot_be_opened_is_copied_with_its_records() {
    let mut cluster = merged_cluster().await;
    cluster.kill(node(2)).await;
    disk(&cluster, node(2)).flip(&segments(&cluster, node(2))[0], 400).unwrap();
    cluster.restart_damaged(node(2)).await;
    check(&cluster, 2, 150).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_that_the_others_have_merged_are_repaired_by_offset() {
    let mut cluster = Cluster::compacting().await;
    cluster.kill(node(3)).await;
    cluster.merges = false;
    cluster.restart(node(3)).await;
    write(&cluster, 0..150).await;
    merged(&cluster, &[1, 2], 120).await;
    flip(&cluster, node(3), &segments(&cluster, node(3))[1]);
    // The leader needs the corrupt entries for the new replica.
    cluster.transfer_to(node(3)).await;
    cluster.move_to(&[2, 3, 4]).await;
    check(&cluster, 4, 150).await;
    until("it is repaired", || cluster.running[&node(3)].node.stats().damage_repaired > 0).await;
    check(&cluster, 3, 150).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_merged_segment_is_restored_online() {
    let mut cluster = merged_cluster().await;
    cluster.kill(node(2)).await;
    disk(&cluster, node(2)).remove_file(&segments(&cluster, node(2))[0]).unwrap();
    cluster.restart(node(2)).await;
    until("it is repaired", || cluster.running[&node(2)].node.stats().damage_repaired > 0).await;
    check(&cluster, 2, 150).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_does_not_fit_beside_the_old_log_replaces_it_without_using_the_reserve() {
    let mut cluster = Cluster::compacting_above(FREE_MIN).await;
    let write_unique = async |cluster: &Cluster, offsets: Range<u64>| {
        for offset in offsets {
            cluster.produce_batch(with_key(offset, &offset.to_be_bytes(), 2_000)).await;
        }
    };
    write_unique(&cluster, 0..100).await;
    let is_merged = |cluster: &Cluster, id, from_end: usize| {
        let files = segments(cluster, id);
        let file = dump::segment(&disk(cluster, id), &files[files.len() - from_end]);
        file.is_ok_and(|file| file.merged_end().is_some())
    };
    until("it has merged", || is_merged(&cluster, node(3), 4)).await;
    let bytes = cluster.partition(node(3)).log_bytes();
    cluster.kill(node(3)).await;
    write_unique(&cluster, 100..110).await;
    let follower = node(3 - cluster.leader().await.broker.0);
    until("it has merged the new records", || is_merged(&cluster, follower, 3)).await;
    cluster.transfer_to(follower).await;

    leave(&cluster, node(3), FREE_MIN + bytes / 2).await;
    cluster.restart(node(3)).await;
    let (partition, disk) = (cluster.partition(node(3)), disk(&cluster, node(3)));
    until("it has caught up", || {
        assert!(disk.free_bytes(&cluster.data(node(3))).unwrap() >= FREE_MIN);
        partition.watermarks().readable == Offset(110)
    })
    .await;
    assert_eq!(partition.read(Offset::ZERO, 1).await.unwrap().next, Offset(1));
}
