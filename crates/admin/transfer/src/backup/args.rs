//! The arguments of `tidelog topic export` and `tidelog topic import`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args};
use tidelog_terminal::key_hash::Partitioner;
use tidelog_terminal::{Codec, parse_duration};
use tidelog_types::TopicName;

/// Arguments of `topic export`.
#[derive(Args, Debug)]
#[command(
    after_help = "Exports each partition up to the end offset it had when the export began. The file holds \
     the records with their offsets and timestamps, the topic's configs and partition count, its \
     groups' offsets, its schemas, its queues with their progress and bindings, and checksums. It \
     appears under its final name only \
     when complete. Restore it with `tidelog topic import`."
)]
pub struct ExportArgs {
    /// Topics to export
    #[arg(required = true, value_name = "TOPIC")]
    pub(super) topics: Vec<TopicName>,
    /// File to write, or - for stdout. If the path is a directory, ends with a slash, or several
    /// topics are given, each topic is written to TOPIC.backup.jsonl in that directory
    #[arg(long, value_name = "DIR|FILE")]
    pub(super) to: PathBuf,
    /// Include the committed offsets of consumer groups
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value_t = true, action = ArgAction::Set)]
    pub(super) groups: bool,
    /// Include the topic's subjects, and the schemas that its records use
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value_t = true, action = ArgAction::Set)]
    pub(super) schemas: bool,
    /// Also export the topics that hold dead letters of the topics' queues, which needs a directory
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value_t = true, action = ArgAction::Set)]
    pub(super) dead_letters: bool,
    /// Wait at most this long for open transactions, which hide the records after them
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "2m")]
    pub(super) wait: Duration,
}

/// Arguments of `topic import`.
#[derive(Args, Debug)]
#[command(
    after_help = "The whole file is verified before anything is written, and the topic is read back and \
     compared with it at the end. Offsets in the new topic start at 0, and committed offsets are \
     translated to match. Retention and compaction are disabled until the import completes."
)]
pub struct ImportArgs {
    /// File written by `topic export`, or - for stdin
    #[arg(value_name = "FILE")]
    pub(super) file: PathBuf,
    /// Name of the topic to create [default: the name in the file]
    #[arg(long, value_name = "NAME")]
    pub(super) into: Option<TopicName>,
    /// Replication factor [default: the value in the file]
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) replication_factor: Option<u32>,
    /// Compression codec for the imported batches
    #[arg(short = 'z', long, value_name = "CODEC", default_value = "none")]
    pub(super) compression: Codec,
    /// Resume an interrupted import of this file
    #[arg(long)]
    pub(super) resume: bool,
    /// Do not import the committed offsets of consumer groups
    #[arg(long)]
    pub(super) no_groups: bool,
    /// Overwrite offsets that groups have already committed for the topic
    #[arg(long, conflicts_with = "no_groups")]
    pub(super) overwrite_groups: bool,
    /// Do not restore the topic's queues. --into implies this
    #[arg(long)]
    pub(super) no_queues: bool,
    /// Do not register or check the schemas, although the ids in the records may mean others in this cluster
    #[arg(long)]
    pub(super) ignore_schemas: bool,
}

/// Arguments of `topic copy`.
#[derive(Args, Debug)]
#[command(
    after_help = "The source becomes read-only, and stays so. Each committed record goes to its \
    key's new partition, in order, with its timestamp and headers. The copy is read back and verified. \
    A group that has read everything starts at the end of the copy."
)]
pub struct CopyArgs {
    /// Topic to copy
    pub(super) source: TopicName,
    /// Name of the new topic
    pub(super) target: TopicName,
    /// Number of partitions of the new topic
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) partitions: u32,
    /// Hash that places the keys [default: the one that has placed them in the source]
    #[arg(long, value_name = "HASH")]
    pub(super) partitioner: Option<Partitioner>,
    /// Compression codec for the new batches, unless the topic has a compression.type [default: that of each record]
    #[arg(short = 'z', long, value_name = "CODEC")]
    pub(super) compression: Option<Codec>,
    /// Copy even if a group or a queue has unread records, or a group is running. Groups with unread
    /// records start at the beginning of the copy
    #[arg(long)]
    pub(super) force: bool,
    /// Resume an interrupted copy
    #[arg(long)]
    pub(super) resume: bool,
    /// Run the checks, and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
}
