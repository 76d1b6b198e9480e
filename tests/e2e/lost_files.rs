//! One broker loses a file of each kind, and then leads its partitions while they move.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::command::{Ended, run_with};
use crate::stage::{Stage, WAIT_MAX, until};

const SETTINGS: &str = "storage.clean_every = '100ms'\ngroups.coordinators = 1";

const RECORDS: usize = 300;

/// The records that [`Layout::Trimmed`] lacks.
const TRIMMED: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Layout {
    Plain,
    /// The log starts from a checkpoint.
    Trimmed,
    /// The first segment is merged.
    Compacted,
}

/// Which file of a kind is lost.
#[derive(Clone, Copy, Debug)]
enum Which {
    First,
    Second,
    Last,
    All,
}

/// A topic, its layout, the end of the lost file's name, and whether the repair needs another replica.
type Loss = (&'static str, Layout, Which, &'static str, bool);

const LOSSES: [Loss; 12] = [
    ("first-segment", Layout::Plain, Which::First, ".log", true),
    ("middle-segment", Layout::Plain, Which::Second, ".log", true),
    ("active-segment", Layout::Plain, Which::Last, ".log", true),
    ("folder", Layout::Plain, Which::All, "", true),
    ("index", Layout::Plain, Which::First, ".idx", false),
    ("last-checkpoint", Layout::Plain, Which::Last, ".start", false),
    ("retained-segment", Layout::Trimmed, Which::First, ".log", true),
    ("first-checkpoint", Layout::Trimmed, Which::First, ".start", false),
    ("backup", Layout::Trimmed, Which::First, ".backup", false),
    ("merged-segment", Layout::Compacted, Which::First, ".log", true),
    ("only-checkpoint", Layout::Compacted, Which::First, ".start", false),
    ("progress", Layout::Compacted, Which::First, "compacted", false),
];

