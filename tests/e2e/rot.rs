//! Bit flips in one broker's logs, indexes, checkpoints and votes under load. The broker must find
//! each one on its own, never serve corrupt data, and repair it.

mod view;

use std::collections::BTreeSet;
use std::fmt;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use tidelog_client::admin::NewTopic;
use tidelog_client::{Client, Offset, PartitionId, TopicPartition};

use crate::command::run;
use crate::stage::{PARTITIONS, Stage, TOPIC, acks_go_on, leader, rounds, until};
use crate::witness::Witness;

/// Scrub every second instead of every week.
const SCRUBBING: &str = "[storage]\nscrub_every = \"1s\"\nscrub_rate_max = \"1GiB\"\n";

/// Small enough that there are many segments.
const SEGMENT_BYTES: &str = "262144";

/// Send as fast as acks arrive, with few records in flight.
const PACE: (usize, Duration) = (200, Duration::ZERO);

/// The number of bits flipped per round.
const FLIPS: usize = 4;

/// One in this many flips targets an internal log. They are so small that a uniform choice would
/// rarely hit them.
const OWN_IN: u32 = 3;

/// The most rounds per cluster, because scrubbing slows down as the logs grow.
const ROUNDS_OF_CLUSTER: u32 = 9;

const GROUP: &str = "billing";

#[tokio::test(flavor = "multi_thread")]
async fn every_flipped_bit_is_found_and_mended_under_load() {
    let rounds = rounds(3);
    for done in (0..rounds).step_by(ROUNDS_OF_CLUSTER as usize) {
        one_cluster(ROUNDS_OF_CLUSTER.min(rounds - done)).await;
    }
}

async fn one_cluster(rounds: u32) {
    let mut stage = Stage::with(3, |setup| setup.settings = SCRUBBING.parse().unwrap()).await;
    stage.start_all().await;
    let client = stage.client().await;
    let topic = NewTopic::new(TOPIC.parse().unwrap()).partitions(PARTITIONS);
    let topic = topic.config("segment.bytes", SEGMENT_BYTES);
    for (_, created) in client.admin().create_topics([topic]).await.unwrap() {
        created.unwrap();
    }
    for partition in 0..PARTITIONS {
        leader(&client, partition).await;
    }
    let (load, acks) = stage.load_at(PACE).await;
    let witness = Witness::start(&stage.cluster.bootstrap()).await;
    acks_go_on(&load, 3_000).await;

    for round in 0..rounds {
        commit(&client, round).await;
        flips_are_mended(&mut stage, round % 3 == 2).await;
        acks_go_on(&load, 500).await;
        assert_eq!(committed(&client).await, Some(Offset(u64::from(round))));
    }
    stage.audit_with(load, &acks, witness).await;
    all_is_whole(&mut stage).await;
}

/// Flips bits on a random broker, which is either running or stopped.
async fn flips_are_mended(stage: &mut Stage, is_stopped: bool) {
    let id = stage.rng.random_range(1..4);
    let mut before = metric(stage, id, "tidelog_damage_found_total").await;
    if is_stopped {
        stage.cluster.broker_mut(id).kill().unwrap();
        before = 0.0;
    }
    let data = stage.cluster.broker(id).data_dir().to_owned();
    let flips: Vec<Flip> =
        (0..FLIPS).map(|_| Flip::anywhere(&mut stage.rng, &data, is_stopped)).collect();
    println!("broker {id}, stopped {is_stopped}, {flips:?}");
    stage.start_all().await;
    until("every flipped bit is mended", async || {
        !flips.iter().any(|flip| flip.fate() == Fate::Stands)
            && metric(stage, id, "tidelog_replicas_out").await == 0.0
    })
    .await;
    let mended: Vec<_> = flips.iter().filter(|flip| flip.fate() == Fate::Mended).collect();
    // A rebuilt replica counts once, however many of its files were corrupt.
    let counted = mended.iter().filter(|flip| flip.is_counted);
    let replicas: BTreeSet<_> = counted.map(|flip| flip.path.parent()).collect();
    let mut found = 0.0;
    until("what was mended is counted as found", async || {
        // The metric counts from the broker's start.
        found = metric(stage, id, "tidelog_damage_found_total").await - before;
        found >= replicas.len() as f64
    })
    .await;
    println!("figure flips under load: {FLIPS}");
    println!("figure flips mended to the bit: {}", mended.len());
    println!("figure damaged places found under load: {found}");
}

