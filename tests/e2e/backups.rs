//! Topic export and import. Records and group positions are preserved, also under another name or
//! in another cluster. A corrupt file changes nothing, and a killed import can be resumed.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tidelog_client::admin::OffsetAt;
use tidelog_client::{
    Client, Compression, Offset, OffsetCommit, PartitionId, Position, ReadRecord, Record,
    StartPolicy, Timestamp, TopicName, TopicPartition, Until,
};

use crate::command::{Ended, run, run_with, tidelog};
use crate::stage::{PARTITIONS, Stage, TOPIC, WAIT_MAX, until, until_within};

const FAILED: i32 = 1;
const USAGE: i32 = 2;
/// The number of records in each non-empty partition.
const RECORDS: u64 = 120;
/// The log start offset of partition 0 after the trim.
const TRIMMED: u64 = 37;

struct Shell {
    bootstrap: String,
}

impl Shell {
    fn new(stage: &Stage) -> Self {
        Self { bootstrap: stage.cluster.bootstrap().join(",") }
    }

    fn run(&self, line: &str) -> Ended {
        run(&line.split(' ').chain(["-b", &self.bootstrap]).collect::<Vec<_>>())
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        let ended = self.run(&format!("{line} -o json")).succeeded();
        serde_json::from_str(&ended.stdout).unwrap()
    }

    fn topics(&self) -> Vec<String> {
        let listed = self.run("topic list").succeeded();
        listed.stdout.lines().map(|line| line.split('\t').next().unwrap().to_owned()).collect()
    }
}

fn at(topic: &str, partition: u32) -> TopicPartition {
    TopicPartition { topic: TopicName::new(topic).unwrap(), partition: PartitionId(partition) }
}

/// An edge-case record chosen by `number`: null, empty, binary or large.
fn awkward(partition: u32, number: u64) -> Record {
    let record = Record::to(TOPIC).partition(PartitionId(partition));
    // Timestamps decrease and are unrelated to the append time.
    let record = record.timestamp(Timestamp(1_600_000_000_000 - 7 * number as i64));
    match number % 6 {
        0 => record,
        1 => record.key("").value(""),
        2 => record.key(vec![0xff, 0, number as u8]).value(vec![0x80; 300]),
        3 => record.value("gr\u{f6}\u{df}e\n\"\\\u{0}").header("b", "1").header("a", vec![0xfe]),
        4 => record.key("k").header("twice", "1").null_header("twice").header("", ""),
        _ => record.value("x".repeat(9_000)),
    }
}

async fn write(client: &Client) {
    let producer = client.producer().build().await.unwrap();
    for partition in 0..PARTITIONS - 1 {
        let records = (0..RECORDS).map(|number| awkward(partition, number));
        for written in producer.send_all(records).await {
            written.unwrap();
        }
    }
}

/// All records of a partition.
async fn read(client: &Client, topic: &str, partition: u32) -> Vec<ReadRecord> {
    let reader = client.reader().until(Until::End);
    let reader = reader.partition(topic, PartitionId(partition), Position::Earliest);
    let mut reader = reader.build().await.unwrap();
    let mut records = Vec::new();
    while let Some(record) = reader.recv().await.unwrap() {
        records.push(record);
    }
    records
}

async fn read_all(client: &Client, topic: &str) -> Vec<Vec<ReadRecord>> {
    let mut all = Vec::new();
    for partition in 0..PARTITIONS {
        all.push(read(client, topic, partition).await);
    }
    all
}

/// Asserts that `after` has the same records as `before`, renumbered from offset 0.
#[track_caller]
fn same(before: &[Vec<ReadRecord>], after: &[Vec<ReadRecord>]) {
    for (before, after) in before.iter().zip(after) {
        assert_eq!(before.len(), after.len());
        for ((offset, after), before) in (0..).zip(after).zip(before) {
            assert_eq!(after.offset, Offset(offset));
            let parts = |record: &ReadRecord| {
                let ReadRecord { timestamp, key, value, headers, .. } = record.clone();
                (timestamp, key, value, headers)
            };
            assert_eq!(parts(before), parts(after), "offset {}", before.offset);
        }
    }
}

