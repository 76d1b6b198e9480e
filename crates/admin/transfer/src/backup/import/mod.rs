//! `tidelog topic import`.

pub(super) mod queues;
mod subjects;
pub(super) mod topic;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use tidelog_client::{Client, Compression, ErrorCode};
use tidelog_terminal::connection::connect;
use tidelog_terminal::{
    Failure, Globals, Interrupt, note_differences, shell_word, warn, with_sources,
};
use tidelog_types::{PartitionId, TopicName, inventory};

use super::args::ImportArgs;
use super::contents::Contents;
use super::groups::{self, Moved};
use super::imported::{Imported, RestoredQueue};
use super::queues::protect_earlier_topic;
use super::reader::{Damage, Item, Reader};
use super::restore::Restore;
use super::source::Source;
use super::sums::Sums;
use super::target::{failed, is_stdio};
use super::{dead_letters, format_version, stored};

/// How long to wait for a new topic to elect its leaders.
const LEADERS_TIMEOUT: Duration = Duration::from_secs(30);
/// The minimum size of the producer's buffer for unacked records.
const PRODUCER_BYTES: usize = 32 << 20;
/// The largest batch that any topic can accept. If the backup holds a larger record, the original
/// topic must have stored it compressed, so the import must compress it too.
const BATCH_BYTES_MAX: usize = 16 << 20;

/// Creates a topic from a backup file, then verifies the topic against the file.
///
/// The import first validates the file, the destination topic, the consumer groups and the queues. It
/// then registers the schemas, and only then creates the topic. It commits the groups' offsets after writing the
/// records, so that no group starts consuming an incomplete topic.
pub async fn run(globals: &Globals, args: &ImportArgs) -> Result<ExitCode, Failure> {
    let file = Source::open(&args.file)?;
    let contents = file.lines().map_err(Damage::from).and_then(Contents::check);
    let mut contents = contents.map_err(|damage| damaged(args, &damage))?;
    let client = connect(globals).await?;
    if format_version(&client).await? >= 2 {
        protect_earlier_topic(&mut contents.head);
    }
    let topic = args.into.clone().unwrap_or_else(|| contents.topic.clone());
    let groups = match args.no_groups {
        true => BTreeMap::new(),
        false => groups::moved(&contents.commits, &contents.positions),
    };
    let import =
        Import { globals, client: &client, args, file: &file, contents: &contents, topic: &topic };
    let held = topic::find(&import).await?;
    groups::check(&client, &topic, &groups, args.overwrite_groups).await?;
    import.check_queues().await?;
    import.restore_schemas().await?;

    let mut interrupt = Interrupt::listen()?;
    match &held {
        // If creating the topic fails, return the error without the usual advice to resume the
        // import or delete the topic. The topic may belong to another client that just created it.
        None => topic::create(&import).await?,
        Some(held) => {
            let compared = interrupt.race(import.compare_beginning(held)).await;
            compared.ok_or_else(|| Failure::new("interrupted, nothing was written"))??;
        }
    }
    let filled = interrupt.race(import.fill(held.as_deref(), &groups)).await;
    let filled = filled.unwrap_or_else(|| Err(Failure::new("interrupted")));
    let queues = filled.map_err(|failure| partial_import(globals, args, &topic, &failure))?;

    let imported = Imported {
        topic: topic.to_string(),
        file: args.file.clone(),
        records: contents.end.records,
        resumed: held.into_iter().flatten().sum(),
        partitions: contents.end.partitions.clone(),
        groups: groups.into_values().flatten().collect(),
        queues,
    };
    import.name_missing_dead_letters().await;
    note_differences(globals.color(), inventory::Path::Import);
    globals.output().item("topic.import", &imported, |_| imported.page())?;
    Ok(ExitCode::SUCCESS)
}

fn damaged(args: &ImportArgs, damage: &Damage) -> Failure {
    let name = if is_stdio(&args.file) { Path::new("stdin") } else { &args.file };
    Failure::new(format!("{} {}", name.display(), with_sources(damage)))
        .next_step("nothing was written: use another copy of the backup")
}

/// Wraps an error that left the topic partially imported, and says how to resume.
fn partial_import(
    globals: &Globals,
    args: &ImportArgs,
    topic: &TopicName,
    failure: &Failure,
) -> Failure {
    let lines = failure.lines().join(", ");
    let file = shell_word(&args.file.to_string_lossy());
    let into = args.into.as_ref().map(|name| format!(" --into {name}")).unwrap_or_default();
    let groups = match (args.no_groups, args.overwrite_groups) {
        (true, _) => " --no-groups",
        (_, true) => " --overwrite-groups",
        _ => "",
    };
    let queues = if args.no_queues { " --no-queues" } else { "" };
    let schemas = if args.ignore_schemas { " --ignore-schemas" } else { "" };
    // Include the cluster flags, so that a copied command runs against the same cluster.
    let at = globals.cluster_flags();
    Failure::new(format!("topic {topic} is only partially imported: {lines}")).next_step(format!(
        "resume with `tidelog topic import {file}{into}{groups}{queues}{schemas} --resume{at}`, \
         or delete the topic: tidelog topic delete {topic}{at}"
    ))
}

