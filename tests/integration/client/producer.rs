//! Tests that the producer writes each record once and in order, despite broker failures.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tidelog_client::{
    Clock, Compression, Environment, ErrorCode, Offset, PartitionId, ProduceFailure, Producer,
    Record, Timestamp, TopicName, TryEnqueueError,
};
use tidelog_proto::v1::Error;
use tokio::time::{sleep, timeout};

use crate::fake::{Cluster, Fault, TIMEOUT, World};

const TOPIC: &str = "orders";

fn record(n: usize) -> Record {
    Record::to(TOPIC).value(n.to_string()).partition(PartitionId(0))
}

fn values(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|n| n.to_string()).collect()
}

/// Builds a producer with small batches: one record each, unless records arrive faster than they
/// are sent.
async fn producer(cluster: &Cluster) -> Producer {
    let client = cluster.client().connect().await.unwrap();
    let producer = client.producer().linger(Duration::ZERO).batch_bytes(100);
    producer.build().await.unwrap()
}

/// Enqueues records, waits for all of them, and checks that their offsets are consecutive.
async fn write(producer: &Producer, range: std::ops::Range<usize>) {
    let mut deliveries = Vec::new();
    for n in range {
        deliveries.push(producer.enqueue(record(n)).await.unwrap());
    }
    let mut next = None;
    for delivery in deliveries {
        let written = timeout(TIMEOUT, delivery).await.unwrap().unwrap();
        assert!(next.is_none_or(|next| written.offset == next), "{written:?} after {next:?}");
        next = Some(written.offset.next());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_written_in_order_and_report_their_offsets() {
    let cluster = Cluster::start(3);
    cluster.world.create(TOPIC, 3);
    let producer = producer(&cluster).await;
    write(&producer, 0..2_000).await;
    assert_eq!(cluster.world.values(TOPIC, 0), values(0..2_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_choose_the_partition_and_headers_survive() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 4);
    let client = cluster.client().connect().await.unwrap();
    let producer = client.producer().compression(Compression::Lz4).build().await.unwrap();
    let keyed = || Record::to(TOPIC).key("k").value("v").header("h", "1").null_header("h");
    let outcomes = producer.send_all((0..50).map(|_| keyed())).await;
    let partitions = outcomes.into_iter().map(|outcome| outcome.unwrap().partition);
    let partition = PartitionId(tidelog_client::murmur2(b"k") % (1 << 31) % 4);
    assert!(partitions.into_iter().all(|at| at == partition));
    assert_eq!(cluster.world.values(TOPIC, partition.0 as usize).len(), 50);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_without_a_key_spread_over_partitions() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 4);
    let producer = producer(&cluster).await;
    let outcomes =
        producer.send_all((0..500).map(|n| Record::to(TOPIC).value(n.to_string()))).await;
    assert!(outcomes.iter().all(Result::is_ok));
    for partition in 0..4 {
        assert!(!cluster.world.values(TOPIC, partition).is_empty(), "{partition}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn order_holds_when_leaders_move_in_mid_stream() {
    for hint in [true, false] {
        let cluster = Cluster::start(3);
        cluster.world.create(TOPIC, 1);
        let moves = (0..12).flat_map(|n| {
            let moved = Fault::Move { to: n % 3 + 1, hint };
            vec![Fault::Pass; 7].into_iter().chain([moved])
        });
        cluster.world.plant(TOPIC, 0, moves);
        let producer = producer(&cluster).await;
        write(&producer, 0..1_000).await;
        assert_eq!(cluster.world.values(TOPIC, 0), values(0..1_000), "hint={hint}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_response_causes_no_duplicate() {
    let faults = [Fault::LoseResponse, Fault::LoseRequest, Fault::TimeOutAfterAppend];
    for fault in faults {
        let cluster = Cluster::start(2);
        cluster.world.create(TOPIC, 1);
        let script =
            (0..10).flat_map(|n| vec![Fault::Pass; n % 4].into_iter().chain([fault.clone()]));
        cluster.world.plant(TOPIC, 0, script);
        let producer = producer(&cluster).await;
        write(&producer, 0..500).await;
        assert_eq!(cluster.world.values(TOPIC, 0), values(0..500), "{fault:?}");
        assert_eq!(cluster.world.state().epochs_taken, 0, "{fault:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_honours_retry_after() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let full = Error::new(ErrorCode::ResourceExhausted, "budget is used up");
    let full = full.with_retry_after(Duration::from_millis(150));
    cluster.world.plant(TOPIC, 0, [Fault::Reject(full)]);
    let producer = producer(&cluster).await;
    let began = Instant::now();
    write(&producer, 0..20).await;
    assert!(began.elapsed() >= Duration::from_millis(150));
    assert_eq!(cluster.world.values(TOPIC, 0), values(0..20));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_producer_fails_over_from_a_killed_leader() {
    let mut cluster = Cluster::start(3);
    cluster.world.create(TOPIC, 1);
    let producer = producer(&cluster).await;
    write(&producer, 0..10).await;
    cluster.world.change(|state| state.elect_after = Some((10, TOPIC.to_owned(), 0, 2)));
    cluster.kill(1);
    let began = Instant::now();
    write(&producer, 10..300).await;
    assert_eq!(cluster.world.values(TOPIC, 0), values(0..300));
    assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_producer_fails_over_from_a_frozen_leader_within_two_seconds() {
    let cluster = Cluster::start(3);
    cluster.world.create(TOPIC, 1);
    let producer = producer(&cluster).await;
    write(&producer, 0..10).await;
    cluster.world.freeze(1);
    let delivery = producer.enqueue(record(10)).await.unwrap();
    cluster.world.move_leader(TOPIC, 0, 3);
    let began = Instant::now();
    timeout(TIMEOUT, delivery).await.unwrap().unwrap();
    assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
    assert_eq!(cluster.world.values(TOPIC, 0), values(0..11));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_but_live_leader_is_not_abandoned() {
    let cluster = Cluster::start(2);
    cluster.world.create(TOPIC, 1);
    let producer = producer(&cluster).await;
    cluster.world.hold(true);
    let delivery = producer.enqueue(record(0)).await.unwrap();
    let delivery = tokio::spawn(delivery);
    // Wait until the producer has probed whether the broker is alive.
    let described = cluster.world.state().described;
    let asked = cluster.world.wait(|state| state.described > described + 1);
    timeout(TIMEOUT, asked).await.unwrap();
    assert!(!delivery.is_finished());
    cluster.world.hold(false);
    timeout(TIMEOUT, delivery).await.unwrap().unwrap().unwrap();
    assert_eq!(cluster.world.values(TOPIC, 0), values(0..1));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_partitions_of_a_slow_broker_share_their_liveness_probes() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 200);
    let producer = producer(&cluster).await;
    write(&producer, 0..1).await;
    cluster.world.hold(true);
    let (described, began) = (cluster.world.state().described, Instant::now());
    for partition in 0..200 {
        drop(producer.enqueue(record(1).partition(PartitionId(partition))).await.unwrap());
    }
    timeout(TIMEOUT, cluster.world.wait(|state| state.described > described + 2)).await.unwrap();
    cluster.world.hold(false);
    producer.flush().await.unwrap();
    let probes = u128::from(cluster.world.state().described - described);
    assert!(probes <= 1 + began.elapsed().as_millis() / 400, "{probes} in {:?}", began.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_with_a_backlog_fills_its_next_batch_instead_of_sending_small_ones() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let client = cluster.client().connect().await.unwrap();
    let producer = client.producer().linger(Duration::ZERO).record_bytes_max(10_000);
    let producer = producer.buffer_bytes(10_000).build().await.unwrap();
    cluster.world.hold(true);
    drop(producer.enqueue(record(0).value("x".repeat(2_000))).await.unwrap());
    let arrived = cluster.world.wait(|state| !state.topics[TOPIC].partitions[0].log.is_empty());
    timeout(TIMEOUT, arrived).await.unwrap();
    let mut last = None;
    for n in 1..10 {
        last = Some(producer.enqueue(record(n)).await.unwrap());
        sleep(Duration::from_millis(5)).await;
    }
    cluster.world.hold(false);
    assert_eq!(timeout(TIMEOUT, last.unwrap()).await.unwrap().unwrap().offset, Offset(9));
    assert_eq!(cluster.world.state().topics[TOPIC].partitions[0].log.len(), 2);
}

/// Builds a producer, and fills half of its buffer with a record for `partition`.
async fn saturated_producer(cluster: &Cluster, partition: u32) -> Producer {
    let client = cluster.client().connect().await.unwrap();
    let producer = client.producer().linger(Duration::ZERO).record_bytes_max(800_000);
    let producer = producer.buffer_bytes(800_000).build().await.unwrap();
    producer.warm_up(&TopicName::new(TOPIC).unwrap()).await.unwrap();
    let large = record(0).value("x".repeat(410_000)).partition(PartitionId(partition));
    cluster.world.change(|state| state.frozen.insert(1));
    drop(producer.enqueue(large).await.unwrap());
    producer
}

#[tokio::test(flavor = "multi_thread")]
async fn the_batches_of_a_saturated_producer_grow_while_they_wait_for_a_turn() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 300);
    let (producer, began) = (saturated_producer(&cluster, 0).await, Instant::now());
    for n in 0..2 {
        for partition in 1..300 {
            drop(producer.enqueue(record(n).partition(PartitionId(partition))).await.unwrap());
        }
        sleep(Duration::from_millis(100)).await;
    }
    // A turn without an ack ends after a second.
    let was_stalled = began.elapsed() >= Duration::from_secs(1);
    cluster.world.change(|state| state.frozen.clear());
    timeout(TIMEOUT, producer.flush()).await.unwrap().unwrap();
    assert!((1..300).all(|partition| cluster.world.values(TOPIC, partition) == values(0..2)));
    let state = cluster.world.state();
    let merged = state.topics[TOPIC].partitions.iter().filter(|it| it.log.len() == 1).count();
    assert!(merged > 100 || was_stalled, "{merged}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_partitions_of_a_frozen_broker_do_not_keep_their_turns() {
    let cluster = Cluster::start(2);
    cluster.world.create(TOPIC, 600);
    let producer = saturated_producer(&cluster, 0).await;
    // The frozen broker leads the even partitions, which outnumber the turns.
    for partition in (2..600).step_by(2) {
        drop(producer.enqueue(record(0).partition(PartitionId(partition))).await.unwrap());
    }
    sleep(Duration::from_millis(100)).await;
    let healthy = producer.enqueue(record(0).partition(PartitionId(1))).await.unwrap();
    assert_eq!(timeout(TIMEOUT, healthy).await.unwrap().unwrap().offset, Offset(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_buffer_gives_records_back_or_makes_them_wait() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let client = cluster.client().connect().await.unwrap();
    let producer = client.producer().linger(Duration::ZERO).record_bytes_max(1_000);
    let producer = producer.buffer_bytes(1_000).build().await.unwrap();
    let topic = TopicName::new(TOPIC).unwrap();
    assert!(matches!(producer.try_enqueue(record(0)), Err(TryEnqueueError::NotReady(_))));
    producer.warm_up(&topic).await.unwrap();
    cluster.world.hold(true);
    let mut taken = 0;
    let full = loop {
        match producer.try_enqueue(record(taken)) {
            Ok(_) => taken += 1,
            Err(full) => break full,
        }
    };
    assert!((20..40).contains(&taken), "{taken}");
    let TryEnqueueError::Full(back) = full else { panic!("{full}") };
    let waiting = tokio::spawn({
        let producer = producer.clone();
        async move { producer.send(*back).await }
    });
    tokio::task::yield_now().await;
    assert!(!waiting.is_finished());
    cluster.world.hold(false);
    let written = timeout(TIMEOUT, waiting).await.unwrap().unwrap().unwrap();
    assert_eq!(written.offset, Offset(taken as u64));
    assert_eq!(cluster.world.values(TOPIC, 0), values(0..taken + 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn infinite_timeouts_do_not_overflow() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let client = cluster.client().request_timeout(Duration::MAX).connect().await.unwrap();
    let producer = client.producer().delivery_timeout(Duration::MAX).request_timeout(Duration::MAX);
    let producer = producer.buffer_timeout(Duration::MAX).build().await.unwrap();
    timeout(TIMEOUT, producer.send(record(0))).await.unwrap().unwrap();
}

/// A message above the broker's size limit would break the stream, which other partitions share.
#[tokio::test(flavor = "multi_thread")]
async fn a_record_above_the_protocol_limit_fails_alone() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let client = cluster.client().connect().await.unwrap();
    let producer = client.producer().record_bytes_max(64 << 20).buffer_bytes(64 << 20);
    let producer = producer.compression(Compression::None).build().await.unwrap();
    let large = producer.enqueue(record(0).value(vec![7; 17 << 20])).await.unwrap();
    let small = producer.enqueue(record(1)).await.unwrap();
    let error = timeout(TIMEOUT, large).await.unwrap().unwrap_err();
    assert!(matches!(error.failure(), ProduceFailure::TooLarge { .. }), "{error}");
    assert!(!error.maybe_written());
    timeout(TIMEOUT, small).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_buffer_eventually_times_out() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let client = cluster.client().connect().await.unwrap();
    let producer = client.producer().record_bytes_max(100).buffer_bytes(100);
    let producer = producer.buffer_timeout(Duration::from_millis(50)).build().await.unwrap();
    cluster.world.hold(true);
    let delivery = producer.enqueue(record(0).value(vec![0; 50])).await.unwrap();
    let error = producer.enqueue(record(1).value(vec![0; 50])).await.unwrap_err();
    assert!(matches!(error.failure(), ProduceFailure::BufferFull { .. }), "{error}");
    assert!(!error.maybe_written() && error.is_retriable());
    let error = producer.enqueue(record(1).value(vec![0; 90])).await.unwrap_err();
    assert!(matches!(error.failure(), ProduceFailure::TooLarge { .. }), "{error}");
    cluster.world.hold(false);
    timeout(TIMEOUT, delivery).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delivery_timeout_reports_maybe_written() {
    // The second record times out a moment after the first. On a busy machine that moment is long
    // enough to send it, and then it may be written too.
    for _ in 0..20 {
        if times_out_with_the_second_record_unsent().await {
            return;
        }
    }
    panic!("the second record was always reported as maybe written");
}

async fn times_out_with_the_second_record_unsent() -> bool {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let client = cluster.client().connect().await.unwrap();
    let producer = client.producer().linger(Duration::ZERO).in_flight_max(1);
    let producer = producer.delivery_timeout(Duration::from_millis(400)).build().await.unwrap();
    write(&producer, 0..1).await;
    cluster.world.hold(true);
    let sent = producer.enqueue(record(1)).await.unwrap();
    cluster.world.wait(|state| state.topics[TOPIC].partitions[0].next_offset == 2).await;
    let unsent = producer.enqueue(record(2)).await.unwrap();
    let sent = timeout(TIMEOUT, sent).await.unwrap().unwrap_err();
    let unsent = timeout(TIMEOUT, unsent).await.unwrap().unwrap_err();
    assert!(matches!(sent.failure(), ProduceFailure::TimedOut { .. }), "{sent}");
    assert!(sent.maybe_written() && sent.is_retriable() && !sent.is_fatal());
    assert!(matches!(unsent.failure(), ProduceFailure::TimedOut { .. }), "{unsent}");
    if unsent.maybe_written() {
        return false;
    }
    cluster.world.hold(false);
    write(&producer, 3..5).await;
    assert_eq!(cluster.world.values(TOPIC, 0), ["0", "1", "3", "4"]);
    true
}

/// If the epoch bump only started with the next record, it could make that record time out too, and
/// so on.
#[tokio::test(flavor = "multi_thread")]
async fn a_timeout_bumps_the_epoch_before_the_next_record() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let client = cluster.client().connect().await.unwrap();
    let producer = client.producer().delivery_timeout(Duration::from_millis(300));
    let producer = producer.build().await.unwrap();
    write(&producer, 0..1).await;
    cluster.world.hold(true);
    producer.send(record(1)).await.unwrap_err();
    let fetched = cluster.world.wait(|state| state.epochs_taken == 1);
    timeout(TIMEOUT, fetched).await.expect("the epoch is bumped immediately");
    cluster.world.hold(false);
    write(&producer, 2..3).await;
    assert_eq!(cluster.world.state().epochs_taken, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_without_a_leader_times_out_as_not_written() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    cluster.world.change(|state| state.partition(TOPIC, 0).unwrap().leader = 0);
    let client = cluster.client().connect().await.unwrap();
    let producer = client.producer().delivery_timeout(Duration::from_millis(300));
    let error = producer.build().await.unwrap().send(record(0)).await.unwrap_err();
    assert!(matches!(error.failure(), ProduceFailure::TimedOut { .. }), "{error}");
    assert!(!error.maybe_written());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_producer_recovers_after_repeated_timeouts() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let client = cluster.client().connect().await.unwrap();
    let producer = client.producer().linger(Duration::ZERO).batch_bytes(1024);
    let producer = producer.delivery_timeout(Duration::from_millis(500)).build().await.unwrap();
    write(&producer, 0..1).await;
    let lead =
        |broker| cluster.world.change(|state| state.partition(TOPIC, 0).unwrap().leader = broker);
    lead(0);
    let began = Instant::now();
    let mut outcomes = FuturesUnordered::new();
    loop {
        if began.elapsed() > Duration::from_millis(1500) {
            lead(1);
        }
        assert!(began.elapsed() < TIMEOUT, "the producer never recovered");
        // Each record is its own batch, and fails independently.
        let full = record(1).value(vec![b'x'; 900]);
        outcomes.push(producer.enqueue(full).await.unwrap());
        sleep(Duration::from_millis(20)).await;
        while let Some(Some(outcome)) = outcomes.next().now_or_never() {
            if outcome.is_ok() {
                return;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_batch_fails_alone() {
    // The batch after an invalid record takes over its sequence number.
    reject_one_batch(ErrorCode::InvalidRecord, 0).await;
    reject_one_batch(ErrorCode::MessageTooLarge, 1).await;
}

async fn reject_one_batch(code: ErrorCode, new_epochs: u32) {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let client = cluster.client().connect().await.unwrap();
    // Each batch has one record, and all are in flight before the first is rejected.
    let producer = client.producer().linger(Duration::from_millis(50)).batch_bytes(1);
    let producer = producer.build().await.unwrap();
    write(&producer, 0..1).await;
    let rejected = Error::new(code, "not this one");
    cluster.world.plant(TOPIC, 0, [Fault::Pass, Fault::Reject(rejected)]);
    let outcomes = producer.send_all((1..10).map(record)).await;
    let error = outcomes[1].as_ref().unwrap_err();
    assert_eq!(error.code(), Some(code));
    assert!(!error.maybe_written() && !error.is_retriable());
    assert_eq!(outcomes.iter().filter(|outcome| outcome.is_err()).count(), 1, "{outcomes:?}");
    let expected = ["0", "1", "3", "4", "5", "6", "7", "8", "9"];
    assert_eq!(cluster.world.values(TOPIC, 0), expected);
    assert_eq!(cluster.world.state().epochs_taken, new_epochs);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forgotten_producer_bumps_its_epoch() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let producer = producer(&cluster).await;
    write(&producer, 0..10).await;
    cluster.world.change(|state| state.partition(TOPIC, 0).unwrap().producers.clear());
    write(&producer, 10..20).await;
    assert_eq!(cluster.world.values(TOPIC, 0), values(0..20));
    assert_eq!(cluster.world.state().epochs_taken, 1);
}

/// A clock that jumps ahead by a day after the first append.
struct JumpingClock(Arc<World>);

impl fmt::Debug for JumpingClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Asleep")
    }
}

impl Clock for JumpingClock {
    fn now(&self) -> Timestamp {
        let slept = self.0.state().topics[TOPIC].partitions[0].next_offset > 0;
        Timestamp(if slept { 24 * 60 * 60 * 1_000 } else { 1 })
    }
}

/// If the partition has forgotten the producer, it would append a retry of the first batch as a
/// duplicate.
#[tokio::test(flavor = "multi_thread")]
async fn a_first_batch_is_not_resent_after_a_suspend() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    cluster.world.plant(TOPIC, 0, [Fault::Forget]);
    let clock = Arc::new(JumpingClock(Arc::clone(&cluster.world)));
    let client = cluster.client().environment(Environment { clock, ..Environment::default() });
    let producer = client.connect().await.unwrap().producer().build().await.unwrap();
    let error = timeout(TIMEOUT, producer.send(record(0))).await.unwrap().unwrap_err();
    assert!(error.maybe_written(), "{error}");
    write(&producer, 1..3).await;
    assert_eq!(cluster.world.values(TOPIC, 0), values(0..3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forgotten_producer_fails_batches_with_an_unknown_outcome() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let producer = producer(&cluster).await;
    write(&producer, 0..1).await;
    cluster.world.hold(true);
    let delivery = producer.enqueue(record(1)).await.unwrap();
    cluster.world.wait(|state| state.topics[TOPIC].partitions[0].next_offset == 2).await;
    let unknown = Error::new(ErrorCode::UnknownProducerId, "who is that");
    cluster.world.change(|state| {
        let partition = state.partition(TOPIC, 0).unwrap();
        partition.faults.extend([Fault::Reject(unknown)]);
        partition.leader = 1;
        state.frozen.insert(1);
    });
    // The response is lost permanently: the restarted broker has no record of the stream.
    cluster.world.change(|state| {
        state.partition(TOPIC, 0).unwrap().epoch += 1;
        state.holding = false;
        state.frozen.clear();
    });
    // In either case, the record was written exactly once.
    let outcome = timeout(TIMEOUT, delivery).await.unwrap();
    assert!(outcome.map_or_else(|error| error.maybe_written(), |_| true));
    write(&producer, 2..4).await;
    assert_eq!(cluster.world.values(TOPIC, 0), values(0..4));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_topic_or_partition_fails_immediately() {
    let cluster = Cluster::start(3);
    cluster.world.create(TOPIC, 1);
    let producer = producer(&cluster).await;
    let began = Instant::now();
    let error = producer.send(Record::to("nothing")).await.unwrap_err();
    assert_eq!(error.to_string(), "topic nothing does not exist");
    assert_eq!(error.code(), Some(ErrorCode::UnknownTopicOrPartition));
    assert!(began.elapsed() < Duration::from_secs(2));
    let error = producer.send(record(0).partition(PartitionId(7))).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "partition 7 of topic orders does not exist (partition count: 1)"
    );
    let error = producer.send(Record::to("no/topic")).await.unwrap_err();
    assert!(error.to_string().contains("only a-z"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_topic_is_a_different_topic() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let producer = producer(&cluster).await;
    write(&producer, 0..3).await;
    cluster.world.create(TOPIC, 2);
    let error = producer.send(record(3)).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::UnknownTopicOrPartition), "{error}");
    assert_eq!(error.to_string(), "topic orders was deleted and re-created while it was in use");
    write(&producer, 4..6).await;
    assert_eq!(cluster.world.values(TOPIC, 0), values(4..6));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flush_waits_for_all_records_of_a_topic_that_is_gone() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 2);
    let client = cluster.client().connect().await.unwrap();
    let producer = client.producer().linger(Duration::from_secs(60)).build().await.unwrap();
    let to = |partition| record(0).partition(PartitionId(partition));
    let first = producer.enqueue(to(0)).await.unwrap();
    let second = producer.enqueue(to(1)).await.unwrap();
    cluster.world.change(|state| state.topics.remove(TOPIC));
    let error = timeout(TIMEOUT, producer.flush()).await.unwrap().unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::UnknownTopicOrPartition), "{error}");
    assert!(first.outcome().is_some() && second.outcome().is_some());
    // Every delivery for the deleted topic must resolve.
    cluster.world.create(TOPIC, 2);
    let again = producer.enqueue(to(1)).await.unwrap();
    timeout(TIMEOUT, producer.flush()).await.unwrap().unwrap();
    assert!(again.outcome().unwrap().is_ok());
}

/// Restarted sender tasks begin at sequence 0. Under the old producer id, the broker would discard
/// their batches as duplicates.
#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_seemed_gone_is_written_under_a_new_identity() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let producer = producer(&cluster).await;
    write(&producer, 0..1).await;
    let topic = cluster.world.change(|state| state.topics.remove(TOPIC).unwrap());
    let error = timeout(TIMEOUT, producer.send(record(1))).await.unwrap().unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::UnknownTopicOrPartition), "{error}");
    assert!(!error.maybe_written());
    cluster.world.change(|state| state.topics.insert(TOPIC.to_owned(), topic));
    write(&producer, 2..5).await;
    assert_eq!(cluster.world.values(TOPIC, 0), ["0", "2", "3", "4"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_keep_below_the_topics_limit() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    cluster.world.change(|state| {
        let topic = state.topics.get_mut(TOPIC).unwrap();
        topic.configs.insert("max.message.bytes".to_owned(), "300".to_owned());
    });
    let client = cluster.client().connect().await.unwrap();
    let producer = client.producer().build().await.unwrap();
    write(&producer, 0..200).await;
    let mut state = cluster.world.state();
    let log = &state.partition(TOPIC, 0).unwrap().log;
    assert!(log.len() > 5 && log.iter().all(|(_, batch)| batch.len() <= 300));
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_are_split_when_the_topic_limit_is_lowered() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let client = cluster.client().connect().await.unwrap();
    let producer = client.producer().linger(Duration::from_millis(50)).build().await.unwrap();
    write(&producer, 0..1).await;
    cluster.world.change(|state| {
        let topic = state.topics.get_mut(TOPIC).unwrap();
        topic.configs.insert("max.message.bytes".to_owned(), "300".to_owned());
    });
    // These records are sent as one batch.
    write(&producer, 1..200).await;
    assert_eq!(cluster.world.values(TOPIC, 0), values(0..200));
    assert_eq!(cluster.world.state().epochs_taken, 0, "no epoch bump is needed");

    let large = Record::to(TOPIC).value("x".repeat(300)).partition(PartitionId(0));
    let records = (200..230).map(record).chain([large]).chain((230..250).map(record));
    // A flush reports only the batches that are unfinished when it starts.
    cluster.world.hold(true);
    let mut deliveries = Vec::new();
    for record in records {
        deliveries.push(producer.enqueue(record).await.unwrap());
    }
    let (flushed, ()) = join(producer.flush(), async { cluster.world.hold(false) }).await;
    assert_eq!(flushed.unwrap_err().code(), Some(ErrorCode::MessageTooLarge));
    let rejected = deliveries.iter().filter(|it| it.outcome().unwrap().is_err()).count();
    assert_eq!(rejected, 1, "only the large record fails");
    assert_eq!(cluster.world.values(TOPIC, 0), values(0..250));
}

#[tokio::test(flavor = "multi_thread")]
async fn close_flushes_and_rejects_new_records() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let client = cluster.client().connect().await.unwrap();
    // Without the flush, the batch would linger for a minute.
    let producer = client.producer().linger(Duration::from_secs(60)).build().await.unwrap();
    let delivery = producer.enqueue(record(0)).await.unwrap();
    timeout(TIMEOUT, producer.flush()).await.unwrap().unwrap();
    assert!(delivery.outcome().is_some());
    let other = producer.clone();
    let delivery = producer.enqueue(record(1)).await.unwrap();
    timeout(TIMEOUT, producer.close(TIMEOUT)).await.unwrap().unwrap();
    delivery.await.unwrap();
    let error = other.send(record(2)).await.unwrap_err();
    assert!(matches!(error.failure(), ProduceFailure::Closed) && error.is_fatal());
    // A topic lookup may be in progress at the same time.
    let error = other.warm_up(&TopicName::new(TOPIC).unwrap()).await.unwrap_err();
    assert!(matches!(error.failure(), ProduceFailure::Closed), "{error}");
    assert_eq!(cluster.world.values(TOPIC, 0), values(0..2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_close_timeout_reports_maybe_written() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let client = cluster.client().connect().await.unwrap();
    let producer = client.producer().linger(Duration::ZERO).in_flight_max(1);
    let producer = producer.build().await.unwrap();
    cluster.world.hold(true);
    let sent = producer.enqueue(record(0)).await.unwrap();
    cluster.world.wait(|state| state.topics[TOPIC].partitions[0].next_offset == 1).await;
    let unsent = producer.enqueue(record(1)).await.unwrap();
    let error = producer.close(Duration::from_millis(50)).await.unwrap_err();
    assert!(matches!(error.failure(), ProduceFailure::Closed), "{error}");
    let sent = timeout(TIMEOUT, sent).await.unwrap().unwrap_err();
    let unsent = timeout(TIMEOUT, unsent).await.unwrap().unwrap_err();
    assert!(sent.maybe_written() && !unsent.maybe_written());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_producer_leaves_no_delivery_waiting() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let producer = producer(&cluster).await;
    cluster.world.hold(true);
    let delivery = producer.enqueue(record(0)).await.unwrap();
    drop(producer);
    let error = timeout(TIMEOUT, delivery).await.unwrap().unwrap_err();
    assert!(matches!(error.failure(), ProduceFailure::Closed), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_accept_kafka_names() {
    let cluster = Cluster::start(1);
    let client = cluster.client().connect().await.unwrap();
    let built = client.producer().set("linger.ms", "7").set("compression.type", "zstd").build();
    assert!(built.await.is_ok());
    let rejected = [
        ("linger.ms", "soon", "linger.ms=\"soon\": must be a non-negative integer"),
        ("acks", "1", "acks=\"1\": must be all: writes always wait for a quorum"),
        ("batch.size", "0", "batch.size=\"0\": must be between 1 and 1048576"),
        ("no.such", "1", "no.such=\"1\": is not a producer setting"),
    ];
    for (key, value, message) in rejected {
        let error = client.producer().set(key, value).build().await.unwrap_err();
        assert_eq!(error.to_string(), message);
    }
}