async fn all_is_whole(stage: &mut Stage) {
    // A full restart verifies that no broker has lost its votes.
    stage.cluster.kill_all().unwrap();
    stage.start_all().await;
    // All logs on each disk, both user and internal, must now be intact.
    for id in 1..=3 {
        let data = stage.cluster.broker(id).data_dir();
        let logs = [Whose::Users, Whose::Cluster].map(|whose| replicas(data, whose).concat());
        let bytes: u64 = logs.concat().iter().map(|(_, bytes)| bytes).sum();
        until("everything was read again", async || {
            metric(stage, id, "tidelog_scrubbed_bytes_total").await >= bytes as f64
        })
        .await;
        assert_eq!(metric(stage, id, "tidelog_damage_found_total").await, 0.0, "broker {id}");
    }
    for partition in 0..PARTITIONS {
        let (name, bootstrap) =
            (format!("{TOPIC}/{partition}"), stage.cluster.bootstrap().join(","));
        let told = run(&["partition", "scrub", &name, "-b", &bootstrap]).succeeded().stdout;
        assert!(told.contains("none"), "{told}");
    }
}

/// Commits an offset, so that the coordinator's log grows.
async fn commit(client: &Client, round: u32) {
    let partition = TopicPartition { topic: TOPIC.parse().unwrap(), partition: PartitionId(0) };
    let offsets = [(partition, Offset(u64::from(round)))];
    for (_, done) in client.admin().commit_group_offsets(GROUP, offsets).await.unwrap() {
        done.unwrap();
    }
}

async fn committed(client: &Client) -> Option<Offset> {
    let group = client.admin().describe_group(GROUP).await.unwrap();
    Some(group.partitions.first()?.committed.as_ref()?.offset)
}

async fn metric(stage: &Stage, id: u32, name: &str) -> f64 {
    let metrics = stage.cluster.broker(id).scraper().metrics().await.unwrap();
    *metrics.get(name).unwrap_or_else(|| panic!("{name}: {metrics:?}"))
}

/// A bit that was flipped.
struct Flip {
    path: PathBuf,
    at: u64,
    /// The byte before and after the flip.
    bytes: (u8, u8),
    /// Kept open so that its inode number cannot be reused.
    file: File,
    /// Whether the broker must count it as corruption. Indexes and votes may be rewritten before
    /// they are checked, and a killed broker's last writes look like torn writes.
    is_counted: bool,
}

/// The current state of a flipped bit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Stands,
    /// The original byte was restored.
    Mended,
    /// The file was rewritten or deleted.
    Replaced,
}

impl fmt::Debug for Flip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.path.display(), self.at)
    }
}

impl Flip {
    /// Flips a random bit of written data. Skips the votes of a stopped broker, which would
    /// correctly stay out of the cluster if it lost them.
    fn anywhere(rng: &mut StdRng, data: &Path, is_stopped: bool) -> Self {
        let whose = if rng.random_ratio(1, OWN_IN) { Whose::Cluster } else { Whose::Users };
        loop {
            let mut files = replicas(data, whose).concat();
            if whose == Whose::Cluster && !is_stopped {
                files.extend(with_length(data.join("votes.log")));
            }
            if let Ok(Some(flip)) = Self::within(rng, &files, is_stopped) {
                return flip;
            }
        }
    }

    /// Flips a random bit in `files`. Returns `None` if it hit preallocated space after the last
    /// entry, or the block that a running broker rewrites from memory with its next append.
    fn within(
        rng: &mut StdRng,
        files: &[(PathBuf, u64)],
        is_stopped: bool,
    ) -> io::Result<Option<Self>> {
        let (path, at) = place(rng, files);
        let file = File::options().read(true).write(true).open(&path)?;
        let mut rest = vec![0; file.metadata()?.len().saturating_sub(at) as usize];
        file.read_exact_at(&mut rest, at)?;
        let is_segment =
            path.extension().is_some_and(|it| it == "log") && !path.ends_with("votes.log");
        let is_closed = files.iter().any(|(other, _)| is_before(&path, other));
        let is_rewritten = is_segment && !is_closed && !is_stopped;
        let spared = if is_rewritten { 4096 - at as usize % 4096 } else { 0 };
        if rest.iter().skip(spared).all(|byte| *byte == 0) {
            return Ok(None);
        }
        let damaged = rest[0] ^ 1 << rng.random_range(0..8);
        file.write_all_at(&[damaged], at)?;
        let is_counted = is_segment && (!is_stopped || is_closed);
        Ok(Some(Self { path, at, bytes: (rest[0], damaged), file, is_counted }))
    }