/// The import of a verified file into a topic.
pub(super) struct Import<'a> {
    pub(super) globals: &'a Globals,
    pub(super) client: &'a Client,
    pub(super) args: &'a ImportArgs,
    file: &'a Source,
    pub(super) contents: &'a Contents,
    pub(super) topic: &'a TopicName,
}

impl Import<'_> {
    /// Returns the queues that it has restored.
    async fn fill(
        &self,
        held: Option<&[u64]>,
        groups: &BTreeMap<String, Vec<Moved>>,
    ) -> Result<Vec<RestoredQueue>, Failure> {
        let Self { client, args, contents, topic, .. } = *self;
        client.admin().wait_for_leaders(topic, LEADERS_TIMEOUT).await?;
        let nothing = vec![0; contents.end.partitions.len()];
        let largest = contents.record_bytes_max;
        let compression = match args.compression.into() {
            Compression::None if largest > BATCH_BYTES_MAX => Compression::Zstd,
            chosen => chosen,
        };
        let producer = client
            .producer()
            .compression(compression)
            .record_bytes_max(largest.max(1))
            .buffer_bytes(largest.max(PRODUCER_BYTES))
            .build()
            .await?;
        let restore = Restore::new(producer, topic, contents, held.unwrap_or(&nothing));
        restore.run(self.file.lines().map_err(|error| failed("read", &args.file, &error))?).await?;
        self.compare().await?;
        groups::commit(client, topic, groups, args.overwrite_groups).await?;
        // The queues must know their unfinished records before retention is turned on again.
        topic::prepare_for_queues(self).await?;
        let queues = self.restore_queues().await?;
        topic::complete(self).await.map(|()| queues)
    }

    /// Names the dead-letter queues that are still to be imported. Their letters are set aside until then.
    async fn name_missing_dead_letters(&self) {
        for saved in self.queues() {
            for name in dead_letters::target_names(&saved.definition) {
                let described = self.client.queue(&name).in_namespace(&saved.namespace);
                if let Err(error) = described.describe().await
                    && error.code() == Some(ErrorCode::ResourceNotFound)
                {
                    let text = format!(
                        "queue {} lacks its dead-letter queue {name}: import that topic's backup, or if the export found it empty, run `tidelog queue create {name} --no-dead-letter-queue`",
                        saved.name
                    );
                    warn(self.globals.color(), &text);
                }
            }
        }
    }

    /// Reads the topic back and compares its record counts and checksums with the file.
    async fn compare(&self) -> Result<(), Failure> {
        let partitions = &self.contents.end.partitions;
        let counts: Vec<u64> = partitions.iter().map(|at| at.records()).collect();
        let stored = stored::sums(self.client, self.topic, &counts, "comparing").await?;
        for (wanted, records) in partitions.iter().zip(counts) {
            let sum = stored.of(PartitionId(wanted.partition));
            let found = sum.map_or((0, 0, 0), |sum| (sum.first.0, sum.records, sum.crc));
            if found != (0, records, wanted.crc.0) {
                let number = wanted.partition;
                let (_, count, _) = found;
                return Err(Failure::new(format!(
                    "partition {number} does not match the file after the import (read {count} \
                     records, the file has {records})"
                )));
            }
        }
        Ok(())
    }

    /// Checks that the records left by an interrupted import match the start of the file.
    async fn compare_beginning(&self, held: &[u64]) -> Result<(), Failure> {
        let wanted = self.beginning(held).map_err(|damage| damaged(self.args, &damage))?;
        let stored = stored::sums(self.client, self.topic, held, "comparing").await?;
        let same = |sums: &Sums, partition| sums.of(partition).map(|sum| (sum.records, sum.crc));
        for partition in (0..held.len() as u32).map(PartitionId) {
            if same(&wanted, partition) != same(&stored, partition) {
                let differ = format!("partition {partition} holds different records than the file");
                return Err(topic::not_resumable(self.topic, &differ));
            }
        }
        Ok(())
    }

    /// Computes the checksums that the topic must have if it is a partial import of this file. For
    /// each partition `p`, the checksum covers the file's first `held[p]` records, where `held[p]`
    /// is the number of records that the topic's partition already holds.
    fn beginning(&self, held: &[u64]) -> Result<Sums, Damage> {
        let mut reader = Reader::open(self.file.lines()?)?;
        let mut sums = Sums::default();
        while let Some(item) = reader.next()? {
            let Item::Record(record) = item else { continue };
            let taken = sums.of(record.partition).map_or(0, |sum| sum.records);
            if taken < held[record.partition.0 as usize] {
                // This cannot fail: the reader has already checked that offsets increase.
                let _ = sums.add(&record);
            }
        }
        Ok(sums)
    }
}
