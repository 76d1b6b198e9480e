//! Tests the runner: ordering by key, retries, dead letters and the circuit breaker.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tidelog_client::{
    Client, DEAD_LETTER_ATTEMPTS, DEAD_LETTER_ERROR, DEAD_LETTER_FIRST_FAILURE, DEAD_LETTER_OFFSET,
    DEAD_LETTER_PARTITION, DEAD_LETTER_TOPIC, DeadLetters, ErrorCode, HandlerError, Position,
    ReadRecord, Record, Retry, RunError, Runner, RunnerBuilder, StartPolicy, Until,
};
use tokio::sync::{Notify, oneshot};
use tokio::time::{sleep, timeout};

use crate::fake::{Cluster, TIMEOUT};

const TOPIC: &str = "orders";
const GROUP: &str = "billing";

async fn client(cluster: &Cluster) -> Client {
    cluster.client().connect().await.unwrap()
}

/// Writes the values "0", "1", "2" … with keys assigned round-robin.
async fn produce(client: &Client, records: usize, keys: usize) {
    let producer = client.producer().build().await.unwrap();
    let records = (0..records).map(|n| {
        let record = Record::to(TOPIC).key(format!("k{}", n % keys)).value(n.to_string());
        record.header("trace", format!("t{n}"))
    });
    for written in producer.send_all(records).await {
        written.unwrap();
    }
}

fn number(record: &ReadRecord) -> usize {
    std::str::from_utf8(record.value.as_ref().unwrap()).unwrap().parse().unwrap()
}

/// A handler that fails only on record 1.
async fn all_but_one(record: ReadRecord) -> Result<(), HandlerError> {
    match number(&record) {
        1 => Err(HandlerError::poison("bad")),
        _ => Ok(()),
    }
}

fn fast(builder: RunnerBuilder) -> RunnerBuilder {
    let builder = builder.start(StartPolicy::Earliest);
    builder
        .retry(Retry::new(Duration::from_millis(5), 3))
        .probe(Retry::new(Duration::from_millis(100), 0).max(Duration::from_millis(400)))
}