    fn fate(&self) -> Fate {
        let Ok(now) = File::open(&self.path) else { return Fate::Replaced };
        let mut byte = [self.bytes.0 ^ self.bytes.1];
        now.read_at(&mut byte, self.at).unwrap();
        let is_same = now.metadata().unwrap().ino() == self.file.metadata().unwrap().ino();
        match byte[0] {
            byte if byte == self.bytes.0 => Fate::Mended,
            byte if byte == self.bytes.1 && is_same => Fate::Stands,
            _ => Fate::Replaced,
        }
    }
}

/// Picks a byte uniformly from files with the given lengths.
fn place(rng: &mut StdRng, files: &[(PathBuf, u64)]) -> (PathBuf, u64) {
    let mut at = rng.random_range(0..files.iter().map(|(_, bytes)| bytes).sum());
    for (path, bytes) in files {
        match at.checked_sub(*bytes) {
            Some(left) => at = left,
            None => return (path.clone(), at),
        }
    }
    unreachable!("it is within one of them")
}

/// Flips one bit somewhere in files of the given lengths.
#[cfg(tidelog_faults)]
pub(crate) fn flip(rng: &mut StdRng, files: &[(PathBuf, u64)]) {
    let (path, at) = place(rng, files);
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    byte[0] ^= 1 << rng.random_range(0..8);
    file.write_all_at(&byte, at).unwrap();
}

/// The files of each partition that are no longer written to, with their lengths. Their entries are
/// below the durable mark or followed by valid entries, so the broker treats a flip there as
/// corruption rather than an incomplete write.
#[cfg(tidelog_faults)]
pub(crate) fn settled_files(data: &Path) -> Vec<(PathBuf, u64)> {
    let settled = |files: Vec<(PathBuf, u64)>| {
        let newest = files.iter().map(|(path, _)| path.clone()).max().unwrap_or_default();
        let is_index = |path: &Path| path.extension().is_some_and(|it| it == "idx");
        files.into_iter().filter(move |(path, _)| !is_index(path) && is_before(path, &newest))
    };
    replicas(data, Whose::Users).into_iter().flat_map(settled).collect()
}

/// Whether `other` belongs to a later segment of the same replica.
fn is_before(path: &Path, other: &Path) -> bool {
    other.parent() == path.parent() && other.file_stem() > path.file_stem()
}

/// User or internal logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Whose {
    Users,
    /// The metadata and the group coordinators.
    Cluster,
}

/// The segments, indexes and checkpoints of each replica, with their lengths.
fn replicas(data: &Path, whose: Whose) -> Vec<Vec<(PathBuf, u64)>> {
    let mut replicas = Vec::new();
    for dir in fs::read_dir(data).unwrap() {
        let dir = dir.unwrap().path();
        let name = dir.file_name().unwrap().to_str().unwrap();
        // The ids of internal topics start with zeros.
        let owner = match name.split('-').next() {
            Some("metadata" | "00000000") => Whose::Cluster,
            _ => Whose::Users,
        };
        let is_replica = name == "metadata" || name.split('-').count() == 6;
        if !dir.is_dir() || !is_replica || owner != whose {
            continue;
        }
        let paths = fs::read_dir(&dir).unwrap().map(|file| file.unwrap().path());
        let is_live = |path: &PathBuf| {
            path.extension()
                .is_some_and(|it| ["log", "start", "idx"].iter().any(|live| it == *live))
        };
        // The broker may delete a file at any moment.
        let files = paths.filter(is_live).filter_map(with_length);
        replicas.push(files.collect());
    }
    replicas
}

fn with_length(path: PathBuf) -> Option<(PathBuf, u64)> {
    let bytes = fs::metadata(&path).ok()?.len();
    Some((path, bytes))
}
