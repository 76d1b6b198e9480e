//! Tests record delivery: pausing, seeking, flow control and partition streams.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use tidelog_client::{
    AssignmentListener, BoxError, ConsumeError, Consumer, ConsumerHandle, Error, Offset, Position,
    StartPolicy, Timestamp, TopicPartition,
};
use tokio::time::{sleep, timeout};

use super::{
    Busy, GROUP, RecordingListener, TIMEOUT, TOPIC, builder, client, cluster, committed, group_is,
    grow, key, next, take, wait_until_owns,
};
use crate::fake::{Cluster, World, fill};

#[tokio::test(flavor = "multi_thread")]
async fn pausing_a_partition_does_not_block_the_others() {
    let cluster = cluster(1, 2, 30);
    let mut consumer = builder(&cluster).await.build().await.unwrap();
    wait_until_owns(&cluster, &consumer, 2).await;
    consumer.pause([key(0), key(9)]);
    assert_eq!(consumer.paused(), [key(0)]);
    let records = take(&mut consumer, 30).await;
    assert!(records.iter().all(|record| record.partition.0 == 1));
    assert_eq!(consumer.recv_batch(5, Duration::from_millis(50)).await.unwrap().unwrap().len(), 0);
    // The paused partition's lag is unknown until its first fetch response arrives.
    let lag_is_known = async {
        while consumer.lag()[0].records.is_none() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TIMEOUT, lag_is_known).await.unwrap();
    let lag = consumer.lag();
    assert_eq!(lag.iter().map(|lag| lag.records).collect::<Vec<_>>(), [Some(30), Some(0)]);
    consumer.resume([key(0)]);
    let records = take(&mut consumer, 30).await;
    assert_eq!((records[0].partition.0, records[0].offset), (0, Offset(0)));
    let positions = consumer.positions();
    assert!(positions.iter().all(|at| at.next == Some(Offset(30))), "{positions:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_does_not_starve_other_partitions() {
    const RECORDS: usize = 3_000;
    let cluster = cluster(1, 2, RECORDS);
    let mut consumer = builder(&cluster).await.build().await.unwrap();
    wait_until_owns(&cluster, &consumer, 2).await;
    let mut taken = [0; 2];
    while !taken.contains(&RECORDS) {
        let records = consumer.recv_batch(50, TIMEOUT).await.unwrap().unwrap();
        taken[records[0].partition.0 as usize] += records.len();
        // Fetching is faster than the application's processing.
        sleep(Duration::from_millis(5)).await;
    }
    assert!(taken.iter().all(|count| *count > RECORDS / 3), "{taken:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_seek_moves_the_position_and_invalidates_delivered_records() {
    let cluster = cluster(1, 1, 9);
    let mut consumer = builder(&cluster).await.build().await.unwrap();
    let old = take(&mut consumer, 9).await;
    old[..3].iter().for_each(|record| record.mark());
    consumer.seek(&key(0), Position::Earliest).await.unwrap();
    let again = take(&mut consumer, 9).await;
    assert_eq!(again[0].offset, Offset(0));
    // Records from before the seek cannot move the position after it.
    old.iter().for_each(|record| record.mark());
    again[..2].iter().for_each(|record| record.mark());
    consumer.commit().await.unwrap();
    assert_eq!(committed(&cluster, 0), Some(3));
    consumer.seek(&key(0), Position::Timestamp(Timestamp(101))).await.unwrap();
    assert!(consumer.recv_batch(1, Duration::from_millis(50)).await.unwrap().unwrap().is_empty());
    consumer.seek(&key(0), Position::Offset(Offset(7))).await.unwrap();
    assert_eq!(next(&mut consumer).await.offset, Offset(7));
    let error = consumer.seek(&key(4), Position::Latest).await.unwrap_err();
    assert!(matches!(error, Error::NotAssigned { .. }), "{error}");
}

/// The log loses committed records, as after a cluster-wide power loss or an unsafe recovery.
#[tokio::test(flavor = "multi_thread")]
async fn log_truncation_is_reported_and_no_new_record_is_skipped() {
    let cluster = cluster(1, 1, 9);
    let mut consumer = builder(&cluster).await.build().await.unwrap();
    take(&mut consumer, 9).await.iter().for_each(|record| record.mark());
    consumer.close().await.unwrap();
    assert_eq!(committed(&cluster, 0), Some(9));
    cluster.world.change(|state| {
        let partition = state.partition(TOPIC, 0).unwrap();
        partition.log.truncate(1);
        (partition.next_offset, partition.epoch) = (3, 2);
    });
    grow(&cluster.world, 0, 3..12);
    let mut consumer = builder(&cluster).await.build().await.unwrap();
    let error = timeout(TIMEOUT, consumer.recv()).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("has lost records"), "{error}");
    consumer.seek(&key(0), Position::Offset(Offset(3))).await.unwrap();
    assert_eq!(next(&mut consumer).await.offset, Offset(3));
}

/// Waits until the consumer knows that it has reached the high watermark.
async fn at_end(consumer: &Consumer) {
    let told = async {
        while consumer.lag().first().is_none_or(|lag| lag.records != Some(0)) {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TIMEOUT, told).await.unwrap();
}

/// Changes the partition while fetches are blocked, and then moves its leadership.
fn change_while_unreadable(cluster: &Cluster, change: impl FnOnce(&World)) {
    cluster.world.change(|state| state.frozen.extend([1, 2]));
    change(&cluster.world);
    cluster.world.change(|state| {
        state.move_leader(TOPIC, 0, 2);
        state.frozen.clear();
    });
}

/// Nothing was read since the commit, so the position's leader epoch can only come from the
/// leader's response.
#[tokio::test(flavor = "multi_thread")]
async fn log_truncation_is_detected_at_an_offset_committed_without_an_epoch() {
    let cluster = cluster(2, 1, 9);
    cluster.world.change(|state| state.group(GROUP).seek(&(TOPIC.to_owned(), 0), 9));
    let mut consumer = builder(&cluster).await.build().await.unwrap();
    at_end(&consumer).await;
    change_while_unreadable(&cluster, |world| {
        world.change(|state| {
            let partition = state.partition(TOPIC, 0).unwrap();
            partition.log.truncate(1);
            (partition.next_offset, partition.epoch) = (3, 2);
        });
        grow(world, 0, 3..12);
    });
    let error = timeout(TIMEOUT, consumer.recv()).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("has lost records"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_group_starts_at_the_moved_log_start() {
    let cluster = cluster(1, 1, 9);
    cluster.world.change(|state| state.partition(TOPIC, 0).unwrap().trim_on_fetch = Some(6));
    let mut consumer = builder(&cluster).await.build().await.unwrap();
    assert_eq!(next(&mut consumer).await.offset, Offset(6));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_group_starts_at_the_moved_log_start_after_an_outage() {
    let cluster = cluster(1, 1, 9);
    cluster.world.change(|state| state.unreadable = true);
    let builder = builder(&cluster).await.unavailable_timeout(Duration::from_millis(100));
    let mut consumer = builder.build().await.unwrap();
    let error = timeout(TIMEOUT, consumer.recv()).await.unwrap().unwrap_err();
    assert!(error.is_retriable(), "{error}");
    cluster.world.change(|state| {
        state.unreadable = false;
        state.partition(TOPIC, 0).unwrap().trim_on_fetch = Some(6);
    });
    // The unavailable timeout is so short that it may expire again before the first record arrives.
    let first = async {
        loop {
            match consumer.recv().await {
                Err(error) => assert!(error.is_retriable(), "{error}"),
                Ok(record) => return record,
            }
        }
    };
    assert_eq!(timeout(TIMEOUT, first).await.unwrap().unwrap().offset, Offset(6));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_group_starts_at_the_end_of_a_fully_expired_log() {
    let cluster = cluster(1, 1, 9);
    cluster.world.change(|state| state.partition(TOPIC, 0).unwrap().trim_on_fetch = Some(9));
    let consumer = builder(&cluster).await.build().await.unwrap();
    at_end(&consumer).await;
    consumer.commit().await.unwrap();
    assert_eq!(committed(&cluster, 0), Some(9));
}

/// Once the consumer has reached the high watermark, it must not skip any later record.
#[tokio::test(flavor = "multi_thread")]
async fn records_that_expired_during_an_outage_are_reported() {
    let cluster = cluster(2, 1, 0);
    let mut consumer = builder(&cluster).await.build().await.unwrap();
    at_end(&consumer).await;
    change_while_unreadable(&cluster, |world| {
        grow(world, 0, 0..9);
        world.change(|state| state.partition(TOPIC, 0).unwrap().log_start = 6);
    });
    let error = timeout(TIMEOUT, consumer.recv()).await.unwrap().unwrap_err();
    assert_eq!(error.partition(), Some(&key(0)), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gap_is_reported_and_a_seek_skips_it() {
    let cluster = cluster(1, 1, 9);
    cluster.world.change(|state| {
        state.group(GROUP).seek(&(TOPIC.to_owned(), 0), 2);
        state.partition(TOPIC, 0).unwrap().log_start = 6;
    });
    let mut consumer = builder(&cluster).await.build().await.unwrap();
    let error = timeout(TIMEOUT, consumer.recv()).await.unwrap().unwrap_err();
    assert_eq!(error.partition(), Some(&key(0)));
    assert!(!error.is_retriable() && !error.is_fatal(), "{error}");
    consumer.seek(&key(0), Position::Earliest).await.unwrap();
    assert_eq!(next(&mut consumer).await.offset, Offset(6));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_start_policy_reports_a_missing_offset() {
    let cluster = cluster(1, 1, 3);
    let consumer = builder(&cluster).await.start(StartPolicy::Error);
    let mut consumer = consumer.build().await.unwrap();
    let error = timeout(TIMEOUT, consumer.recv()).await.unwrap().unwrap_err();
    assert!(matches!(error, ConsumeError::NoOffset { .. }), "{error}");
    assert_eq!(committed(&cluster, 0), None);
    consumer.seek(&key(0), Position::Offset(Offset(1))).await.unwrap();
    assert_eq!(next(&mut consumer).await.offset, Offset(1));
    assert_eq!(committed(&cluster, 0), Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_partition_starts_despite_lagging_metadata() {
    let cluster = cluster(3, 2, 3);
    let mut consumer = builder(&cluster).await.build().await.unwrap();
    take(&mut consumer, 6).await;
    cluster.world.change(|state| {
        // This outlasts the lookup's own retries. The consumer keeps trying, because the
        // coordinator assigned the partition.
        state.descriptions_behind = 20;
        state.add_partitions(TOPIC, 1);
    });
    grow(&cluster.world, 2, 0..3);
    cluster.world.change(|state| state.settle(GROUP));
    let records = take(&mut consumer, 3).await;
    assert!(records.iter().all(|record| record.partition.0 == 2));
    assert_eq!(cluster.world.state().descriptions_behind, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_does_not_read_is_not_sent_more_than_its_buffer() {
    const BUFFER: usize = 64 << 10;
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let value = "x".repeat(1_000);
    for _ in 0..400 {
        fill(&cluster.world, TOPIC, 0, &[(&value, 1)]);
    }
    let mut consumer = builder(&cluster).await.buffer_bytes(BUFFER).build().await.unwrap();
    next(&mut consumer).await;
    let mut count = 1;
    while count < 400 {
        let records = consumer.recv_batch(7, TIMEOUT).await.unwrap().unwrap();
        assert!((1..=7).contains(&records.len()));
        count += records.len();
    }
    let ahead = cluster.world.state().fetched_ahead_max;
    // One response can exceed the credit, by at most the buffer size.
    assert!(ahead <= (2 * BUFFER) as u64, "{ahead}");
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_processing_keeps_the_membership() {
    let cluster = cluster(1, 1, 3);
    let consumer = builder(&cluster).await.session_timeout(Duration::from_secs(1));
    let mut consumer = consumer.build().await.unwrap();
    let record = next(&mut consumer).await;
    // Simulate an application that is busy for longer than the session timeout.
    sleep(Duration::from_millis(1_800)).await;
    consumer.mark(&record);
    consumer.commit().await.unwrap();
    assert_eq!(committed(&cluster, 0), Some(1));
    let mut state = cluster.world.state();
    let silent = state.group(GROUP).members.values().next().unwrap().silent_max;
    assert!(silent > Duration::ZERO && silent < Duration::from_millis(900), "{silent:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_misses_the_processing_deadline_leaves_and_rejoins() {
    let cluster = cluster(1, 1, 3);
    let deadline = Duration::from_millis(300);
    let listener = RecordingListener::default();
    let consumer = builder(&cluster).await.processing_deadline(Some(deadline));
    let mut consumer = consumer.on_rebalance(listener.clone()).build().await.unwrap();
    let records = take(&mut consumer, 3).await;
    records[0].mark();
    group_is(&cluster, |group| group.members.is_empty() && !group.gone.is_empty()).await;
    // The marked records were committed.
    assert_eq!(committed(&cluster, 0), Some(1));
    let error = timeout(TIMEOUT, consumer.recv()).await.unwrap().unwrap_err();
    assert!(matches!(error, ConsumeError::ProcessingDeadline { .. }), "{error}");
    assert!(error.is_retriable());
    let again = take(&mut consumer, 2).await;
    assert_eq!(again[0].offset, Offset(1));
    assert_eq!(listener.told(), ["assigned 0", "lost 0", "assigned 0"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_stream_ends_on_revocation() {
    let cluster = cluster(1, 2, 6);
    let mut consumer = builder(&cluster).await.build().await.unwrap();
    let mut partitions = consumer.partition_streams();
    let mut streams = Vec::new();
    while streams.len() < 2 {
        streams.push(timeout(TIMEOUT, partitions.next()).await.unwrap().unwrap().unwrap());
    }
    streams.sort_by_key(|stream| stream.partition().clone());
    let mut second = streams.pop().unwrap();
    let mut first = streams.pop().unwrap();
    for offset in 0..6 {
        let record = timeout(TIMEOUT, second.next()).await.unwrap().unwrap().unwrap();
        assert_eq!((record.partition.0, record.offset), (1, Offset(offset)));
        record.mark();
    }
    let other = builder(&cluster).await.build().await.unwrap();
    assert!(timeout(TIMEOUT, second.next()).await.unwrap().is_none());
    wait_until_owns(&cluster, &other, 1).await;
    assert_eq!(committed(&cluster, 1), Some(6));
    for offset in 0..6 {
        let record = timeout(TIMEOUT, first.next()).await.unwrap().unwrap().unwrap();
        assert_eq!((record.partition.0, record.offset), (0, Offset(offset)));
    }
    // The partition is assigned again, and gets a new stream.
    other.close().await.unwrap();
    let mut again = timeout(TIMEOUT, partitions.next()).await.unwrap().unwrap().unwrap();
    grow(&cluster.world, 1, 6..9);
    let record = timeout(TIMEOUT, again.next()).await.unwrap().unwrap().unwrap();
    assert_eq!(record.offset, Offset(6));
    consumer.close().await.unwrap();
    assert!(timeout(TIMEOUT, partitions.next()).await.unwrap().is_none());
    assert!(timeout(TIMEOUT, first.next()).await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pattern_subscribes_to_what_it_matches() {
    let cluster = cluster(1, 1, 3);
    let consumer = client(&cluster).await.consumer(GROUP).topic_pattern("ord.*");
    let mut consumer = consumer.start(StartPolicy::Earliest).build().await.unwrap();
    assert_eq!(take(&mut consumer, 3).await.len(), 3);
}

/// A listener that is slow in `assigned`.
struct Preparing(Arc<Busy>);

impl AssignmentListener for Preparing {
    async fn assigned(&self, _: &ConsumerHandle, _: &[TopicPartition]) -> Result<(), BoxError> {
        self.0.entered.notify_one();
        self.0.let_go.notified().await;
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn splitting_during_an_assignment_yields_one_stream_per_partition() {
    let cluster = cluster(1, 1, 6);
    let busy = Arc::new(Busy::default());
    let consumer = builder(&cluster).await.on_rebalance(Preparing(Arc::clone(&busy)));
    let mut consumer = consumer.build().await.unwrap();
    timeout(TIMEOUT, busy.entered.notified()).await.unwrap();
    let mut partitions = consumer.partition_streams();
    busy.let_go.notify_one();
    let mut only = timeout(TIMEOUT, partitions.next()).await.unwrap().unwrap().unwrap();
    for offset in 0..6 {
        let record = timeout(TIMEOUT, only.next()).await.unwrap().unwrap().unwrap();
        assert_eq!(record.offset, Offset(offset));
    }
    consumer.close().await.unwrap();
    assert!(timeout(TIMEOUT, partitions.next()).await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_closed_during_its_join_still_leaves() {
    let cluster = cluster(1, 1, 1);
    cluster.world.change(|state| state.group(GROUP).mute = true);
    let consumer = builder(&cluster).await.build().await.unwrap();
    group_is(&cluster, |group| group.members.len() == 1).await;
    timeout(TIMEOUT, consumer.close()).await.unwrap().unwrap();
    group_is(&cluster, |group| group.members.is_empty() && !group.gone.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leaving_does_not_overtake_a_slow_join() {
    let cluster = cluster(1, 1, 1);
    cluster.world.change(|state| state.group(GROUP).delay = Some(Duration::from_millis(100)));
    let consumer = builder(&cluster).await.build().await.unwrap();
    group_is(&cluster, |group| group.delay.is_none()).await;
    timeout(TIMEOUT, consumer.close()).await.unwrap().unwrap();
    group_is(&cluster, |group| group.heartbeats > 0).await;
    assert!(cluster.world.state().group(GROUP).members.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn seeking_to_the_end_does_not_commit_the_end_for_a_new_group() {
    let cluster = cluster(1, 1, 9);
    let busy = Arc::new(Busy::default());
    let consumer = builder(&cluster).await.on_rebalance(Preparing(Arc::clone(&busy)));
    let mut consumer = consumer.build().await.unwrap();
    timeout(TIMEOUT, busy.entered.notified()).await.unwrap();
    consumer.seek(&key(0), Position::Latest).await.unwrap();
    busy.let_go.notify_one();
    group_is(&cluster, |group| group.committed(TOPIC, 0).is_some()).await;
    assert_eq!(committed(&cluster, 0), Some(0));
    grow(&cluster.world, 0, 9..10);
    assert_eq!(next(&mut consumer).await.offset, Offset(9));
}
