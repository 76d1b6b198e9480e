//! Draining and removing brokers under load.

use std::time::Duration;

use serde_json::Value;
use tidelog_client::Client;

use crate::command::{Ended, run};
use crate::latencies::Latencies;
use crate::stage::{PARTITIONS, Stage, WAIT_MAX, acks_go_on, until};
use crate::witness::Witness;

/// The number of consumer group coordinators, each of which has its own replicas.
const COORDINATORS: u64 = 16;

/// The number of acks per partition in the baseline, before any change.
const CALM_ACKS: u64 = 1_000;

fn cluster(stage: &Stage, args: &[&str]) -> Ended {
    let list = stage.cluster.bootstrap().join(",");
    run(&[&["cluster", args[0], "-b", &list], &args[1..]].concat())
}

/// Status and number of replicas of a broker; `None` when the cluster does not list it.
fn broker(stage: &Stage, id: u32) -> Option<(String, u64)> {
    let told = cluster(stage, &["brokers", "-o", "json"]).items();
    let found = told.into_iter().find(|one| one["broker"] == id)?;
    let draining = found["draining"] == true;
    let status = if draining { "draining" } else { "stays" };
    Some((status.to_owned(), found["replicas"].as_u64().unwrap()))
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_three_brokers_are_replaced_under_load() {
    let mut stage = Stage::ready().await;
    let (load, acks) = stage.load_at((40, Duration::from_millis(1))).await;
    let witness = Witness::start(&stage.cluster.bootstrap()).await;
    acks_go_on(&load, 20).await;
    let calm_us = load.stats().now_us();
    acks_go_on(&load, CALM_ACKS).await;
    let change_us = load.stats().now_us();
    (0..PARTITIONS).for_each(|partition| load.stats().watch(partition));
    for expected in [4, 5] {
        assert_eq!(stage.cluster.join().unwrap(), expected);
        stage.start_all().await;
    }

    // A cancelled drain leaves the remaining replicas in place, and a new drain continues.
    cluster(&stage, &["drain", "1", "--detach"]).succeeded();
    let kept = cluster(&stage, &["drain", "1", "--cancel", "-o", "json"]).item();
    assert_eq!((&kept["draining"], &kept["drained"]), (&false.into(), &false.into()), "{kept}");
    cluster(&stage, &["remove", "1", "-y"]).refused(1, &["drain it first"]);
    cluster(&stage, &["remove", "99"]).refused(1, &["broker 99 is not in the cluster"]);
    for id in ["1", "2"] {
        let told = cluster(&stage, &["drain", id, "--wait", "60s", "-o", "json"]).item();
        assert_eq!((&told["drained"], &told["replicas"]), (&true.into(), &0.into()), "{told}");
    }
    acks_go_on(&load, 20).await;

    // A draining broker gets no new replicas, and too few brokers remain to drain another.
    let list = stage.cluster.bootstrap().join(",");
    run(&["topic", "create", "late", "-p", "6", "-r", "3", "-b", &list]).succeeded();
    until("it has none of it", async || broker(&stage, 1) == Some(("draining".to_owned(), 0)))
        .await;
    cluster(&stage, &["drain", "3"]).refused(1, &["INVALID_REPLICA_ASSIGNMENT", "3 replicas"]);

    for id in [1, 2] {
        cluster(&stage, &["remove", &id.to_string()])
            .refused(2, &["permanently removes", "pass -y"]);
        cluster(&stage, &["remove", &id.to_string(), "-y"]).succeeded();
        until("it is listed no more", async || broker(&stage, id).is_none()).await;
        stage.cluster.broker_mut(id).exited(WAIT_MAX).await.unwrap();
        let said = stage.cluster.broker(id).log_tail();
        assert!(said.contains("was removed from the cluster"), "{said}");
    }
    acks_go_on(&load, 20).await;

    // The cluster no longer needs the removed brokers: it survives a rolling and a full restart.
    for id in [3, 4, 5] {
        cluster(&stage, &["can-stop", &id.to_string(), "--wait", "60s"]).succeeded();
        let broker = stage.cluster.broker_mut(id);
        broker.stop(WAIT_MAX).await.unwrap();
        broker.start().unwrap();
        broker.ready(WAIT_MAX).await.unwrap();
    }
    acks_go_on(&load, 20).await;
    let pauses = (0..PARTITIONS).map(|partition| load.stats().longest_pause(partition));
    println!("figure longest pause of a partition: {:?}", pauses.max().unwrap_or_default());

    // A removed broker cannot rejoin with its old disk.
    let gone = stage.cluster.broker_mut(1);
    gone.start().unwrap();
    gone.exited(WAIT_MAX).await.unwrap();
    let said = stage.cluster.broker(1).log_tail();
    assert!(said.contains("was removed from the cluster"), "{said}");
    stage.audit_with(load, &acks, witness).await;
    let (calm, change) = Latencies::before_and_after(&acks, calm_us, change_us);
    println!("figure sends while nothing changes: {calm}");
    println!("figure sends while brokers come and go: {change}");
    println!("figure p99 of the second over that of the first: {:.1}", change.p99_over(&calm));
}

#[tokio::test(flavor = "multi_thread")]
async fn new_brokers_get_their_share() {
    let mut stage = Stage::ready().await;
    let list = stage.cluster.bootstrap().join(",");
    run(&["topic", "create", "more", "-p", "12", "-r", "3", "-b", &list]).succeeded();
    let (load, acks) = stage.load_at((40, Duration::from_millis(1))).await;
    acks_go_on(&load, 20).await;
    let plan = |stage: &Stage| cluster(stage, &["rebalance", "--dry-run", "-o", "json"]).item();
    // The plan skips a partition until its first leader has been reported.
    until("all partitions can be planned", async || {
        let counts = plan(&stage)["brokers"].as_array().unwrap().clone();
        let counts = counts.iter().map(|one| one["replicas"].as_u64().unwrap());
        counts.sum::<u64>() == 3 * (12 + u64::from(PARTITIONS))
    })
    .await;
    assert_eq!(plan(&stage)["moves"], Value::Array(Vec::new()));
    stage.cluster.join().unwrap();
    stage.start_all().await;

    let planned = plan(&stage);
    assert!(!planned["moves"].as_array().unwrap().is_empty(), "{planned}");
    assert_eq!(broker(&stage, 4).unwrap().1, 0, "a dry run moves nothing");
    let told = cluster(&stage, &["rebalance"]).succeeded();
    assert!(told.stdout.contains("partition list --moving"), "{told:?}");
    until("the new broker has its share, and nothing moves", async || {
        let settled = plan(&stage);
        let moving = run(&["partition", "list", "--moving", "-o", "json", "-b", &list]).succeeded();
        let moving: Value = serde_json::from_str(&moving.stdout).unwrap();
        settled["moves"].as_array().unwrap().is_empty()
            && moving["items"].as_array().unwrap().is_empty()
    })
    .await;
    let held: Vec<u64> = (1..=4).map(|id| broker(&stage, id).unwrap().1).collect();
    assert!(held.iter().max().unwrap() - held.iter().min().unwrap() <= 1, "{held:?}");
    acks_go_on(&load, 20).await;
    stage.audit(load, &acks).await;
}

/// The coordinators' replication factor is the number of brokers when the first group was created,
/// up to three. Operators cannot move their replicas directly.
#[tokio::test(flavor = "multi_thread")]
async fn a_small_cluster_with_groups_shrinks_and_grows() {
    let mut stage = Stage::with(1, |_| ()).await;
    stage.start_all().await;
    assert_eq!(stage.join().await, 2);
    let list = stage.cluster.bootstrap().join(",");
    run(&["topic", "create", "few", "-p", "2", "-r", "1", "-b", &list]).succeeded();
    let seek = ["group", "seek", "workers", "--topic", "few", "--to", "start", "-y", "-b", &list];
    until("the topic is led, and the group is made", async || run(&seek).code == 0).await;
    cluster(&stage, &["drain", "1", "--wait", "60s"]).succeeded();
    cluster(&stage, &["remove", "1", "-y"]).succeeded();
    run(&["group", "describe", "workers", "-b", &list]).succeeded();
    assert_eq!((stage.join().await, stage.join().await), (3, 4));
    until("coordinators have three replicas", async || {
        [2, 3, 4].iter().all(|id| broker(&stage, *id).is_some_and(|(_, held)| held >= COORDINATORS))
    })
    .await;
    run(&["group", "describe", "workers", "-b", &list]).succeeded();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_gone_is_replaced() {
    let mut stage = Stage::ready().await;
    let (load, acks) = stage.load_at((40, Duration::from_millis(1))).await;
    acks_go_on(&load, 20).await;
    stage.cluster.broker_mut(3).kill().unwrap();
    let refused = cluster(&stage, &["drain", "3"]);
    refused.refused(1, &["3 replicas", "only 2 brokers would remain"]);
    assert_eq!(stage.join().await, 4);
    cluster(&stage, &["drain", "3", "--wait", "60s"]).succeeded();
    cluster(&stage, &["remove", "3", "-y"]).succeeded();
    until("all is well", async || cluster(&stage, &["health"]).code == 0).await;
    acks_go_on(&load, 20).await;

    // The lost broker returns with its disk.
    let gone = stage.cluster.broker_mut(3);
    gone.start().unwrap();
    gone.exited(WAIT_MAX).await.unwrap();
    let said = stage.cluster.broker(3).log_tail();
    assert!(said.contains("was removed from the cluster"), "{said}");
    stage.audit(load, &acks).await;
}

/// These calls go to any broker, so no topic's metadata tells the clients of the new brokers.
#[tokio::test(flavor = "multi_thread")]
async fn clients_without_a_topic_outlive_the_only_broker_that_they_first_knew() {
    let mut stage = Stage::with(1, |_| ()).await;
    stage.start_all().await;
    let first = stage.cluster.bootstrap();
    let connect = async || {
        let builder = Client::builder(first.clone()).metadata_age(Duration::from_millis(100));
        builder.connect().await.unwrap()
    };
    let (admin, jobs) = (connect().await.admin(), connect().await.queue("jobs"));
    for _ in 0..2 {
        stage.join().await;
    }
    run(&["queue", "create", "jobs", "--replication-factor", "3", "-b", &first[0]]).succeeded();
    cluster(&stage, &["can-stop", "1", "--wait", "60s"]).succeeded();
    // A refresh is dropped if its request finishes first, so one round may not be enough.
    for _ in 0..20 {
        admin.health().await.unwrap();
        jobs.receive(1, Duration::ZERO).await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    stage.cluster.broker_mut(1).kill().unwrap();
    until("the admin client finds a broker", async || admin.health().await.is_ok()).await;
    until("the queue client finds a broker", async || {
        jobs.receive(1, Duration::ZERO).await.is_ok()
    })
    .await;
}

/// Waits until `cluster health` reports how long broker `id` has been down, and returns that
/// report.
async fn outage(stage: &Stage, id: u32) -> (Value, Value) {
    let mut said = (Value::Null, Value::Null);
    until("it is known how long it is gone", async || {
        let told = cluster(stage, &["health", "-o", "json"]);
        let told: Value = serde_json::from_str(&told.stdout).unwrap();
        let item = &told["item"];
        let one = item["outages"].as_array().into_iter().flatten().find(|one| one["broker"] == id);
        said = (one.cloned().unwrap_or_default(), item["rebuild_after_ms"].clone());
        said.0["gone_ms"].is_u64()
    })
    .await;
    said
}

#[tokio::test(flavor = "multi_thread")]
async fn health_says_what_becomes_of_a_dead_brokers_replicas() {
    let mut stage = Stage::ready().await;
    cluster(&stage, &["config", "--set", "replicas.rebuild_after=0"]).succeeded();
    stage.cluster.broker_mut(3).kill().unwrap();
    // The plan skips a partition until its first leader has been reported.
    until("no other broker can have its replicas", async || {
        let (said, after) = outage(&stage, 3).await;
        assert_eq!((&after, &said["rebuild_in_ms"]), (&0.into(), &Value::Null), "{said}");
        assert_eq!(said["replicas"], 3, "{said}");
        said["without_place"] == 3
    })
    .await;
    let shown = cluster(&stage, &["health"]).stdout;
    assert!(shown.contains("3 replicas cannot be rebuilt without an additional"), "{shown}");

    // A new broker could take the replicas, but automatic rebuilding is not enabled.
    assert_eq!(stage.join().await, 4);
    until("there is a place for them", async || {
        outage(&stage, 3).await.0["rebuilt_on"] == serde_json::json!([{"broker": 4, "replicas": 3}])
    })
    .await;
    let shown = cluster(&stage, &["health"]).stdout;
    let expected = "3 replicas would be rebuilt on broker 4, but automatic rebuilds are off";
    assert!(shown.contains(expected), "{shown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_of_a_broker_that_stays_away_are_made_anew_as_foretold() {
    let settings = "[replicas]\nrebuild_after = \"5s\"\n";
    let mut stage = Stage::with(3, |setup| setup.settings = settings.parse().unwrap()).await;
    stage.start_all().await;
    stage.create_topic().await;
    let gone = stage.cluster.join().unwrap() - 1;
    stage.start_all().await;
    let (load, acks) = stage.load_at((40, Duration::from_millis(1))).await;
    acks_go_on(&load, 20).await;
    stage.cluster.broker_mut(gone).kill().unwrap();
    let (said, after) = outage(&stage, gone).await;
    assert_eq!(after, 5_000, "{said}");
    let left = said["rebuild_in_ms"].as_u64().unwrap();
    assert!(left <= 5_000 && (left == 0 || said["replicas"] == 3), "{said}");
    until("all is well but for the broker", async || {
        let told = outage(&stage, gone).await.0;
        told["replicas"] == 0 && told["moving"] == 0
    })
    .await;
    let shown = cluster(&stage, &["health"]).stdout;
    assert!(
        shown.contains(&format!(
            "it has no replicas and can be removed: tidelog cluster remove {gone}"
        )),
        "{shown}"
    );
    acks_go_on(&load, 20).await;
    stage.audit(load, &acks).await;
}
