//! A flipped bit in a broker's last write, which recovery cannot tell from a torn write.

use std::fs;
use std::path::{Path, PathBuf};

use tidelog_client::{PartitionId, Record, TopicName};

use crate::command::{run, run_with};
use crate::stage::{PARTITIONS, Stage, TOPIC, WAIT_MAX, leader, until};

const ACKED: &str = "acked by two of three";

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_in_the_last_write_loses_no_acked_record() {
    let mut stage = Stage::ready().await;
    let bootstrap = stage.cluster.bootstrap().join(",");
    let client = stage.client().await;
    let producer = client.producer().build().await.unwrap();
    let topic: TopicName = TOPIC.parse().unwrap();
    let send = |value| producer.send(Record::to(&topic).partition(PartitionId(0)).value(value));
    send("first").await.unwrap();
    let corrupted = leader(&client, 0).await;
    let stale = corrupted % 3 + 1;
    let holder = stale % 3 + 1;

    stage.cluster.broker_mut(stale).kill().unwrap();
    send(ACKED).await.unwrap();
    stage.cluster.kill_many(&[corrupted, holder]).unwrap();
    flip_a_bit_of(ACKED, "log", stage.cluster.broker(corrupted).data_dir());

    // These two are a majority, and neither has the record.
    for id in [corrupted, stale] {
        stage.cluster.broker_mut(id).start().unwrap();
    }
    stage.cluster.broker_mut(corrupted).ready(WAIT_MAX).await.unwrap();
    let produce = ["produce", TOPIC, "-p", "0", "--timeout", "5s", "-b", &bootstrap];
    let too_early = run_with(&produce, b"too early\n");

    stage.start_all().await;
    send("last").await.unwrap();
    let read = run(&["consume", TOPIC, "-p", "0", "--until", "end", "-b", &bootstrap]).succeeded();
    assert_eq!(read.stdout.lines().collect::<Vec<_>>(), ["first", ACKED, "last"]);
    assert_ne!(too_early.code, 0, "{too_early:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_journal_frame_stalls_only_its_partition_and_health_says_so() {
    let always = "[journal]\npartitions_min = 1";
    let mut stage = Stage::with(3, |setup| setup.settings = always.parse().unwrap()).await;
    stage.start_all().await;
    stage.create_topic().await;
    let client = stage.client().await;
    let producer = client.producer().build().await.unwrap();
    let send = |partition, value| {
        producer.send(Record::to(TOPIC).partition(PartitionId(partition)).value(value))
    };
    for partition in 0..PARTITIONS {
        send(partition, "first").await.unwrap();
    }
    // The former leader stays alive, so the metadata keeps naming a live leader.
    let corrupted = leader(&client, 0).await;
    let stale = corrupted % 3 + 1;
    let holder = stale % 3 + 1;
    stage.cluster.broker_mut(stale).kill().unwrap();
    send(0, ACKED).await.unwrap();
    stage.cluster.kill_many(&[corrupted, holder]).unwrap();
    flip_a_bit_of(ACKED, "journal", stage.cluster.broker(corrupted).data_dir());

    for id in [corrupted, stale] {
        stage.cluster.broker_mut(id).start().unwrap();
    }
    let expected = format!("{TOPIC}/0 waits for broker {holder}");
    for id in [corrupted, stale] {
        let address = stage.cluster.broker(id).ports().client_address();
        let health = || run(&["cluster", "health", "-b", &address]);
        until("health names the partition and the broker", async || {
            let text = health().stdout;
            let names_partition = text
                .lines()
                .any(|line| line.split_whitespace().eq(["offline", &format!("{TOPIC}/0")]));
            // If `votes.log` has recorded the write as synced, its loss counts as corruption instead.
            let names_cause = text.contains(&expected) || text.contains("out of service");
            text.starts_with("unavailable") && names_cause && names_partition
        })
        .await;
    }
    for partition in 1..PARTITIONS {
        send(partition, "during the wait").await.unwrap();
    }
    assert_eq!(client.admin().health().await.unwrap().leaderless_count, 1);

    stage.start_all().await;
    send(0, "last").await.unwrap();
    let bootstrap = stage.cluster.bootstrap().join(",");
    let read = run(&["consume", TOPIC, "-p", "0", "--until", "end", "-b", &bootstrap]).succeeded();
    assert_eq!(read.stdout.lines().collect::<Vec<_>>(), ["first", ACKED, "last"]);
    assert_eq!(client.admin().health().await.unwrap().awaited_brokers, []);
}

/// Starts the two brokers that lack [`ACKED`], and returns the third once health names it.
async fn lose_the_holder(stage: &mut Stage) -> u32 {
    loop {
        let client = stage.client().await;
        let producer = client.producer().build().await.unwrap();
        let send = |value| producer.send(Record::to(TOPIC).partition(PartitionId(0)).value(value));
        send("first").await.unwrap();
        let corrupted = leader(&client, 0).await;
        let stale = corrupted % 3 + 1;
        let holder = stale % 3 + 1;
        stage.cluster.broker_mut(stale).kill().unwrap();
        send(ACKED).await.unwrap();
        stage.cluster.kill_many(&[corrupted, holder]).unwrap();
        let data = stage.cluster.broker(corrupted).data_dir().to_owned();
        flip_a_bit_of(ACKED, "log", &data);
        for id in [corrupted, stale] {
            stage.cluster.broker_mut(id).start().unwrap();
        }
        let advice = format!("`tidelog cluster stop-waiting {holder}`");
        let bootstrap = stage.cluster.bootstrap().join(",");
        let mut text = String::new();
        until("health names the command", async || {
            text = run(&["cluster", "health", "-b", &bootstrap]).stdout;
            text.contains(&advice) || text.contains("out of service")
        })
        .await;
        if text.contains(&advice) {
            assert!(text.contains(&format!("only copy of acked records of {TOPIC}/0")), "{text}");
            return holder;
        }
        // Once a second the durable mark moves past the entry, and recovery then sees corruption.
        stage.start_all().await;
        run(&["cluster", "health", "--exit-when-healthy", "-b", &bootstrap]).succeeded();
        run(&["topic", "delete", TOPIC, "-y", "-b", &bootstrap]).succeeded();
        stage.create_topic().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_ends_the_wait_with_consent() {
    let mut stage = Stage::ready().await;
    let holder = lose_the_holder(&mut stage).await.to_string();
    let bootstrap = stage.cluster.bootstrap().join(",");
    let stop = ["cluster", "stop-waiting", &holder, "-b", &bootstrap];
    run(&stop).refused(2, &[&format!("{TOPIC}/0"), "loses any acked records"]);

    let ended = run(&[&stop[..], &["-y"]].concat()).succeeded();
    assert!(ended.stdout.contains("stopped waiting"), "{ended:#?}");
    run_with(&["produce", TOPIC, "-p", "0", "-b", &bootstrap], b"last\n").succeeded();
    assert!(run(&stop).succeeded().stdout.contains("no Raft group waits"));
    run(&["cluster", "stop-waiting", "9", "-b", &bootstrap]).refused(1, &["not in the cluster"]);

    stage.start_all().await;
    run(&["cluster", "health", "--exit-when-healthy", "-b", &bootstrap]).succeeded();
    let read = run(&["consume", TOPIC, "-p", "0", "--until", "end", "-b", &bootstrap]).succeeded();
    assert_eq!(read.stdout.lines().collect::<Vec<_>>(), ["first", "last"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_the_awaited_broker_ends_the_wait() {
    let mut stage = Stage::ready().await;
    let holder = lose_the_holder(&mut stage).await;
    fs::remove_dir_all(stage.cluster.broker(holder).data_dir()).unwrap();
    stage.cluster.broker_mut(holder).start().unwrap();
    let (bootstrap, holder) = (stage.cluster.bootstrap().join(","), holder.to_string());
    until(
        "only the waiting partition is offline, and health advises the replacement",
        async || {
            let text = run(&["cluster", "health", "-b", &bootstrap]).stdout;
            text.contains(": 1 offline") && text.contains("tidelog cluster replace")
        },
    )
    .await;
    run(&["cluster", "replace", &holder, "-y", "-b", &bootstrap]).succeeded();
    run_with(&["produce", TOPIC, "-p", "0", "-b", &bootstrap], b"last\n").succeeded();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_wait_of_the_metadata_ends_without_a_quorum() {
    let mut stage = Stage::ready().await;
    stage.cluster.kill_all().unwrap();
    for id in [1, 2] {
        // Recovery leaves this marker when it discards a write.
        fs::write(stage.cluster.broker(id).data_dir().join("metadata/torn"), "").unwrap();
        stage.cluster.broker_mut(id).start().unwrap();
    }
    let bootstrap = stage.cluster.bootstrap().join(",");
    until("the metadata waits", async || {
        run(&["cluster", "health", "-b", &bootstrap]).stdout.contains("metadata waits for broker 3")
    })
    .await;
    let metrics = stage.cluster.broker(1).scraper();
    until("the metric shows the wait", async || {
        metrics.metrics().await.is_ok_and(|all| all.get("tidelog_replica_waiting") == Some(&1.0))
    })
    .await;
    run(&["cluster", "stop-waiting", "3", "-y", "-b", &bootstrap]).succeeded();
    run(&["topic", "delete", TOPIC, "-y", "-b", &bootstrap]).succeeded();
}

/// Flips one bit of `value` in the file with this extension that holds it.
fn flip_a_bit_of(value: &str, extension: &str, data: &Path) {
    let list = |dir: &Path| -> Vec<PathBuf> {
        fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path()).collect()
    };
    let files = list(data).into_iter().flat_map(|path| list(&path).into_iter().chain([path]));
    for file in files.filter(|path| path.extension().is_some_and(|found| found == extension)) {
        let mut bytes = fs::read(&file).unwrap();
        if let Some(at) = bytes.windows(value.len()).position(|it| it == value.as_bytes()) {
            bytes[at] ^= 1;
            return fs::write(&file, bytes).unwrap();
        }
    }
    panic!("no .{extension} file below {} holds {value:?}", data.display());
}