/// A group's committed offsets for a topic, as (partition, offset, metadata).
async fn committed(client: &Client, group: &str, topic: &str) -> Vec<(u32, u64, String)> {
    let facts = client.admin().describe_group(group).await.unwrap();
    let of_topic = facts.partitions.into_iter().filter(|p| p.partition.topic.as_str() == topic);
    let one = |p: tidelog_client::admin::GroupPartition| {
        let committed = p.committed?;
        Some((p.partition.partition.0, committed.offset.0, committed.metadata))
    };
    of_topic.filter_map(one).collect()
}

async fn commit(client: &Client, group: &str, offsets: &[(u32, u64, &str)]) {
    let commits = offsets.iter().map(|(partition, offset, metadata)| {
        (at(TOPIC, *partition), OffsetCommit::new(Offset(*offset)).metadata(*metadata))
    });
    for (_, result) in client.admin().commit_group_offsets(group, commits).await.unwrap() {
        result.unwrap();
    }
}

/// Creates a trimmed topic with edge-case records, custom configs and two consumer groups.
async fn set_up(shell: &Shell, client: &Client) -> Vec<Vec<ReadRecord>> {
    write(client).await;
    let trim = format!("topic trim {TOPIC} --before {TRIMMED} -p 0 -y");
    shell.run(&trim).succeeded();
    shell.run(&format!("topic config {TOPIC} --set retention.ms=2000000")).succeeded();
    commit(client, "billing", &[(0, 50, "night"), (1, 0, "")]).await;
    commit(client, "audit", &[(0, RECORDS, ""), (1, RECORDS, "")]).await;
    read_all(client, TOPIC).await
}

