//! `tidelog topic export`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde::Serialize;
use tidelog_client::admin::{ConfigSource, OffsetAt, TopicDescription};
use tidelog_client::{Client, ErrorCode, Isolation, Position, ReadError};
use tidelog_terminal::connection::{connect, describe_latest, offsets};
use tidelog_terminal::moment::now;
use tidelog_terminal::record::conversion::consumed;
use tidelog_terminal::{Column, Failure, Globals, Interrupt, Outcomes, Waiting, Zone};
use tidelog_types::{CollectTree, Offset, TopicName, TopicPartition, Tree};

use super::args::ExportArgs;
use super::dead_letters::{self, DeadLetterQueue};
use super::format::{Commit, End, Head, PartitionEnd};
use super::progress::Progress;
use super::schemas::SchemaIds;
use super::target::{Draft, failed, files, is_directory, is_stdio, write_error};
use super::writer::Writer;
use super::{format_version, groups, queues, stored};

const BUFFER_BYTES: usize = 256 << 10;

/// The most additional reads of a compacted topic. Transaction markers leave gaps too, so without a
/// limit, the export of a topic that keeps getting transactions would never end.
const FOLLOW_UPS_MAX: usize = 32;

/// The result of exporting one topic.
#[derive(Debug, Serialize)]
struct Exported {
    topic: String,
    file: PathBuf,
    bytes: u64,
    records: u64,
    /// The number of committed offsets in the file.
    groups: u64,
    partitions: Vec<PartitionEnd>,
}

const COLUMNS: &[Column] = &[
    Column::text("TOPIC"),
    Column::number("PARTITIONS"),
    Column::number("RECORDS"),
    Column::number("GROUP-OFFSETS"),
    Column::number("BYTES"),
    Column::text("FILE"),
];

/// Writes a file for each topic.
pub async fn run(globals: &Globals, args: &ExportArgs) -> Result<ExitCode, Failure> {
    let mut topics = args.topics.clone();
    topics.sort();
    topics.dedup();
    let client = connect(globals).await?;
    let snapshots = take_snapshots(globals, &client, args, &topics).await?;
    let files = files(&args.to, &Vec::from_iter(snapshots.keys().cloned()))?;
    let mut interrupt = Interrupt::listen()?;
    let mut outcomes = Outcomes::default();
    let mut all = Vec::new();
    let has_dead_letters = snapshots.len() > topics.len();
    for ((topic, snapshot), file) in snapshots.into_iter().zip(&files) {
        let export = Export { client: &client, args, topic: &topic, file };
        let exported = async { export.run(&snapshot?, &mut interrupt).await }.await;
        let named = |failure: Failure| failure.at(|why| format!("export of {topic}: {why}"));
        all.extend(outcomes.record(exported.map_err(named)));
        if interrupt.is_requested() {
            break;
        }
    }
    // A queue and its dead letters are one backup. A part of it would also keep a retry from starting.
    if has_dead_letters && all.len() < files.len() {
        all.clear();
        for file in files.iter().filter(|file| file.exists()) {
            fs::remove_file(file).map_err(|error| failed("remove", file, &error))?;
        }
    }
    // With `--to -`, stdout holds the backup and nothing else.
    if !all.is_empty() && !is_stdio(&args.to) {
        globals.output().table("topic.export", &all, COLUMNS, Exported::cells)?;
    }
    outcomes.finish()
}

/// A topic's definition, and the progress of its groups and queues.
struct Snapshot {
    head: Head,
    commits: Vec<Commit>,
}

/// Takes a snapshot of each of the `named` topics, and of each topic that holds their dead letters.
///
/// All snapshots precede the first end offset that the export reads. So the files have every record that a
/// consumer had read, and every output and dead letter that it had written, when it made that progress.
async fn take_snapshots(
    globals: &Globals,
    client: &Client,
    args: &ExportArgs,
    named: &[TopicName],
) -> Result<BTreeMap<TopicName, Result<Snapshot, Failure>>, Failure> {
    let version = format_version(client).await?;
    let targets = match args.dead_letters {
        true => DeadLetterQueue::find(client, named).await?,
        false => Vec::new(),
    };
    let mut snapshots = BTreeMap::new();
    // Dead-letter queues go first, or a letter that is redriven in between would be finished in both files.
    for topic in targets.iter().rev().map(|target| &target.topic).chain(named) {
        if !snapshots.contains_key(topic) {
            let snapshot = Snapshot::take(globals, client, args, topic, version).await;
            snapshots.insert(topic.clone(), snapshot);
        }
    }
    let mut needed = BTreeSet::from_items(named);
    for target in &targets {
        let topic = &target.topic;
        if needed.contains(topic) || !target.has_letters().await? {
            continue;
        } else if !is_directory(&args.to, named.len()) {
            let message =
                format!("topic {topic} holds dead letters, which need a file of their own");
            return Err(Failure::new(message).next_step(format!(
                "nothing was exported: pass --to DIR/, or {} to leave them out",
                dead_letters::CONSENT
            )));
        }
        needed.insert(topic);
    }
    snapshots.retain(|topic, _| needed.contains(topic));
    Ok(snapshots)
}

