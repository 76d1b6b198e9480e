//! Checks that data directories in every earlier format stay readable. Each directory next to this
//! file holds one broker's `data`, the command output at the time (`answers.txt`), and the format
//! versions (`formats.txt`). From folder 5 on, `kafka.txt` describes what Kafka clients stored. From
//! folder 7 on, `security.txt` describes the users, tokens, ACLs and quotas. From folder 8 on, the
//! data has transactions, from folder 9 on, queues, from folder 12 on, priorities, from folder 13
//! on, mirrors, and from folder 14 on, tiered topics with their `bucket`. Folder 15 adds a merged
//! segment, folder 16 the users of routes, folder 17 claims and recovery points, folder 18 the
//! ledgers of mirrors, folder 19 a metadata snapshot in the tagged layout, with reports, and folder 20
//! the fields of the safe defaults. `clusters` has three brokers of each release: see `raise`.
//!
//! When a format changes, `what_is_written_now_is_among_them` fails, and `UPDATE=1 cargo test
//! --workspace --test e2e formats` adds a new directory. Never modify a released one.

mod backup;
mod defaults;
mod events;
mod journal;
mod kafka;
mod mirrors;
mod queues;
mod raise;
mod security;
mod tiering;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tidelog_log::disk::OsDisk;
use tidelog_log::dump;
use tidelog_types::FeatureLevels;
use tokio::time::sleep;

use crate::command::{Ended, run, run_with};
use crate::stage::{Stage, WAIT_MAX, until};

/// Commands whose output depends only on the stored data.
const QUESTIONS: [&[&str]; 6] = [
    &["topic", "list"],
    &["topic", "config", "orders"],
    &["consume", "orders", "--until", "end", "--json"],
    &["consume", "brief", "--until", "end", "--json"],
    &["group", "list"],
    &["group", "seek", "readers", "--to", "end", "--dry-run"],
];

/// An extra command for data directories with a compacted topic.
const OF_VIEWS: &[&str] = &["consume", "views", "--until", "end", "--json"];

/// The number of keys in the compacted topic.
const KEYS: usize = 4;

/// The formats whose versions go into `formats.txt`. File headers are not enough, because snapshots
/// are embedded in other files.
const ON_DISK: [&str; 7] = [
    "archive\t",
    "segment\t",
    "start point\t",
    "votes\t",
    "metadata snapshot\t",
    "partition snapshot\t",
    "group snapshot\t",
];

/// The codecs of the stored batches. A new codec needs a new folder, like a new format.
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

/// The size of the header that identifies a log file's type and format version.
const HEAD_BYTES: usize = 12;