/// The files without which a broker refuses to start.
const ESSENTIAL: [&str; 2] = ["votes.log", "node.toml"];

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_file_of_any_kind_is_reported_and_loses_no_record() {
    let mut stage = Stage::with(3, |setup| setup.settings = SETTINGS.parse().unwrap()).await;
    stage.start_all().await;
    let mut dirs = BTreeMap::new();
    for (topic, layout, ..) in LOSSES {
        dirs.insert(topic, fill(&stage, topic, layout).await);
    }
    ask(&stage, "consume index -g readers --from start --until end").succeeded();
    for _ in 0..2 {
        stage.join().await;
    }
    stage.cluster.broker_mut(1).stop(WAIT_MAX).await.unwrap();
    for name in ESSENTIAL {
        refuses_to_start_without(&mut stage, name).await;
    }

    let data = stage.cluster.broker(1).data_dir().to_owned();
    for (topic, _, which, suffix, _) in LOSSES {
        let files = files(&dirs[topic], suffix);
        match which {
            Which::First => remove(&files[0]),
            Which::Second => remove(&files[1]),
            Which::Last => remove(files.last().unwrap()),
            Which::All => remove(&dirs[topic]),
        }
    }
    // The metadata, the coordinator, and everything else beside the partitions.
    let is_kept = |path: &PathBuf| {
        dirs.values().any(|dir| dir == path) || ESSENTIAL.iter().any(|name| path.ends_with(name))
    };
    files(&data, "").iter().filter(|path| !is_kept(path)).for_each(|path| remove(path));

    // No repair fits above this minimum, so the damage stays visible.
    let minimum = [("TIDELOG_STORAGE_FREE_MIN".to_owned(), "1024GiB".to_owned())];
    stage.cluster.broker_mut(1).set_variables(minimum.into());
    stage.cluster.broker_mut(1).start().unwrap();
    let damaged = LOSSES.iter().filter(|loss| loss.4).map(|loss| format!("{}/0", loss.0));
    let damaged = BTreeSet::from_iter(damaged);
    until("health names the damaged replicas", async || {
        let health = health(&stage);
        let warns = |name: &String| {
            strings(&health["warnings"])
                .iter()
                .any(|line| line.starts_with(&format!("{name} on broker 1")))
        };
        strings(&health["under_replicated"]) == damaged && damaged.iter().all(warns)
    })
    .await;
    let listed = ask(&stage, "partition list --under-replicated -o json").items();
    assert_eq!(listed.len(), damaged.len(), "{listed:?}");

    stage.cluster.broker_mut(1).kill().unwrap();
    stage.cluster.broker_mut(1).set_variables(BTreeMap::new());
    stage.start_all().await;
    for (topic, layout, ..) in LOSSES {
        let lead = format!("partition transfer-leader {topic}/0 --to 1");
        until("broker 1 leads", async || ask(&stage, &lead).code == 0).await;
        ask(&stage, &format!("partition move {topic}/0:1,4,5 --wait 60s")).succeeded();
        for leader in [1, 4, 5] {
            let lead = format!("partition transfer-leader {topic}/0 --to {leader}");
            until("the broker leads", async || ask(&stage, &lead).code == 0).await;
            assert_eq!(read(&stage, topic), expected(layout), "{topic} on broker {leader}");
        }
    }
    until("it is healthy", async || ask(&stage, "cluster health").code == 0).await;
    assert_eq!(ask(&stage, "consume index -g readers --until end").succeeded().stdout, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_only_replica_keeps_its_records_without_any_checkpoint() {
    let mut stage = Stage::with(1, |setup| setup.settings = SETTINGS.parse().unwrap()).await;
    stage.start_all().await;
    for (topic, layout) in [("trimmed", Layout::Trimmed), ("compacted", Layout::Compacted)] {
        let dir = fill(&stage, topic, layout).await;
        stage.cluster.stop_all(WAIT_MAX).await.unwrap();
        [files(&dir, ".start"), files(&dir, ".backup")]
            .concat()
            .iter()
            .for_each(|file| remove(file));
        stage.start_all().await;
        until("it is healthy", async || ask(&stage, "cluster health").code == 0).await;
        assert_eq!(read(&stage, topic), expected(layout), "{topic}");

        produce(&stage, topic, RECORDS..RECORDS + 1);
        stage.cluster.kill_all().unwrap();
        stage.start_all().await;
        assert_eq!(read(&stage, topic).len(), expected(layout).len() + 1, "{topic}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_an_older_votes_file_does_not_know_can_be_moved_away_and_back() {
    let mut stage = Stage::with(3, |setup| setup.settings = SETTINGS.parse().unwrap()).await;
    stage.start_all().await;
    let votes = stage.cluster.broker(1).data_dir().join("votes.log");
    stage.cluster.broker_mut(1).stop(WAIT_MAX).await.unwrap();
    let older = fs::read(&votes).unwrap();
    stage.start_all().await;
    fill(&stage, "newer", Layout::Plain).await;
    stage.join().await;
    stage.cluster.broker_mut(1).stop(WAIT_MAX).await.unwrap();
    fs::write(&votes, older).unwrap();
    stage.cluster.broker_mut(1).start().unwrap();
    until("health says what to do", async || {
        strings(&health(&stage)["warnings"]).iter().any(|line| line.contains("move the partition"))
    })
    .await;

    for brokers in ["2,3,4", "1,2,3"] {
        ask(&stage, &format!("partition move newer/0:{brokers} --wait 60s")).succeeded();
    }
    let lead = "partition transfer-leader newer/0 --to 1";
    until("broker 1 leads", async || ask(&stage, lead).code == 0).await;
    assert_eq!(read(&stage, "newer"), expected(Layout::Plain));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_a_damaged_majority_can_be_restored_or_given_up() {
    let mut stage = Stage::with(3, |setup| setup.settings = SETTINGS.parse().unwrap()).await;
    stage.start_all().await;
    let name = fill(&stage, "majority", Layout::Plain).await.file_name().unwrap().to_owned();
    let dirs = [1, 2, 3].map(|id| stage.cluster.broker(id).data_dir().join(&name));
    for is_given_up in [false, true] {
        until("it is healthy", async || ask(&stage, "cluster health").code == 0).await;
        stage.cluster.stop_all(WAIT_MAX).await.unwrap();
        let lost = [&dirs[0], &dirs[1]].map(|dir| files(dir, ".log").remove(1));
        let contents = lost.each_ref().map(|file| fs::read(file).unwrap());
        lost.iter().for_each(|file| remove(file));
        (1..=3).for_each(|id| stage.cluster.broker_mut(id).start().unwrap());
        until("health refers to the runbook", async || {
            let report = ask(&stage, "cluster health").stdout;
            report.lines().filter(|line| line.contains("runbook")).count() == 2
        })
        .await;

        let report = ask(&stage, "cluster health").stdout;
        assert!(!report.contains(&format!(" {}", name.display())), "{report}");

        if is_given_up {
            let recover = "partition unsafe-recover majority/0 --from 3";
            let plan = ask(&stage, &format!("{recover} --dry-run -o json")).item();
            assert_eq!(plan["lost"], serde_json::json!([1, 2]));
            ask(&stage, &format!("{recover} --lost 1,2 -y")).succeeded();
        } else {
            stage.cluster.stop_all(WAIT_MAX).await.unwrap();
            lost.iter().zip(contents).for_each(|(file, bytes)| fs::write(file, bytes).unwrap());
            stage.start_all().await;
        }
        assert_eq!(read(&stage, "majority"), expected(Layout::Plain));
    }
    until("all three have the partition", async || ask(&stage, "cluster health").code == 0).await;
    let lead = "partition transfer-leader majority/0 --to 1";
    until("broker 1 leads", async || ask(&stage, lead).code == 0).await;
    assert_eq!(read(&stage, "majority"), expected(Layout::Plain));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_two_replicas_is_repaired_from_the_other() {
    let mut stage = Stage::with(3, |setup| setup.settings = SETTINGS.parse().unwrap()).await;
    stage.start_all().await;
    let dir = fill(&stage, "pair", Layout::Plain).await;
    ask(&stage, "partition move pair/0:1,2 --wait 60s -y").succeeded();
    stage.cluster.broker_mut(1).stop(WAIT_MAX).await.unwrap();
    remove(&dir);
    stage.start_all().await;
    let lead = "partition transfer-leader pair/0 --to 1";
    until("broker 1 leads", async || ask(&stage, lead).code == 0).await;
    assert_eq!(read(&stage, "pair"), expected(Layout::Plain));
}

/// Creates and fills a topic, and returns its directory on broker 1.
async fn fill(stage: &Stage, topic: &str, layout: Layout) -> PathBuf {
    let mut create = format!("topic create {topic} -c segment.bytes=16384");
    if layout == Layout::Compacted {
        create += " -c cleanup.policy=compact -c min.cleanable.dirty.ratio=0.01";
    }
    let data = stage.cluster.broker(1).data_dir();
    let before = files(data, "-0");
    ask(stage, &create).succeeded();
    (0..RECORDS).step_by(50).for_each(|first| produce(stage, topic, first..first + 50));
    let mut dir = None;
    until("broker 1 has the partition", async || {
        dir = files(data, "-0").into_iter().rfind(|dir| !before.contains(dir));
        dir.as_ref().is_some_and(|dir| !files(dir, ".start").is_empty())
    })
    .await;
    let dir = dir.unwrap();
    if layout == Layout::Trimmed {
        ask(stage, &format!("topic trim {topic} --before {TRIMMED} -y")).succeeded();
    }
    let checkpoints = || files(&dir, ".start").len();
    until("the log has its layout", async || match layout {
        Layout::Plain => checkpoints() >= 3,
        Layout::Trimmed => files(&dir, ".backup").len() == 1,
        Layout::Compacted => checkpoints() == 1 && files(&dir, ".backup").len() == 1,
    })
    .await;
    let is_covered = |file: &PathBuf| {
        let name = file.to_string_lossy();
        LOSSES.iter().any(|loss| !loss.3.is_empty() && name.ends_with(loss.3))
            || [".spare", ".tmp", ".rewritten"].iter().any(|scratch| name.ends_with(scratch))
    };
    assert!(files(&dir, "").iter().all(is_covered), "no loss covers a file in {dir:?}");
    dir
}

async fn refuses_to_start_without(stage: &mut Stage, name: &str) {
    let (file, kept) = (stage.cluster.broker(1).data_dir().join(name), stage.dir().join(name));
    fs::rename(&file, &kept).unwrap();
    let broker = stage.cluster.broker_mut(1);
    broker.start().unwrap();
    assert!(!broker.exited(WAIT_MAX).await.unwrap().success());
    let log = broker.log_tail();
    assert!(log.lines().any(|line| line.contains(name) && line.contains("restore")), "{log}");
    assert!(!file.exists(), "the broker has replaced {name}");
    until("health names the broker", async || {
        health(stage)["dead_brokers"] == serde_json::json!([1])
    })
    .await;
    fs::rename(&kept, &file).unwrap();
}

fn line(number: usize) -> String {
    format!("{number:0>200}")
}

fn expected(layout: Layout) -> Vec<String> {
    (if layout == Layout::Trimmed { TRIMMED } else { 0 }..RECORDS).map(line).collect()
}

fn produce(stage: &Stage, topic: &str, numbers: std::ops::Range<usize>) {
    let record = |n| format!("{{\"key\":\"{n}\",\"value\":\"{}\"}}\n", line(n));
    ask_with(stage, &format!("produce {topic} --json"), &String::from_iter(numbers.map(record)))
        .succeeded();
}

fn read(stage: &Stage, topic: &str) -> Vec<String> {
    let read = ask(stage, &format!("consume {topic} --from start --until end --json")).succeeded();
    let value =
        |line| serde_json::from_str::<Value>(line).unwrap()["value"].as_str().unwrap().to_owned();
    read.stdout.lines().map(value).collect()
}

fn health(stage: &Stage) -> Value {
    serde_json::from_str::<Value>(&ask(stage, "cluster health -o json").stdout).unwrap()["item"]
        .take()
}

fn strings(array: &Value) -> BTreeSet<String> {
    array.as_array().into_iter().flatten().map(|line| line.as_str().unwrap().to_owned()).collect()
}

fn ask(stage: &Stage, command: &str) -> Ended {
    ask_with(stage, command, "")
}

/// Runs a command through the last broker, which is not the damaged one.
fn ask_with(stage: &Stage, command: &str, input: &str) -> Ended {
    let address = stage.cluster.bootstrap().pop().unwrap();
    run_with(&Vec::from_iter(command.split(' ').chain(["-b", &address])), input.as_bytes())
}

fn files(dir: &Path, suffix: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    Vec::from_iter(BTreeSet::from_iter(
        paths.filter(|path| path.to_string_lossy().ends_with(suffix)),
    ))
}

fn remove(path: &Path) {
    if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }.unwrap();
}