impl Snapshot {
    async fn take(
        globals: &Globals,
        client: &Client,
        args: &ExportArgs,
        topic: &TopicName,
        version: u32,
    ) -> Result<Self, Failure> {
        let mut described = describe_latest(client, std::slice::from_ref(topic)).await?;
        let info = described.pop().expect("there is one result per topic").1?;
        let mut head = head(&info, &client.cluster_id(), version);
        head.queues = queues::export(globals, client, &head).await?;
        let commits = match args.groups {
            true => groups::committed(client, topic).await.map_err(|failure| {
                failure.next_step("pass --groups=false to leave out the committed offsets")
            })?,
            false => Vec::new(),
        };
        Ok(Self { head, commits })
    }
}

/// The export of one topic.
struct Export<'a> {
    client: &'a Client,
    args: &'a ExportArgs,
    topic: &'a TopicName,
    file: &'a Path,
}

impl Export<'_> {
    async fn run(
        &self,
        snapshot: &Snapshot,
        interrupt: &mut Interrupt,
    ) -> Result<Exported, Failure> {
        let draft = if is_stdio(self.file) { None } else { Some(Draft::create(self.file)?) };
        let out: Box<dyn Write> = match &draft {
            Some(draft) => Box::new(draft.file()),
            None => Box::new(io::stdout()),
        };
        let interrupted = match draft {
            Some(_) => "interrupted, no file was created",
            None => "interrupted, the output is incomplete",
        };
        let out = BufWriter::with_capacity(BUFFER_BYTES, out);
        let written = interrupt.race(self.write(snapshot, out)).await;
        let (end, bytes) = written.ok_or_else(|| Failure::new(interrupted))??;
        if let Some(draft) = draft {
            draft.publish(&end)?;
        }
        let End { records, groups, partitions, .. } = end;
        let (topic, file) = (self.topic.to_string(), self.file.to_owned());
        Ok(Exported { topic, file, bytes, records, groups, partitions })
    }

    /// Writes the whole backup, and returns its end marker and its size in bytes.
    async fn write(&self, snapshot: &Snapshot, out: impl Write) -> Result<(End, u64), Failure> {
        let Snapshot { head, commits } = snapshot;
        let partitions = stored::partitions(self.topic, head.partitions as usize);
        let mut ends = self.stable_ends(&partitions).await?;
        let starts = offsets::list(self.client, &partitions, OffsetAt::Earliest).await?;
        // Retention may have passed the end since.
        ends.iter_mut().zip(&starts).for_each(|(end, start)| *end = (*start).max(*end));
        let write_error = write_error(self.file);

        let mut schema_ids = SchemaIds::default();
        let mut writer = Writer::begin(out, head).map_err(&write_error)?;
        commits.iter().try_for_each(|commit| writer.commit(commit)).map_err(&write_error)?;
        let latest = offsets::look_up(self.client, &partitions, OffsetAt::Latest).await?;
        let total = latest
            .iter()
            .zip(starts.iter().zip(&ends))
            .map(|(latest, (start, end))| latest.gaps.records_in(*start..*end));
        let mut progress = Progress::new("exporting", total.sum());
        let bounds = starts.into_iter().zip(ends.clone()).enumerate();
        let mut passes: Vec<Pass> = bounds
            .map(|(index, (start, end))| Pass { index, from: Position::Earliest, start, end })
            .collect();
        let is_compacted =
            !offsets::compacted_topics(&self.client.admin(), [self.topic.clone()].into())
                .await?
                .is_empty();
        let mut follow_ups_left = if is_compacted { FOLLOW_UPS_MAX } else { 0 };
        loop {
            let mut counts = vec![0; partitions.len()];
            let ranges =
                passes.iter().map(|pass| (partitions[pass.index].clone(), pass.from, pass.end));
            let mut reader = stored::reader(self.client, ranges).await?;
            while let Some(record) = reader.recv().await.map_err(explain_read_error)? {
                counts[record.partition.0 as usize] += 1;
                let record = consumed(record);
                schema_ids.add(record.content.key.as_deref());
                schema_ids.add(record.content.value.as_deref());
                writer.record(&record).map_err(&write_error)?;
                if progress.step() {
                    // Yield to the async runtime, so that Ctrl-C is noticed. The loop would
                    // otherwise never yield while records keep arriving.
                    tokio::task::yield_now().await;
                }
            }
            passes.retain(|pass| counts[pass.index] < pass.end.0.saturating_sub(pass.start.0));
            if passes.is_empty() || follow_ups_left == 0 {
                break;
            }
            follow_ups_left -= 1;
            passes = self.follow_up(&partitions, passes).await?;
            if passes.is_empty() {
                break;
            }
            passes.iter().for_each(|pass| ends[pass.index] = pass.end);
        }
        if self.args.schemas {
            let saved = schema_ids.save(self.client, self.topic, head.tidelog_backup).await;
            (writer.schemas, writer.subjects) = saved.map_err(|failure| {
                failure
                    .at(|why| format!("cannot read the records' schemas: {why}"))
                    .next_step("pass --schemas=false to leave them out")
            })?;
        }
        let (_, end, bytes) = writer.finish(&ends).map_err(&write_error)?;
        Ok((end, bytes))
    }

    /// Returns where the export ends in each partition, which is beyond every record that was acked before the
    /// call. An open transaction hides the records after it, so this waits for its end.
    async fn stable_ends(&self, partitions: &[TopicPartition]) -> Result<Vec<Offset>, Failure> {
        let admin = self.client.admin().isolation(Isolation::ReadUncommitted);
        let latest = partitions.iter().map(|partition| (partition.clone(), OffsetAt::Latest));
        let mut written = Vec::new();
        for (_, found) in admin.list_offsets(latest).await {
            written.push(found?.offset);
        }
        let mut waiting = Waiting::new(self.args.wait);
        loop {
            let ends = offsets::list(self.client, partitions, OffsetAt::Latest).await?;
            let Some(index) = ends.iter().zip(&written).position(|(end, written)| end < written)
            else {
                return Ok(ends);
            };
            let (partition, offset) = (&partitions[index], ends[index]);
            let reason = format!("{partition} has an open transaction at offset {offset}");
            waiting.pause(reason).await.map_err(|failure| {
                failure.next_step(format!(
                    "raise --wait, or abort the one that `tidelog transaction list --partition {partition}` shows"
                ))
            })?;
        }
    }

    /// Returns the additional reads that the export of a compacted topic needs.
    ///
    /// A record written during the export can cause compaction to remove an older record with the
    /// same key. The backup must then include the new record, or it would lack that key.
    ///
    /// `sparse` lists the finished reads that found gaps in the offsets. For each of their
    /// partitions that has grown since, this returns a read of the new records.
    async fn follow_up(
        &self,
        partitions: &[TopicPartition],
        sparse: Vec<Pass>,
    ) -> Result<Vec<Pass>, Failure> {
        let names: Vec<_> = sparse.iter().map(|pass| partitions[pass.index].clone()).collect();
        let ends = offsets::list(self.client, &names, OffsetAt::Latest).await?;
        let grown = sparse.into_iter().zip(ends).filter(|(pass, end)| *end > pass.end);
        let next = |(Pass { index, end: start, .. }, end)| Pass {
            index,
            from: Position::Offset(start),
            start,
            end,
        };
        Ok(grown.map(next).collect())
    }
}