#[tokio::test(flavor = "multi_thread")]
async fn data_of_every_format_is_read() {
    let folders = folders();
    assert!(!folders.is_empty(), "no folder in {}", home().display());
    for folder in folders {
        let mut stage = Stage::with(1, |_| ()).await;
        copy(&folder.join("data"), stage.cluster.broker(1).data_dir());
        let secured = fs::read_to_string(folder.join("security.txt")).ok();
        let mut variables = if secured.is_some() { security::variables() } else { BTreeMap::new() };
        variables.extend(tiering::copy_bucket(&folder, &stage));
        let kafka_address = kafka::enable(&mut stage, variables);
        stage.start_all().await;
        let expected = fs::read_to_string(folder.join("answers.txt")).unwrap();
        let answers = answers(&stage, expected.contains(&OF_VIEWS.join(" ")));
        assert_eq!(on_disk(&answers), on_disk(&expected), "{}", folder.display());
        if let Ok(expected) = fs::read_to_string(folder.join("kafka.txt")) {
            let answers = kafka::answers(&stage, &kafka_address).await;
            assert_eq!(on_disk(&answers), on_disk(&expected), "{}", folder.display());
        }

        if let Some(expected) = secured {
            assert_eq!(security::answers(&stage, &folder.join("secrets")), expected);
        }
        if expected.contains(transactions::IN_LOG) {
            transactions::check(&stage, &kafka_address).await;
        }
        if expected.contains(queues::IN_LOG) {
            queues::check(&stage);
        }
        if expected.contains(queues::URGENT) {
            queues::check_priorities(&stage);
        }
        if expected.contains(events::IN_LOG) {
            events::check(&stage);
        }

        if expected.contains(defaults::IN_LOG) {
            defaults::check(&stage);
        }
        if expected.contains(mirrors::IN_LOG) {
            mirrors::check(&stage, &expected);
        }
        if folder.file_name().unwrap().to_str().unwrap().parse::<u32>().unwrap() >= 19 {
            mirrors::check_reports(&stage);
        }

        if expected.contains(tiering::IN_LOG) {
            tiering::check(&stage);
            tiering::check_restore(&folder).await;
        }

        // The log must also accept writes, starting at the next offset.
        let records = expected.lines().filter(|line| line.contains("\"orders\"")).count();
        let told = ask(&stage, &["produce", "orders", "-p", "0"], b"one more\n").stdout;
        assert!(told.contains(&records.to_string()), "{told}, not after {records}");
        stage.cluster.kill_all().unwrap();
        stage.start_all().await;
        let read = ask(&stage, &["consume", "orders", "--until", "end", "--json"], b"").stdout;
        assert_eq!(read.lines().count(), records + 1, "{read}");
        assert!(read.lines().last().unwrap().contains("one more"), "{read}");
        ask(&stage, &["group", "seek", "readers", "--to", "start", "--yes"], b"");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_compacted_topics_of_every_release_are_merged_after_the_raise() {
    for folder in ["3", "10", "14"].map(|name| home().join(name)) {
        let quick = "storage.clean_every = '100ms'".parse().unwrap();
        let mut stage = Stage::with(1, |setup| setup.settings = quick).await;
        copy(&folder.join("data"), stage.cluster.broker(1).data_dir());
        let mut variables = if folder.join("security.txt").exists() {
            security::variables()
        } else {
            BTreeMap::new()
        };
        variables.extend(tiering::copy_bucket(&folder, &stage));
        kafka::enable(&mut stage, variables);
        assert!(!has_merged_segment(&stage), "the release could not open this");
        stage.start_all().await;
        let before = ask(&stage, OF_VIEWS, b"").stdout;
        until("a segment is merged", async || has_merged_segment(&stage)).await;
        stage.cluster.kill_all().unwrap();
        stage.start_all().await;
        assert_eq!(ask(&stage, OF_VIEWS, b"").stdout, before);
    }
}

/// Users have data in these formats, so their samples must stay.
#[test]
fn the_formats_of_every_release_have_a_sample() {
    let releases = [
        ("09ebec9", "3", 1, "metadata snapshot\t4\ngroup snapshot\t1\n"),
        ("feaf9230", "10", 1, "metadata snapshot\t9\npartition snapshot\t4\ngroup snapshot\t3\n"),
        (
            "a046c4bb",
            "14",
            1,
            "metadata snapshot\t13\npartition snapshot\t8\ngroup snapshot\t4\narchive\t1\n",
        ),
        (
            "bb893e2c",
            "18",
            2,
            "metadata snapshot\t16\npartition snapshot\t8\ngroup snapshot\t4\narchive\t2\n",
        ),
        (
            "2d03d564",
            "19",
            2,
            "metadata snapshot\t26\npartition snapshot\t26\ngroup snapshot\t26\narchive\t26\n",
        ),
    ];
    for (release, folder, segment, snapshots) in releases {
        let formats = fs::read_to_string(home().join(folder).join("formats.txt")).unwrap();
        let expected = format!("segment\t{segment}\nstart point\t1\nvotes\t1\n{snapshots}");
        assert!(formats.starts_with(&expected), "{release}: {formats}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_written_now_is_among_them() {
    // With one coordinator, one snapshot holds all groups.
    let quick = "[storage]\nclean_every = \"200ms\"\ncommands_segment = \"14KiB\"\n\
                 [groups]\ncoordinators = 1\n";
    let mut stage = Stage::with(1, |setup| setup.settings = quick.parse().unwrap()).await;
    let source = mirrors::Source::start().await;
    let variables = security::variables()
        .into_iter()
        .chain([source.variable(), tiering::variable(&stage)])
        .collect();
    let kafka_address = kafka::enable(&mut stage, variables);
    stage.start_all().await;
    remove_a_broker(&mut stage).await;
    let secrets = tempfile::tempdir().unwrap();
    let answers = write(&stage, &kafka_address, secrets.path(), &source).await;
    let security_answers = security::answers(&stage, secrets.path());
    let kafka_answers = kafka::answers(&stage, &kafka_address).await;
    stage.cluster.stop_all(WAIT_MAX).await.unwrap();
    let data = stage.cluster.broker(1).data_dir();
    let (formats, newest) = (formats(), folders().pop());
    let is_same = |newest: &PathBuf| {
        let of_newest = fs::read_to_string(newest.join("formats.txt")).unwrap_or_default();
        of_newest == formats && heads(&newest.join("data")) == heads(data)
    };
    if newest.as_ref().is_some_and(is_same) {
        return;
    }
    assert!(
        std::env::var_os("UPDATE").is_some(),
        "a format has changed: UPDATE=1 adds a folder to {}",
        home().display()
    );
    let names = [
        kafka::IN_LOG,
        security::IN_LOG,
        transactions::IN_LOG,
        queues::IN_LOG,
        events::IN_LOG,
        defaults::IN_LOG,
        mirrors::IN_LOG,
        tiering::IN_LOG,
    ];
    let is_log_only = !names.iter().any(|name| in_snapshot(data, "", name));
    assert!(is_log_only, "a snapshot has replaced the last log entries: run the test again");
    let folder = home().join((folders().len() + 1).to_string());
    copy(data, &folder.join("data"));
    copy(&tiering::bucket(&stage), &folder.join("bucket"));
    fs::write(folder.join("answers.txt"), answers).unwrap();
    fs::write(folder.join("kafka.txt"), kafka_answers).unwrap();
    fs::write(folder.join("security.txt"), security_answers).unwrap();
    copy(secrets.path(), &folder.join("secrets"));
    fs::write(folder.join("formats.txt"), formats).unwrap();
}

/// The on-disk formats and their versions.
fn formats() -> String {
    let told = run(&["version"]).succeeded().stdout;
    let is_on_disk = |line: &&str| ON_DISK.iter().any(|name| line.starts_with(name));
    let codecs = format!("codecs\t{}", CODECS.join(" "));
    // A level adds tagged fields without changing a format's version.
    let level = format!("feature level\t{}", FeatureLevels::SUPPORTED.max);
    let lines = told.lines().filter(is_on_disk).chain([&codecs[..], &level[..]]);
    lines.map(|line| format!("{line}\n")).collect()
}

/// Adds and removes a broker, so that the metadata holds the time of a removal.
async fn remove_a_broker(stage: &mut Stage) {
    let first = stage.cluster.broker(1).ports().client_address();
    // The first audit event creates the audit topic, which must not get a replica on the new broker.
    run(&["cluster", "drain", "1", "--cancel", "-b", &first]).succeeded();
    let has_audit_topic = async || run(&["topic", "describe", "__audit", "-b", &first]).code == 0;
    crate::stage::until("the audit topic exists", has_audit_topic).await;
    let id = stage.join().await;
    run(&["cluster", "drain", &id.to_string(), "-b", &first]).succeeded();
    stage.cluster.broker_mut(id).kill().unwrap();
    run(&["cluster", "remove", &id.to_string(), "--yes", "-b", &first]).succeeded();
}

/// Writes data of every kind to a new cluster and returns the output of the commands.
async fn write(
    stage: &Stage,
    kafka_address: &str,
    secrets: &Path,
    source: &mirrors::Source,
) -> String {
    let small = "segment.bytes=4096";
    ask(stage, &["topic", "create", "orders", "-c", small], b"");
    ask(stage, &["topic", "create", "brief", "-c", small, "-c", "retention.bytes=4096"], b"");
    ask(stage, &["topic", "create", "gone"], b"");
    ask(stage, &["topic", "delete", "gone", "--yes"], b"");
    ask(stage, &["topic", "config", "orders", "--set", "retention.ms=-1"], b"");
    for codec in CODECS {
        let lines: String = (0..40).map(|n| format!("{codec} order {n}: a dozen eggs\n")).collect();
        let args = ["produce", "orders", "-k", codec, "-H", "kind=order", "-z", codec];
        ask(stage, &args, lines.as_bytes());
    }
    ask(stage, &["produce", "orders", "-k", "none", "--tombstone"], b"");
    ask(stage, &["consume", "orders", "-g", "readers", "-n", "25"], b"");
    for number in 0..20 {
        let line = format!("{number}: {}\n", "brief ".repeat(100));
        ask(stage, &["produce", "brief"], line.as_bytes());
    }
    compacted(stage).await;
    security::write(stage, secrets, security::IN_SNAPSHOT);
    transactions::write(stage, kafka_address, transactions::IN_SNAPSHOT).await;
    queues::write(stage, queues::IN_SNAPSHOT).await;
    queues::write_priorities(stage, queues::IN_SNAPSHOT);
    events::write(stage, events::IN_SNAPSHOT);
    defaults::write(stage, defaults::IN_SNAPSHOT);
    mirrors::write(stage, source, mirrors::IN_SNAPSHOT).await;
    tiering::write(stage, tiering::IN_SNAPSHOT);
    kafka::write(stage, kafka_address, kafka::IN_SNAPSHOT).await;
    snapshots(stage).await;
    kafka::write(stage, kafka_address, kafka::IN_LOG).await;
    transactions::write(stage, kafka_address, transactions::IN_LOG).await;
    queues::write(stage, queues::IN_LOG).await;
    queues::write_priorities(stage, queues::IN_LOG);
    events::write(stage, events::IN_LOG);
    defaults::write(stage, defaults::IN_LOG);
    mirrors::write(stage, source, mirrors::IN_LOG).await;
    tiering::write(stage, tiering::IN_LOG);
    security::write(stage, secrets, security::IN_LOG);
    answers(stage, true)
}

/// Writes until the metadata and coordinator logs start with a snapshot that has the Kafka state.
async fn snapshots(stage: &Stage) {
    let data = stage.cluster.broker(1).data_dir();
    let [_, last_group] = kafka::groups(kafka::IN_SNAPSHOT);
    // Each log stops at its own snapshot, which leaves a whole segment for the later entries.
    until("the metadata has a snapshot", async || {
        for _ in 0..2 {
            ask(stage, &["topic", "config", "orders", "--set", "retention.ms=-1"], b"");
        }
        in_snapshot(data, "/metadata/", kafka::IN_SNAPSHOT)
    })
    .await;
    until("the coordinator has a snapshot", async || {
        for to in ["start", "end"] {
            ask(stage, &["group", "seek", "readers", "--to", to, "--yes"], b"");
        }
        in_snapshot(data, "/00000000-0000-0000-0000-000000000001-", &last_group)
    })
    .await;
}

/// Whether `name` occurs in a snapshot whose path contains `log`.
fn in_snapshot(data: &Path, log: &str, name: &str) -> bool {
    let is_start = |path: &PathBuf| path.extension().is_some_and(|kind| kind == "start");
    let starts = files(data).into_iter().filter(is_start);
    // The broker may delete a snapshot after it was listed.
    let of_log = starts.filter(|path| path.to_string_lossy().contains(log));
    of_log.flat_map(fs::read).any(|bytes| String::from_utf8_lossy(&bytes).contains(name))
}

/// Creates a topic and waits until it is compacted.
async fn compacted(stage: &Stage) {
    let compact = ["cleanup.policy=compact", "segment.ms=1", "min.cleanable.dirty.ratio=0"];
    let configs = compact.into_iter().flat_map(|config| ["-c", config]);
    let create: Vec<&str> = ["topic", "create", "views"].into_iter().chain(configs).collect();
    ask(stage, &create, b"");
    let mut number = 0;
    until("most records are taken out", async || {
        for _ in 0..KEYS {
            number += 1;
            let key = number % KEYS;
            let line = format!("{{\"key\":\"k{key}\",\"value\":\"view {number}\"}}\n");
            ask(stage, &["produce", "views", "--json"], line.repeat(3).as_bytes());
        }
        sleep(Duration::from_millis(500)).await;
        ask(stage, OF_VIEWS, b"").stdout.lines().count() < number
    })
    .await;
    until("a segment is merged", async || has_merged_segment(stage)).await;
    // Turn compaction off, so that the data does not change on the next start.
    let set = ["--set", "cleanup.policy=delete", "--set", "retention.ms=-1"];
    ask(stage, &[&["topic", "config", "views"], &set[..]].concat(), b"");
    sleep(Duration::from_secs(1)).await;
}

fn has_merged_segment(stage: &Stage) -> bool {
    let files = files(stage.cluster.broker(1).data_dir());
    let logs = files.iter().filter(|path| path.extension().is_some_and(|kind| kind == "log"));
    logs.flat_map(|path| dump::segment(&OsDisk, path)).any(|segment| segment.merged_end().is_some())
}

fn answers(stage: &Stage, of_views: bool) -> String {
    let answer = |question: &&[&str]| {
        let told = ask(stage, question, b"").stdout;
        format!("$ tidelog {}\n{told}\n", question.join(" "))
    };
    QUESTIONS.iter().chain(of_views.then_some(&OF_VIEWS)).map(answer).collect()
}

/// Removes configs with default values from the output, because newer versions may add some. They may also
/// give a config an effect.
fn on_disk(answers: &str) -> String {
    let said = answers.lines().filter(|line| !line.split('\t').any(|field| field == "default"));
    said.map(|line| format!("{}\n", line.replace("\tno effect", "\t-"))).collect()
}

fn ask(stage: &Stage, question: &[&str], input: &[u8]) -> Ended {
    let bootstrap = stage.cluster.bootstrap().join(",");
    let asked = [question, &["-b", &bootstrap]].concat();
    if input.is_empty() { run(&asked).succeeded() } else { run_with(&asked, input).succeeded() }
}

fn home() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/e2e/formats")
}

/// The fixture directories, oldest format first.
fn folders() -> Vec<PathBuf> {
    let entries = fs::read_dir(home()).unwrap().map(|entry| entry.unwrap().path());
    let number = |path: &PathBuf| path.file_name()?.to_str()?.parse::<u32>().ok();
    let mut folders: Vec<PathBuf> = entries.filter(|path| number(path).is_some()).collect();
    folders.sort_by_key(number);
    folders
}

/// The header bytes of each file type.
fn heads(data: &Path) -> BTreeSet<(String, Vec<u8>)> {
    let of_log = |path: &PathBuf| {
        let of_segment = |kind| kind == "log" || kind == "idx" || kind == "start";
        path.ends_with("compacted") || path.extension().is_some_and(of_segment)
    };
    let files = files(data).into_iter().filter(of_log);
    let head = |path: PathBuf| {
        let votes = path.file_stem().is_some_and(|stem| stem == "votes");
        let kind = match path.extension() {
            _ if votes => "votes".into(),
            Some(extension) => extension.to_owned(),
            None => path.file_name().unwrap().to_owned(),
        };
        let bytes = fs::read(&path).unwrap();
        (kind.into_string().unwrap(), bytes[..HEAD_BYTES.min(bytes.len())].to_vec())
    };
    files.map(head).collect()
}

/// Copies a data directory.
fn copy(from: &Path, to: &Path) {
    for path in files(from) {
        let target = to.join(path.strip_prefix(from).unwrap());
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        fs::copy(&path, &target).unwrap();
    }
}

/// Files that the broker recreates: the index and the metadata view, which are derived from logs,
/// and the lock file.
const MADE_AGAIN: [&str; 4] = ["index", "view", "view.aside", "lock"];

/// All files under `dir`, except those in [`MADE_AGAIN`].
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let kept = entries.filter(|path| !MADE_AGAIN.iter().any(|name| path.ends_with(name)));
    kept.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}