async fn done(runner: &Runner, records: u64) {
    let done = async {
        while runner.stats().handled + runner.stats().dead_lettered < records {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TIMEOUT, done).await.unwrap_or_else(|_| panic!("{:?}", runner.stats()));
}

/// Reads all records in the dead-letter topic.
async fn dead_letters(client: &Client, topic: &str) -> Vec<ReadRecord> {
    let reader = client.reader().topic(topic, Position::Earliest).until(Until::End);
    let mut reader = reader.build().await.unwrap();
    let mut letters = Vec::new();
    while let Some(letter) = timeout(TIMEOUT, reader.recv()).await.unwrap().unwrap() {
        letters.push(letter);
    }
    letters
}

fn headers(letter: &ReadRecord) -> BTreeMap<String, String> {
    let text =
        |value: &Option<bytes::Bytes>| String::from_utf8(value.as_ref().unwrap().to_vec()).unwrap();
    letter.headers.iter().map(|h| (h.name.as_str().to_owned(), text(&h.value))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_handled_in_order_and_concurrently() {
    const KEYS: usize = 7;
    let cluster = Cluster::start(2);
    cluster.world.create(TOPIC, 2);
    let client = client(&cluster).await;
    produce(&client, 700, KEYS).await;
    let seen = Arc::new(Mutex::new(HashMap::<usize, Vec<usize>>::new()));
    let (running, most) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let busy = Arc::new(Mutex::new(BTreeSet::new()));
    let handler = {
        let (seen, running, most) = (Arc::clone(&seen), Arc::clone(&running), Arc::clone(&most));
        move |record: ReadRecord| {
            let (seen, running, most) =
                (Arc::clone(&seen), Arc::clone(&running), Arc::clone(&most));
            let busy = Arc::clone(&busy);
            async move {
                let n = number(&record);
                assert!(busy.lock().unwrap().insert(n % KEYS), "two calls for one key");
                most.fetch_max(running.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                sleep(Duration::from_millis(1)).await;
                running.fetch_sub(1, Ordering::SeqCst);
                seen.lock().unwrap().entry(n % KEYS).or_default().push(n);
                busy.lock().unwrap().remove(&(n % KEYS));
                Ok(())
            }
        }
    };
    let runner = fast(client.run(GROUP, [TOPIC], handler)).concurrency_max(4);
    let runner = runner.build().await.unwrap();
    done(&runner, 700).await;
    let stats = runner.stop().await.unwrap();
    assert_eq!((stats.handled, stats.dead_lettered, stats.calls), (700, 0, 700));
    for (key, seen) in seen.lock().unwrap().iter() {
        assert_eq!(*seen, (*key..700).step_by(KEYS).collect::<Vec<_>>());
    }
    assert!((2..=4).contains(&most.load(Ordering::SeqCst)), "{most:?}");
    // All records are committed, and the member has left the group.
    let mut state = cluster.world.state();
    let ends = (0..2).map(|at| state.partition(TOPIC, at).unwrap().next_offset as i64);
    let ends = ends.collect::<Vec<_>>();
    let group = state.group(GROUP);
    assert!(group.members.is_empty());
    let committed = (0..2).map(|at| group.committed(TOPIC, at).unwrap()).collect::<Vec<_>>();
    assert_eq!(committed, ends);
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_records_are_dead_lettered_with_headers() {
    let cluster = Cluster::start(2);
    cluster.world.create(TOPIC, 1);
    let client = client(&cluster).await;
    produce(&client, 1_000, 20).await;
    let seen = Arc::new(Mutex::new(Vec::new()));
    let handler = {
        let seen = Arc::clone(&seen);
        move |record: ReadRecord| {
            let seen = Arc::clone(&seen);
            async move {
                let n = number(&record);
                match n {
                    500 => return Err(HandlerError::transient("not now")),
                    501 => panic!("never"),
                    _ if n % 100 == 7 => return Err(HandlerError::poison("bad record")),
                    _ => {}
                }
                seen.lock().unwrap().push(n);
                Ok(())
            }
        }
    };
    let runner = fast(client.run(GROUP, [TOPIC], handler)).build().await.unwrap();
    done(&runner, 1_000).await;
    let stats = runner.stop().await.unwrap();
    assert_eq!((stats.handled, stats.dead_lettered), (988, 12));
    for key in 0..20 {
        let seen = seen.lock().unwrap();
        assert!(seen.iter().filter(|n| **n % 20 == key).is_sorted(), "key {key} out of order");
    }
    let letters = dead_letters(&client, "orders.dlq").await;
    let numbers = letters.iter().map(number).collect::<BTreeSet<_>>();
    let poison = (0..10).map(|n| n * 100 + 7);
    assert_eq!(numbers, poison.chain([500, 501]).collect::<BTreeSet<_>>());
    assert_eq!(letters.len(), 12);
    for letter in &letters {
        let (n, headers) = (number(letter), headers(letter));
        assert_eq!(letter.key.as_ref().unwrap(), &format!("k{}", n % 20));
        let (attempts, error) = match n {
            500 => ("4", "not now"),
            501 => ("1", "the handler panicked: never"),
            _ => ("1", "bad record"),
        };
        let first: i64 = headers[DEAD_LETTER_FIRST_FAILURE].parse().unwrap();
        assert!(first > 1_600_000_000_000, "{first}");
        let story = [
            ("trace", format!("t{n}")),
            (DEAD_LETTER_TOPIC, TOPIC.to_owned()),
            (DEAD_LETTER_PARTITION, "0".to_owned()),
            (DEAD_LETTER_OFFSET, n.to_string()),
            (DEAD_LETTER_ERROR, error.to_owned()),
            (DEAD_LETTER_ATTEMPTS, attempts.to_owned()),
        ];
        for (name, value) in story {
            assert_eq!(headers[name], value, "{name} of {n}");
        }
        assert_eq!(headers.len(), 7);
    }
}

/// With the dead-letter headers, the record exceeds the producer's default size limit.
#[tokio::test(flavor = "multi_thread")]
async fn a_maximum_size_record_is_dead_lettered_whole() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    cluster.world.change(|state| {
        let topic = state.topics.get_mut(TOPIC).unwrap();
        topic.configs.insert("max.message.bytes".to_owned(), "1049600".to_owned());
    });
    let client = client(&cluster).await;
    let value = vec![7; (1 << 20) - 200];
    let producer = client.producer().build().await.unwrap();
    producer.send(Record::to(TOPIC).value(value.clone())).await.unwrap();
    let reject = |_| async { Err(HandlerError::poison("bad record")) };
    let runner = fast(client.run(GROUP, [TOPIC], reject)).build().await.unwrap();
    done(&runner, 1).await;
    runner.stop().await.unwrap();
    let letters = dead_letters(&client, "orders.dlq").await;
    assert_eq!(letters[0].value.as_ref().unwrap(), &value);
    let limit = &cluster.world.state().topics["orders.dlq"].configs["max.message.bytes"];
    assert_eq!(limit, "16777216", "a compressed record can be far larger than its source's limit");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_exceeds_its_dead_letter_topic_stops_the_runner_until_the_limit_is_raised() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    cluster.world.create("orders.dlq", 1);
    let set_limit = |bytes: &str| {
        cluster.world.change(|state| {
            let topic = state.topics.get_mut("orders.dlq").unwrap();
            topic.configs.insert("max.message.bytes".to_owned(), bytes.to_owned());
        })
    };
    set_limit("1000");
    let (first, value) = (client(&cluster).await, vec![7; 2_000]);
    let producer = first.producer().build().await.unwrap();
    producer.send(Record::to(TOPIC).value(value.clone())).await.unwrap();
    let reject = |_| async { Err(HandlerError::poison("bad record")) };
    let runner = fast(first.run(GROUP, [TOPIC], reject)).build().await.unwrap();
    let error = timeout(TIMEOUT, runner.wait()).await.unwrap().unwrap_err();
    assert!(matches!(error, RunError::DeadLetter { .. }), "{error}");

    set_limit("4000");
    let second = client(&cluster).await;
    let runner = fast(second.run(GROUP, [TOPIC], reject)).build().await.unwrap();
    done(&runner, 1).await;
    runner.stop().await.unwrap();
    let letters = dead_letters(&second, "orders.dlq").await;
    assert_eq!(
        Vec::from_iter(letters.into_iter().map(|letter| letter.value)),
        [Some(value.into())]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_causes_few_calls_and_no_dead_letters() {
    let cluster = Cluster::start(2);
    cluster.world.create(TOPIC, 2);
    let client = client(&cluster).await;
    produce(&client, 500, 50).await;
    let (down, failed) = (Arc::new(AtomicBool::new(true)), Arc::new(AtomicUsize::new(0)));
    let handler = {
        let (down, failed) = (Arc::clone(&down), Arc::clone(&failed));
        move |_: ReadRecord| {
            let (down, failed) = (Arc::clone(&down), Arc::clone(&failed));
            async move {
                if down.load(Ordering::SeqCst) {
                    failed.fetch_add(1, Ordering::SeqCst);
                    return Err(HandlerError::unavailable("connection refused"));
                }
                Ok(())
            }
        }
    };
    let runner = fast(client.run(GROUP, [TOPIC], handler)).build().await.unwrap();
    // This models a 30 s outage with the default backoff, at ten times the speed.
    sleep(Duration::from_secs(3)).await;
    assert!(runner.is_paused());
    down.store(false, Ordering::SeqCst);
    let back = Instant::now();
    done(&runner, 500).await;
    assert!(back.elapsed() < Duration::from_secs(3), "{:?}", back.elapsed());
    let failed = failed.load(Ordering::SeqCst);
    assert!((5..=20).contains(&failed), "{failed} calls while it was down");
    let stats = runner.stop().await.unwrap();
    assert_eq!((stats.handled, stats.dead_lettered), (500, 0));
    assert!(dead_letters(&client, "orders.dlq").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_bad_record_of_a_batch_is_dead_lettered() {
    let cluster = Cluster::start(2);
    cluster.world.create(TOPIC, 2);
    let client = client(&cluster).await;
    produce(&client, 200, 10).await;
    let seen = Arc::new(Mutex::new(Vec::<(u32, u64)>::new()));
    let handler = {
        let seen = Arc::clone(&seen);
        move |records: Vec<ReadRecord>| {
            let seen = Arc::clone(&seen);
            async move {
                assert!((1..=30).contains(&records.len()));
                assert!(records.iter().all(|record| record.partition == records[0].partition));
                if records.iter().any(|record| number(record) == 123) {
                    return Err(HandlerError::poison("one of them"));
                }
                let keys = records.iter().map(|record| (record.partition.0, record.offset.0));
                seen.lock().unwrap().extend(keys);
                Ok(())
            }
        }
    };
    let runner = fast(client.run_batches(GROUP, [TOPIC], handler)).batch_records_max(30);
    let runner = runner.build().await.unwrap();
    done(&runner, 200).await;
    let stats = runner.stop().await.unwrap();
    assert_eq!((stats.handled, stats.dead_lettered), (199, 1));
    for partition in 0..2 {
        let seen = seen.lock().unwrap();
        assert!(seen.iter().filter(|key| key.0 == partition).is_sorted());
    }
    let letters = dead_letters(&client, "orders.dlq").await;
    assert_eq!(letters.iter().map(number).collect::<Vec<_>>(), [123]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_waits_for_calls_in_progress_and_for_no_others() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let client = client(&cluster).await;
    produce(&client, 10, 10).await;
    let (called, go_on) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let handler = {
        let (called, go_on) = (Arc::clone(&called), Arc::clone(&go_on));
        move |record: ReadRecord| {
            let (called, go_on) = (Arc::clone(&called), Arc::clone(&go_on));
            async move {
                match number(&record) {
                    0 => {
                        called.notify_one();
                        go_on.notified().await;
                        Ok(())
                    }
                    // The backoff is longer than the test runs.
                    1 => Err(HandlerError::transient("later")),
                    _ => Ok(()),
                }
            }
        }
    };
    let runner = fast(client.run(GROUP, [TOPIC], handler));
    let runner = runner.retry(Retry::new(Duration::from_secs(1_000), 3));
    let (stop, stopped) = oneshot::channel::<()>();
    let runner = runner.until(async { drop(stopped.await) }).build().await.unwrap();
    timeout(TIMEOUT, called.notified()).await.unwrap();
    done(&runner, 8).await;
    stop.send(()).unwrap();
    let waiting = tokio::spawn(runner.wait());
    go_on.notify_one();
    let stats = timeout(TIMEOUT, waiting).await.unwrap().unwrap().unwrap();
    assert_eq!((stats.handled, stats.dead_lettered), (9, 0));
    let mut state = cluster.world.state();
    assert_eq!(state.group(GROUP).committed(TOPIC, 0), Some(1));
    assert!(state.group(GROUP).members.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_partition_is_released_after_its_calls_finish() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 2);
    let client = client(&cluster).await;
    produce(&client, 40, 40).await;
    let (called, go_on) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let handler = {
        let (called, go_on) = (Arc::clone(&called), Arc::clone(&go_on));
        move |record: ReadRecord| {
            let (called, go_on) = (Arc::clone(&called), Arc::clone(&go_on));
            async move {
                if (record.partition.0, record.offset.0) == (1, 0) {
                    called.notify_one();
                    go_on.notified().await;
                }
                Ok(())
            }
        }
    };
    let runner = fast(client.run(GROUP, [TOPIC], handler)).build().await.unwrap();
    timeout(TIMEOUT, called.notified()).await.unwrap();
    done(&runner, 39).await;
    let other = client.consumer(GROUP).topics([TOPIC]).start(StartPolicy::Error);
    let mut other = other.build().await.unwrap();
    let asked = cluster
        .world
        .wait(|state| state.groups[GROUP].position("revoking=true orders/1").is_some());
    timeout(TIMEOUT, asked).await.unwrap();
    assert!(cluster.world.state().group(GROUP).position("free 1").is_none());
    go_on.notify_one();
    // All records were handled and committed, so the other member has nothing to process.
    let freed =
        cluster.world.wait(|state| state.groups[GROUP].position("grant orders/1 to 1").is_some());
    timeout(TIMEOUT, freed).await.unwrap();
    {
        let mut state = cluster.world.state();
        let end = state.partition(TOPIC, 1).unwrap().next_offset as i64;
        assert_eq!(state.group(GROUP).committed(TOPIC, 1), Some(end));
    }
    let records = other.recv_batch(1, Duration::from_millis(50)).await.unwrap().unwrap();
    assert!(records.is_empty());
    runner.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_need_a_topic() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let client = client(&cluster).await;
    produce(&client, 3, 1).await;
    let runner = || fast(client.run(GROUP, [TOPIC], all_but_one));
    let error = client.run(GROUP, [TOPIC], all_but_one).build().await.unwrap_err();
    assert!(error.to_string().contains("auto.offset.reset"), "{error}");
    let missing = runner().dead_letters(DeadLetters::suffix(".dead").must_exist());
    let error = missing.build().await.unwrap_err();
    assert_eq!(error.to_string(), "topic orders.dead does not exist");
    let strict = runner().dead_letters(DeadLetters::nowhere()).build().await.unwrap();
    let error = timeout(TIMEOUT, strict.wait()).await.unwrap().unwrap_err();
    assert_eq!(error.to_string(), "cannot handle orders/0 at offset 1: bad");
    assert!(matches!(error, RunError::Dead { .. }));
    // The records before the failure are committed, and the failed record is not.
    assert_eq!(cluster.world.state().group(GROUP).committed(TOPIC, 0), Some(1));
    let made = DeadLetters::suffix(".dead").partitions(3);
    let runner = runner().dead_letters(made).build().await.unwrap();
    done(&runner, 2).await;
    runner.stop().await.unwrap();
    assert_eq!(cluster.world.state().topics["orders.dead"].partitions.len(), 3);
    assert_eq!(dead_letters(&client, "orders.dead").await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_dead_letter_topic_is_recreated() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let client = client(&cluster).await;
    produce(&client, 2, 1).await;
    let runner = fast(client.run(GROUP, [TOPIC], all_but_one)).build().await.unwrap();
    done(&runner, 2).await;
    cluster.world.change(|state| state.topics.remove("orders.dlq").unwrap());
    produce(&client, 2, 1).await;
    done(&runner, 4).await;
    assert_eq!(runner.stop().await.unwrap().dead_lettered, 2);
    assert_eq!(dead_letters(&client, "orders.dlq").await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn pattern_topics_get_a_dead_letter_topic_on_demand() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let client = client(&cluster).await;
    produce(&client, 3, 1).await;
    let runner = client.run(GROUP, [] as [&str; 0], all_but_one);
    let runner = fast(runner.consumer(|consumer| consumer.topic_pattern("orders.*")));
    let runner = runner.build().await.unwrap();
    // The pattern also matches the dead-letter topic, but the record is not dead-lettered again.
    done(&runner, 4).await;
    runner.stop().await.unwrap();
    assert_eq!(dead_letters(&client, "orders.dlq").await.len(), 1);
    assert_eq!(cluster.world.state().topics.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_may_start_before_its_topic_is_there() {
    let cluster = Cluster::start(1);
    let client = client(&cluster).await;
    let runner = fast(client.run(GROUP, [TOPIC], async |_| Ok(()))).build().await.unwrap();
    cluster.world.create(TOPIC, 1);
    produce(&client, 3, 1).await;
    done(&runner, 3).await;
    runner.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_join_stops_the_runner() {
    let cluster = Cluster::start(1);
    cluster.world.create(TOPIC, 1);
    let client = client(&cluster).await;
    cluster.world.change(|state| {
        state.group(GROUP).reject_join = Some(ErrorCode::GroupMaxSizeReached);
    });
    let runner = fast(client.run(GROUP, [TOPIC], |_: ReadRecord| async { Ok(()) }));
    let runner = runner.build().await.unwrap();
    let error = timeout(TIMEOUT, runner.wait()).await.unwrap().unwrap_err();
    assert!(matches!(error, RunError::Consume(_)), "{error}");
}