async fn check(shell: &Shell, client: &Client, topic: &str, before: &[Vec<ReadRecord>]) {
    same(before, &read_all(client, topic).await);
    let billing = [(0, 50 - TRIMMED, "night".to_owned()), (1, 0, String::new())];
    assert_eq!(committed(client, "billing", topic).await, billing);
    let audit = [(0, RECORDS - TRIMMED, String::new()), (1, RECORDS, String::new())];
    assert_eq!(committed(client, "audit", topic).await, audit);
    until("the topic has its own configs, and no others", async || {
        let configs = shell.run(&format!("topic config {topic}")).succeeded();
        let own: Vec<_> = configs.stdout.lines().filter(|line| line.ends_with("topic")).collect();
        own == ["retention.ms\t2000000\ttopic"]
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_comes_back_under_another_name_and_in_another_cluster() {
    let kept = tempfile::tempdir().unwrap();
    let file = kept.path().join("orders.jsonl").display().to_string();
    let stage = Stage::ready().await;
    let (shell, client) = (Shell::new(&stage), stage.client().await);
    let before = set_up(&shell, &client).await;
    let exported = shell.json(&format!("topic export {TOPIC} --to {file} --groups"));
    let item = &exported["items"][0];
    let records = 2 * RECORDS - TRIMMED;
    assert_eq!((&item["records"], &item["groups"]), (&json!(records), &json!(4)), "{exported}");
    let ranges = [[TRIMMED, RECORDS], [0, RECORDS], [0, 0]];
    for (partition, [start, end]) in item["partitions"].as_array().unwrap().iter().zip(ranges) {
        assert_eq!((&partition["start"], &partition["end"]), (&json!(start), &json!(end)));
    }
    assert_eq!(fs::read_dir(kept.path()).unwrap().count(), 1, "nothing but the file");
    // Records produced after the export are not in the file.
    run_with(&["produce", TOPIC, "-p", "0", "-b", &shell.bootstrap], b"later\n").succeeded();
    let again = shell.run(&format!("topic export {TOPIC} --to {file}"));
    again.refused(USAGE, &["orders.jsonl already exists", "nothing was exported"]);

    shell
        .run(&format!("topic import {file}"))
        .refused(FAILED, &["topic orders already exists", "--into"]);
    let imported = shell.json(&format!("topic import {file} --into copy"));
    assert_eq!((&imported["kind"], &imported["version"]), (&json!("topic.import"), &json!(1)));
    assert_eq!(imported["item"]["records"], records);
    let moved = json!({"group": "billing", "partition": 0, "from": 50, "to": 50 - TRIMMED});
    assert!(imported["item"]["groups"].as_array().unwrap().contains(&moved), "{imported}");
    check(&shell, &client, "copy", &before).await;

    // The group resumes at its first unprocessed record.
    let next = shell.run("consume copy -g billing -p 0 --until end --json");
    assert_eq!(next.code, USAGE, "a member takes what it is given: {next:#?}");
    let next = shell.run("consume copy -g billing --until end --json").succeeded();
    let lines = next.stdout.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let first = lines.into_iter().find(|line| line["partition"] == 0).unwrap();
    assert_eq!(first["offset"], 50 - TRIMMED);
    let time = before[0].iter().find(|record| record.offset == Offset(50)).unwrap().timestamp;
    assert_eq!(first["timestamp"], tidelog::Zone::Utc.show(time));

    // Restore a deleted topic together with its groups.
    shell.run(&format!("topic delete {TOPIC} -y")).succeeded();
    shell.run(&format!("topic import {file}")).succeeded();
    // Use a new client, because the old one has cached the deleted topic.
    check(&shell, &stage.client().await, TOPIC, &before).await;
    drop((shell, client, stage));

    let mut other = Stage::with(1, |_| ()).await;
    other.start_all().await;
    let (shell, client) = (Shell::new(&other), other.client().await);
    let refused = shell.run(&format!("topic import {file}"));
    refused.refused(FAILED, &["topic orders: ", "replica", "nothing was written", "-r"]);
    assert!(shell.topics().is_empty());
    shell.run(&format!("topic import {file} -r 1 -z zstd")).succeeded();
    check(&shell, &client, TOPIC, &before).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_file_and_a_busy_group_are_refused_before_anything_is_written() {
    let stage = Stage::ready().await;
    let (shell, client) = (Shell::new(&stage), stage.client().await);
    set_up(&shell, &client).await;
    let dir = stage.dir().join("backups");
    shell.run("topic create empty").succeeded();
    let to = dir.display();
    let exported = shell.json(&format!("topic export {TOPIC} empty {TOPIC} --to {to} --groups"));
    assert_eq!(exported["items"].as_array().map(Vec::len), Some(2), "{exported}");
    shell.run(&format!("topic export nobody --to {to}")).refused(FAILED, &["nobody"]);
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 2);
    let good = dir.join(format!("{TOPIC}.backup.jsonl"));
    let topics = shell.topics();

    let bytes = fs::read(&good).unwrap();
    let spoilt = dir.join("spoilt");
    let refused = |bytes: &[u8], words: &[&str]| {
        fs::write(&spoilt, bytes).unwrap();
        let ended = shell.run(&format!("topic import {} --into copy", spoilt.display()));
        ended.refused(FAILED, &[words, &["spoilt", "nothing was written"]].concat());
    };
    for at in [bytes.len() / 3, bytes.len() / 2, bytes.len() - 3] {
        let mut flipped = bytes.clone();
        flipped[at] ^= 1;
        refused(&flipped, &["is corrupt at "]);
    }
    refused(&bytes[..bytes.len() / 2], &["is truncated at line ", "end mark"]);
    refused(b"hello\n", &["is not a topic backup"]);
    refused(&[&bytes[..], b"more\n"].concat(), &["after the end marker"]);
    shell.run("topic import /nowhere/x").refused(FAILED, &["/nowhere/x"]);
    shell.run("topic import /dev/null").refused(USAGE, &["/dev/null is not a regular file"]);

    let consumer = client.consumer("billing").topics([TOPIC]).start(StartPolicy::Earliest);
    let mut consumer = consumer.build().await.unwrap();
    until("the group has a member", async || {
        // Poll only to join the group. The records don't matter.
        let _ = consumer.recv_batch(1, std::time::Duration::from_millis(20)).await;
        !client.admin().describe_group("billing").await.unwrap().members.is_empty()
    })
    .await;
    let busy = format!("topic import {} --into copy", good.display());
    shell.run(&busy).refused(FAILED, &["group billing has members", "--no-groups"]);
    assert_eq!(shell.topics(), topics, "none was made");
    shell.run(&format!("{busy} --no-groups")).succeeded();
    assert!(committed(&client, "audit", "copy").await.is_empty());
    consumer.close().await.unwrap();

    // The import must not silently overwrite offsets that a group has for the copy.
    let begun = [(at("copy", 0), Offset(1))];
    client.admin().commit_group_offsets("audit", begun).await.unwrap().remove(0).1.unwrap();
    let again = format!("{busy} --resume");
    shell.run(&again).refused(
        FAILED,
        &["group audit already has committed offsets for copy", "--overwrite-groups"],
    );
    shell.run(&format!("{again} --overwrite-groups")).succeeded();
    let wanted = [(0, RECORDS - TRIMMED, String::new()), (1, RECORDS, String::new())];
    assert_eq!(committed(&client, "audit", "copy").await, wanted);

    // Resuming into a topic with different contents fails and leaves it unchanged.
    run_with(&["produce", "copy", "-p", "2", "-b", &shell.bootstrap], b"mine\n").succeeded();
    shell
        .run(&again)
        .refused(FAILED, &["copy is not a partial import", "partition 2 holds 1 records"]);
    shell
        .run(&format!("topic import {} --into empty --resume", good.display()))
        .refused(FAILED, &["empty is not a partial import", "it has 1 partition,"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn compacted_topics_and_extreme_records_survive_a_pipe() {
    let quick = "[storage]\nclean_every = \"150ms\"\n";
    let mut stage = Stage::with(1, |setup| setup.settings = quick.parse().unwrap()).await;
    stage.start_all().await;
    let (shell, client) = (Shell::new(&stage), stage.client().await);
    let pipe = |line: &str, input: &str| {
        let words: Vec<_> = line.split(' ').chain(["-b", &shell.bootstrap]).collect();
        run_with(&words, input.as_bytes()).succeeded()
    };
    let produce = |input: &str| pipe(&format!("produce {TOPIC} --json"), input);
    shell.run(&format!("topic create {TOPIC} -c segment.bytes=4KiB")).succeeded();
    // Records without a key, whose timestamps are too far apart for one batch.
    let times = [-1, i64::MAX, i64::MIN, 5, 0];
    produce(&times.map(|time| json!({"value": "v", "timestamp": time}).to_string()).join("\n"));
    let keyed = |n: u32| json!({"key": format!("k{}", n % 4), "value": n}).to_string();
    produce(&(0..400).map(keyed).collect::<Vec<_>>().join("\n"));
    let compact =
        "--set cleanup.policy=compact --set min.cleanable.dirty.ratio=0 --set segment.ms=1";
    shell.run(&format!("topic config {TOPIC} {compact} -y")).succeeded();
    until("the topic is compacted", async || {
        produce(&keyed(0));
        read(&client, TOPIC, 0).await.len() < 100
    })
    .await;
    // Offset 404 holds the last record of key k3.
    commit(&client, "billing", &[(0, 404, "")]).await;

    let backup = shell.run(&format!("topic export {TOPIC} --groups --to -")).succeeded().stdout;
    assert!(backup.lines().last().unwrap().starts_with("{\"end\":"), "{backup}");
    pipe("topic import - --into copy", &backup.replace('\n', "\r\n"));
    let copy = read(&client, "copy", 0).await;
    assert_eq!(copy[..5].iter().map(|record| record.timestamp.0).collect::<Vec<_>>(), times);
    let (_, offset, _) = committed(&client, "billing", "copy").await.remove(0);
    let next = copy.iter().find(|record| record.offset == Offset(offset)).unwrap();
    assert_eq!(next.value.as_deref(), Some(&b"399"[..]));
    until("the copy is compacted too", async || {
        shell.run("topic config copy").succeeded().stdout.contains("cleanup.policy\tcompact")
    })
    .await;

    // A record that only fits into a batch when it is compressed.
    shell.run("topic create large").succeeded();
    let producer = client.producer().compression(Compression::Zstd).record_bytes_max(32 << 20);
    let large = Record::to("large").value("x".repeat(17 << 20));
    producer.build().await.unwrap().send_all([large]).await.remove(0).unwrap();
    let backup = shell.run("topic export large --to -").succeeded().stdout;
    let imported = pipe("topic import - --into large-copy -o json", &backup).item();
    assert_eq!(imported["records"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_keeps_timestamps_that_the_topic_would_replace_or_reject() {
    let mut stage = Stage::with(1, |_| ()).await;
    stage.start_all().await;
    let (shell, client) = (Shell::new(&stage), stage.client().await);
    shell.run(&format!("topic create {TOPIC} -p {PARTITIONS}")).succeeded();
    write(&client).await;
    let before = read_all(&client, TOPIC).await;
    let file = stage.dir().join("old").display().to_string();
    let (kind, limit) = ("message.timestamp.type", "message.timestamp.before.max.ms");
    shell.run(&format!("topic config {TOPIC} --set {kind}=LogAppendTime")).succeeded();
    shell.run(&format!("topic export {TOPIC} --to {file}")).succeeded();
    // The copy inherits a limit that the file doesn't mention.
    shell.run(&format!("topic defaults --set {limit}=1h -y")).succeeded();

    shell.run(&format!("topic import {file} --into copy")).succeeded();
    same(&before, &read_all(&client, "copy").await);
    let configs = shell.run("topic config copy").succeeded().stdout;
    assert!(configs.contains(&format!("{kind}\tLogAppendTime\ttopic\n")), "{configs}");
    assert!(configs.contains(&format!("{limit}\t3600000\tcluster\n")), "{configs}");
}

/// Enough records that the import can be interrupted.
const MANY: usize = 120_000;

#[tokio::test(flavor = "multi_thread")]
async fn an_import_that_is_killed_is_gone_on_with() {
    let stage = Stage::ready().await;
    let (shell, client) = (Shell::new(&stage), stage.client().await);
    let lines: String = (0..MANY).map(|number| format!("{number:0>60}\n")).collect();
    let produce = ["produce", TOPIC, "-k", "one", "-b", &shell.bootstrap];
    run_with(&produce, lines.as_bytes()).succeeded();
    commit(&client, "billing", &[(0, 0, "")]).await;
    let file = stage.dir().join("many");
    shell.run(&format!("topic export {TOPIC} --groups --to {}", file.display())).succeeded();

    for (name, signal) in [("killed", Signal::KILL), ("interrupted", Signal::INT)] {
        let stderr = loop {
            // Use a new client for each attempt, so that it has not cached a deleted topic.
            let client = stage.client().await;
            match interrupted(&shell, &client, &file, name, signal).await {
                Some(stderr) => break stderr,
                // The import finished before the signal, so try again.
                None => shell.run(&format!("topic delete {name} -y")).succeeded(),
            };
        };
        let client = stage.client().await;
        let said = stderr.contains("is only partially imported: interrupted")
            && stderr.contains("--resume");
        assert!(said || signal == Signal::KILL, "{stderr}");
        assert!(committed(&client, "billing", name).await.is_empty(), "groups come last");
        let import = format!("topic import {} --into {name}", file.display());
        shell.run(&import).refused(FAILED, &[name, "already exists", "--resume"]);
        let resumed = shell.json(&format!("{import} --resume"));
        let count = resumed["item"]["resumed"].as_u64().unwrap();
        // The count equals MANY if the import was interrupted during verification.
        assert!(count > 0 && count <= MANY as u64, "{resumed}");
        println!("{name} after {count} of {MANY} records");
        same(&read_all(&client, TOPIC).await, &read_all(&client, name).await);
        assert_eq!(committed(&client, "billing", name).await, [(0, 0, String::new())]);
    }
}

/// Signals an import once it has written records, and returns its stderr. Returns `None` if it
/// finished first.
async fn interrupted(
    shell: &Shell,
    client: &Client,
    file: &Path,
    name: &str,
    signal: Signal,
) -> Option<String> {
    let file = file.to_str().unwrap();
    let args = ["topic", "import", file, "--into", name, "-b", &shell.bootstrap];
    let mut command = tidelog(&args);
    let command = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let child = command.spawn().unwrap();
    // The import checks the whole file before it creates the topic.
    until_within(5 * WAIT_MAX, "some records are there", async || {
        let partitions = (0..PARTITIONS).map(|partition| (at(name, partition), OffsetAt::Latest));
        let listed = client.admin().list_offsets(partitions).await;
        listed.iter().any(|(_, listed)| listed.as_ref().is_ok_and(|end| end.offset > Offset(0)))
    })
    .await;
    kill_process(Pid::from_child(&child), signal).unwrap();
    let output = child.wait_with_output().unwrap();
    (!output.status.success()).then(|| String::from_utf8(output.stderr).unwrap())
}