/// A range of offsets, `start..end`, that the export reads from one partition. A compacted
/// partition that grows during the export can need more than one such read.
struct Pass {
    /// The number of the partition.
    index: usize,
    /// Where the reader starts. A partition's first read uses `Earliest` instead of `start`, in
    /// case retention has just moved the log start offset.
    from: Position,
    start: Offset,
    end: Offset,
}

/// Adds advice to the error if records were deleted before the export could read them.
fn explain_read_error(error: ReadError) -> Failure {
    let advice =
        "records were deleted during the export: try again, or raise retention.ms temporarily";
    Failure::from(error).next_step_for(ErrorCode::OffsetOutOfRange, advice)
}

fn head(info: &TopicDescription, cluster: &str, version: u32) -> Head {
    let own = info.configs.iter().filter(|config| config.source != ConfigSource::Default);
    Head {
        tidelog_backup: version,
        topic: info.name.to_string(),
        cluster: cluster.to_owned(),
        exported: Zone::Utc.show(now()),
        // The cast is safe because partition counts are 32-bit.
        partitions: info.partitions.len() as u32,
        replication_factor: info.replication_factor(),
        configs: own.map(|config| (config.name.clone(), config.value.clone())).collect_tree(),
        queues: Vec::new(),
    }
}

impl Exported {
    fn cells(&self) -> Vec<String> {
        vec![
            self.topic.clone(),
            self.partitions.len().to_string(),
            self.records.to_string(),
            self.groups.to_string(),
            self.bytes.to_string(),
            self.file.display().to_string(),
        ]
    }
}
