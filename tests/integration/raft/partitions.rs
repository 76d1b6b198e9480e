//! A partition over three nodes: acks, kills, restarts, transfers, snapshots.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tidelog_raft::{Clock, Configs, PartitionConfig, SystemClock};
use tidelog_state::partition::FirstSequence;
use tidelog_types::{NodeId, Offset, RaftGroupId};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Cluster, TIMEOUT, Timings, until};

fn text(n: usize) -> String {
    format!("record {n}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acked_records_are_read_on_every_replica_in_order() {
    let cluster = Cluster::start(3, PartitionConfig::default()).await;
    let mut sent = Vec::new();
    for sequence in 0..50 {
        let records: Vec<String> = (0..3).map(|n| text(sequence * 3 + n)).collect();
        let base = cluster.produce(sent.len() as i32, &records).await;
        assert_eq!(base, Offset(sent.len() as u64));
        sent.extend(records);
    }
    for id in cluster.ids() {
        assert_eq!(cluster.read(id, Offset(150)).await, sent);
    }
}

/// Formatting a partition with `Debug` must not recurse forever.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_can_be_debug_formatted() {
    let cluster = Cluster::start(3, PartitionConfig::default()).await;
    let shown = format!("{:?}", cluster.partition(cluster.leader().await));
    assert!(shown.contains("Partition"), "{shown}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_leaders_cost_no_acked_record_and_no_duplicate() {
    let mut cluster = Cluster::start(3, PartitionConfig::default()).await;
    let mut sent = Vec::new();
    for round in 0..4 {
        for _ in 0..20 {
            let record = text(sent.len());
            cluster.produce(sent.len() as i32, std::slice::from_ref(&record)).await;
            sent.push(record);
        }
        let leader = cluster.leader().await;
        let killed = Instant::now();
        cluster.kill(leader).await;
        let record = text(sent.len());
        cluster.produce(sent.len() as i32, std::slice::from_ref(&record)).await;
        sent.push(record);
        eprintln!("round {round}: first ack {:?} after the kill", killed.elapsed());
        cluster.restart(leader).await;
    }
    let end = Offset(sent.len() as u64);
    for id in cluster.ids() {
        assert_eq!(cluster.read(id, end).await, sent);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn everything_acked_survives_a_stop_of_all_nodes() {
    let mut cluster = Cluster::start(3, PartitionConfig::default()).await;
    let sent: Vec<String> = (0..40).map(text).collect();
    for (n, record) in sent.iter().enumerate() {
        cluster.produce(n as i32, std::slice::from_ref(record)).await;
    }
    let ids = cluster.ids();
    for id in &ids {
        cluster.kill(*id).await;
    }
    for id in &ids {
        cluster.restart(*id).await;
    }
    cluster.leader().await;
    let record = text(40);
    let base = cluster.produce(40, std::slice::from_ref(&record)).await;
    assert_eq!(base, Offset(40), "the producer's sequence is known after the restart");
    for id in ids {
        assert_eq!(cluster.read(id, Offset(41)).await.len(), 41);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_moves_on_request_and_writes_go_on() {
    let cluster = Cluster::start(3, PartitionConfig::default()).await;
    let mut sequence = 0;
    for _ in 0..3 {
        let leader = cluster.leader().await;
        let to = *cluster.ids().iter().find(|id| **id != leader).unwrap();
        cluster.produce(sequence, &[text(sequence as usize)]).await;
        sequence += 1;
        cluster.transfer_to(to).await;
        cluster.produce(sequence, &[text(sequence as usize)]).await;
        sequence += 1;
    }
    for id in cluster.ids() {
        assert_eq!(cluster.read(id, Offset(6)).await.len(), 6);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_not_handed_to_a_dead_node_and_writes_do_not_stop() {
    let mut cluster = Cluster::start(3, PartitionConfig::default()).await;
    cluster.produce(0, &[text(0)]).await;
    let leader = cluster.leader().await;
    let dead = *cluster.ids().iter().find(|id| **id != leader).unwrap();
    cluster.kill(dead).await;
    let deadline = Instant::now() + TIMEOUT;
    while cluster.running[&leader].node.live().contains(&dead) {
        assert!(Instant::now() < deadline, "nobody noticed");
        sleep(Duration::from_millis(5)).await;
    }
    let partition = cluster.running[&leader].partition.clone();
    let before = *partition.leadership().borrow();
    let refused = timeout(TIMEOUT, partition.transfer_leader(dead)).await.unwrap().unwrap_err();
    assert!(refused.to_string().contains("not alive"), "{refused}");
    // The first attempt succeeds, because openraft never began the transfer.
    let batch = crate::cluster::batch(1, &[text(1)]);
    let info = tidelog_types::batch::Info::read(&batch).unwrap();
    timeout(TIMEOUT, partition.produce(batch, info)).await.unwrap().unwrap();
    let now = *partition.leadership().borrow();
    assert_eq!((now.term, now.leader), (before.term, Some(leader)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reservation_is_released_after_the_write_even_if_the_caller_is_gone() {
    let cluster = Cluster::start(3, PartitionConfig::default()).await;
    let partition = cluster.partition(cluster.leader().await).clone();
    let batch = crate::cluster::batch(0, &[text(0)]);
    let info = tidelog_types::batch::Info::read(&batch).unwrap();
    let room = Arc::new(());
    let pending = partition.enqueue(batch, info, FirstSequence::Zero, Arc::clone(&room)).unwrap();
    until("the room is free", || Arc::strong_count(&room) == 1).await;
    assert_eq!(pending.await.unwrap().base_offset, Offset(0));
}

/// Brokers report a failed replica as `KAFKA_STORAGE_ERROR`, which would blame the disk for a
/// shutdown.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_orderly_shutdown_is_not_a_failure() {
    let cluster = Cluster::start(1, PartitionConfig::default()).await;
    let leader = cluster.leader().await;
    let partition = cluster.partition(leader).clone();
    cluster.running[&leader].node.shutdown(TIMEOUT).await;
    until("the engine has ended", || partition.leadership().has_changed().is_err()).await;
    assert_eq!(partition.raft_status().stopped, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shutdown_may_have_no_time_limit() {
    let cluster = Cluster::start(1, PartitionConfig::default()).await;
    let leader = cluster.leader().await;
    let partition = cluster.partition(leader).clone();
    cluster.running[&leader].node.shutdown(std::time::Duration::MAX).await;
    until("the engine has ended", || partition.leadership().has_changed().is_err()).await;
}

/// A producer declares a batch's record count, and only a reader can check it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_whose_record_counts_overflow_an_entry_do_not_stop_the_replica() {
    // The byte positions of these fields in a batch header.
    let (attributes, last_delta, count) = (21, 23, 57);
    let cluster = Cluster::start(3, PartitionConfig::default()).await;
    let partition = cluster.partition(cluster.leader().await).clone();
    // Remove the producer id, or the second batch would be a duplicate of the first.
    let batch = tidelog_types::batch::set_producer(crate::cluster::batch(0, &[text(0)]), None);
    let mut claims = batch.unwrap().to_vec();
    claims[attributes + 1] = 4; // zstd
    claims[last_delta..last_delta + 4].copy_from_slice(&(i32::MAX - 1).to_be_bytes());
    claims[count..count + 4].copy_from_slice(&i32::MAX.to_be_bytes());
    let crc = crc32c::crc32c(&claims[attributes..]);
    claims[attributes - 4..attributes].copy_from_slice(&crc.to_be_bytes());
    let claims = bytes::Bytes::from(claims);
    let info = tidelog_types::batch::Info::read(&claims).unwrap();
    let pending: Vec<_> = (0..40)
        .map(|_| partition.enqueue(claims.clone(), info, FirstSequence::Zero, ()).unwrap())
        .collect();
    for (n, outcome) in (0..).zip(pending) {
        let appended = timeout(TIMEOUT, outcome).await.expect("it is answered").unwrap();
        assert_eq!(appended.base_offset, Offset(n * i32::MAX as u64));
    }
}

/// With a slow clock, its records would expire early under the next leader. With a fast one, they
/// would block retention.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_clock_is_days_off_stamps_records_with_the_time_of_the_others() {
    const DAYS: i64 = 24 * 60 * 60 * 1000;
    for off in [-2 * DAYS, 2 * DAYS] {
        // Skew the clock from the start. A restart could trigger the election of another leader.
        let (mut cluster, odd) = (Cluster::reserved(3).await, NodeId::new(1, 1));
        cluster.clocks.insert(odd, off);
        cluster.start_all().await;
        let node = |id: &NodeId| &cluster.running[id].node;
        until("all know", || {
            cluster.ids().iter().all(|id| node(id).skewed_clocks() == [odd].into())
        })
        .await;
        // With only one other node's report, the clock is suspect but not yet corrected.
        until("it is outvoted", || (node(&odd).now().0 - SystemClock.now().0).abs() < DAYS).await;
        cluster.transfer_to(odd).await;
        let appended = cluster.enqueue(odd, 0).await.await.unwrap();
        let error_ms = appended.append_time.0 - SystemClock.now().0;
        assert!(error_ms.abs() < DAYS / 24, "{error_ms} ms off, with a clock that is {off} ms off");
    }
}

/// A node that is low on space gets no new replicas, and a drain may have no other destination.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_suspect_clock_should_not_lead_but_is_not_low_on_space() {
    let mut cluster = Cluster::start(2, PartitionConfig::default()).await;
    let ahead = *cluster.ids().first().unwrap();
    cluster.kill(ahead).await;
    cluster.clocks.insert(ahead, 24 * 60 * 60 * 1000);
    cluster.restart(ahead).await;
    for running in cluster.running.values() {
        until("it knows", || running.node.unfit_to_lead() == [ahead].into()).await;
        assert!(running.node.storage_faults().is_empty());
    }
}

/// The broker must exit when a task panics, because the node would otherwise look healthy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_reports_a_panicked_task() {
    let cluster = Cluster::start(1, PartitionConfig::default()).await;
    let node = cluster.running.values().next().unwrap().node.clone();
    assert!(node.panicked().now_or_never().is_none());
    cluster.clocks_break.store(true, Ordering::Relaxed);
    let reason = timeout(TIMEOUT, node.panicked()).await.unwrap();
    assert!(reason.contains("the clock is broken"), "{reason}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queued_batches_are_rejected_when_the_quorum_is_lost() {
    let mut cluster = Cluster::start(3, PartitionConfig::default()).await;
    cluster.produce(0, &[text(0)]).await;
    let leader = cluster.leader().await;
    let before = cluster.partition(leader).raft_status();
    for id in cluster.ids().into_iter().filter(|id| *id != leader) {
        cluster.kill(id).await;
    }
    let partition = cluster.running[&leader].partition.clone();
    // Each batch fills an entry, and there are more batches than may be in flight.
    let big = "x".repeat(600 * 1024);
    let mut pending = Vec::new();
    for sequence in 1..40 {
        let batch = crate::cluster::batch(sequence, std::slice::from_ref(&big));
        let info = tidelog_types::batch::Info::read(&batch).unwrap();
        pending.push(partition.enqueue(batch, info, FirstSequence::Zero, ()).unwrap());
    }
    let queued = pending.split_off(20);
    for outcome in queued {
        let outcome = timeout(TIMEOUT, outcome).await.expect("it is answered").unwrap_err();
        let now = partition.raft_status();
        assert_eq!(outcome, tidelog_raft::ProposeError::Retry, "{before:?}, now {now:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_behind_the_log_start_gets_a_checkpoint_and_the_retained_entries() {
    let config = PartitionConfig { segment_bytes: 16 * 1024, ..PartitionConfig::default() };
    let mut cluster = Cluster::start(3, config).await;
    let leader = cluster.leader().await;
    let behind = *cluster.ids().iter().find(|id| **id != leader).unwrap();
    cluster.kill(behind).await;
    let big = "x".repeat(1000);
    for sequence in 0..200 {
        cluster.produce(sequence, std::slice::from_ref(&big)).await;
    }
    let leader = cluster.leader().await;
    let partition = cluster.running[&leader].partition.clone();
    partition.trim(Offset(150)).await.unwrap();
    // The stream to the dead follower holds the entries until it has timed out, once or twice. Each
    // time takes 10 s (`DEAD_FOLLOWER_TIMEOUT`).
    let deadline = Instant::now() + Duration::from_secs(20) + TIMEOUT;
    while partition.raft_status().purged.is_none() {
        assert!(Instant::now() < deadline, "nothing was purged");
        cluster.running[&leader].node.clean_now().await;
        sleep(Duration::from_millis(20)).await;
    }
    cluster.restart(behind).await;
    let mut view = cluster.running[&behind].partition.watch_watermarks();
    let caught_up = view.wait_for(|view| view.readable >= Offset(200));
    timeout(TIMEOUT, caught_up).await.unwrap().unwrap();
    let read = cluster.running[&behind].partition.read(Offset(150), 1 << 20).await.unwrap();
    assert_eq!(read.next, Offset(200));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolled_segments_stay_until_something_is_trimmed() {
    let config = PartitionConfig { segment_bytes: 16 * 1024, ..PartitionConfig::default() };
    let cluster = Cluster::start(3, config).await;
    let big = "x".repeat(1000);
    for sequence in 0..100 {
        cluster.produce(sequence, std::slice::from_ref(&big)).await;
    }
    for id in cluster.ids() {
        cluster.read(id, Offset(100)).await;
        for _ in 0..3 {
            cluster.running[&id].node.clean_now().await;
            sleep(Duration::from_millis(50)).await;
        }
        assert_eq!(cluster.running[&id].partition.raft_status().purged, None);
        assert_eq!(cluster.read(id, Offset(100)).await.len(), 100);
    }
}

/// The partition's latest configuration, or `None` if the metadata is unavailable.
#[derive(Debug, Default)]
struct Told(Mutex<Option<PartitionConfig>>);

impl Configs for Told {
    fn catch_up(&self) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(self.0.lock().unwrap().is_some()))
    }

    fn config(&self, _group: RaftGroupId) -> Option<PartitionConfig> {
        *self.0.lock().unwrap()
    }
}

/// A leader that is cut off from the metadata may miss a change to unlimited retention.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_does_not_trim_by_a_stale_configuration() {
    let old = PartitionConfig {
        segment_bytes: 4 * 1024,
        retention_bytes: Some(1),
        ..PartitionConfig::default()
    };
    let cluster = Cluster::start(3, old).await;
    let leader = cluster.leader().await;
    let (node, partition) = (&cluster.running[&leader].node, cluster.partition(leader));
    let told = Arc::new(Told::default());
    node.set_configs(Arc::clone(&told) as _);
    for sequence in 0..20 {
        cluster.produce(sequence, &["x".repeat(1_000)]).await;
    }
    for newest in [None, Some(PartitionConfig { retention_bytes: None, ..old })] {
        *told.0.lock().unwrap() = newest;
        // Run several rounds, because the first may not trust the clock.
        for _ in 0..3 {
            node.clean_now().await;
        }
        assert_eq!(partition.watermarks().progress.log_start, Offset::ZERO, "{newest:?}");
    }
    *told.0.lock().unwrap() = Some(old);
    node.clean_now().await;
    assert!(partition.watermarks().progress.log_start > Offset::ZERO);
}

/// A new leader must trust a clock that shows the oldest segment's expiry, a full `retention` after
/// it was written.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_trims_expired_segments_in_its_first_round() {
    let retention = Duration::from_secs(7 * 24 * 60 * 60);
    let config = PartitionConfig {
        segment_bytes: 4 * 1024,
        retention: Some(retention),
        ..PartitionConfig::default()
    };
    let mut cluster = Cluster::start(1, config).await;
    for sequence in 0..20 {
        cluster.produce(sequence, &["x".repeat(1_000)]).await;
    }
    let id = cluster.leader().await;
    cluster.kill(id).await;
    cluster.clocks.insert(id, retention.as_millis() as i64 + 60_000);
    cluster.restart(id).await;
    cluster.leader().await;
    let (node, partition) = (&cluster.running[&id].node, cluster.partition(id));
    node.set_configs(Arc::new(Told(Mutex::new(Some(config)))));
    node.clean_now().await;
    assert!(partition.watermarks().progress.log_start > Offset::ZERO);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_replica_writes_past_the_page_cache() {
    let cluster = Cluster::simulated(3, Timings::Patient).await;
    for sequence in 0..6 {
        cluster.produce(sequence, &["x".repeat(512 << 10)]).await;
    }
    let written = |id: &NodeId| cluster.worlds[id].sim.as_ref().unwrap().direct_bytes();
    until("all have the records", || cluster.ids().iter().all(|id| written(id) > 3 << 20)).await;
}
