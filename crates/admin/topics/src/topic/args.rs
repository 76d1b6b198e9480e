//! Arguments of `tidelog topic`.

use std::time::Duration;

use clap::Args;
use tidelog_terminal::config_value::normalize;
use tidelog_terminal::parse_duration;
use tidelog_text::positions::To;
use tidelog_types::TopicName;

use super::selector::Selector;

/// Arguments of `topic create`.
#[derive(Args, Debug)]
pub struct CreateArgs {
    /// Topic names: 1 to 249 characters from a-z A-Z 0-9 . _ -
    #[arg(required = true, value_name = "TOPIC")]
    pub(crate) topics: Vec<TopicName>,
    /// Number of partitions; the cluster's default is 1
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) partitions: Option<u32>,
    /// Replicas per partition; the cluster's default is 3, or the number of brokers if there are
    /// fewer
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) replication_factor: Option<u32>,
    /// Topic config, such as retention.ms=7d; repeatable
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = key_value)]
    pub(crate) configs: Vec<(String, String)>,
    /// Succeed if the topic already exists
    #[arg(long)]
    pub(crate) if_not_exists: bool,
}

/// Arguments of `topic list`.
#[derive(Args, Debug)]
pub struct ListArgs {
    /// List only these topics, or those that match a pattern such as 'shop.*'
    #[arg(value_name = "TOPIC")]
    pub(crate) topics: Vec<Selector>,
}

/// Arguments of `topic describe`.
#[derive(Args, Debug)]
pub struct DescribeArgs {
    /// Topics to describe, or patterns such as 'shop.*'
    #[arg(required = true, value_name = "TOPIC")]
    pub(crate) topics: Vec<Selector>,
}

/// Arguments of `topic delete`.
#[derive(Args, Debug)]
pub struct DeleteArgs {
    /// Topics to delete, or patterns such as 'shop.*'
    #[arg(required = true, value_name = "TOPIC")]
    pub(crate) topics: Vec<Selector>,
    /// Succeed if a topic does not exist
    #[arg(long)]
    pub(crate) if_exists: bool,
}

/// Arguments of `topic add-partitions`.
#[derive(Args, Debug)]
pub struct AddPartitionsArgs {
    /// Name of the topic
    pub(crate) topic: TopicName,
    /// New total number of partitions, including the existing ones
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) total: u32,
    /// Show how many recent keys would move and which groups are affected, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// Arguments of `topic mode`.
#[derive(Args, Debug)]
#[command(
    after_help = "A read-only topic refuses all producers. Its retention and compaction pause."
)]
pub struct ModeArgs {
    /// Topics, or patterns such as 'shop.*'
    #[arg(required = true, value_name = "TOPIC")]
    pub(crate) topics: Vec<Selector>,
    /// Refuse all writes, and wait for open transactions to end
    #[arg(long, required_unless_present = "writable")]
    pub(crate) read_only: bool,
    /// Accept writes again
    #[arg(long, conflicts_with = "read_only")]
    writable: bool,
}

/// Arguments of `topic set-replication-factor`.
#[derive(Args, Debug)]
#[command(after_help = "\
The cluster picks the brokers by rack and load, and copies the data while the topic stays in use. \
The command asks before it removes replicas.")]
pub struct SetReplicationFactorArgs {
    /// Name of the topic
    pub(crate) topic: TopicName,
    /// New number of replicas per partition
    #[arg(value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) factor: u32,
    /// Show which brokers would host each partition, without changing anything
    #[arg(long, conflicts_with = "wait")]
    pub(crate) dry_run: bool,
    /// Wait up to this long for the change to complete
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) wait: Option<Duration>,
}

/// Arguments of `topic trim`.
#[derive(Args, Debug)]
pub struct TrimArgs {
    /// Name of the topic
    pub(crate) topic: TopicName,
    /// Delete the records before this position: an offset, end (all records), @TIME or @-1h (one
    /// hour ago)
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    pub(crate) before: To,
    /// Trim only these partitions; repeatable or comma-separated
    #[arg(short, long = "partition", value_name = "N", value_delimiter = ',')]
    pub(crate) partitions: Vec<u32>,
    /// Trim a mirror's copy, or a topic with key.versions, although a key that loses all its records starts again at
    /// version 1
    #[arg(long)]
    pub(crate) force: bool,
}

/// Arguments of `topic config`.
#[derive(Args, Debug)]
pub struct ConfigArgs {
    /// Topics, or patterns such as 'shop.*'
    #[arg(required = true, value_name = "TOPIC")]
    pub(crate) topics: Vec<Selector>,
    #[command(flatten)]
    pub(crate) changes: ConfigChanges,
}

/// The flags that `topic config` and `topic defaults` share.
#[derive(Args, Debug)]
pub struct ConfigChanges {
    /// Set a config, such as retention.ms=7d or retention.bytes=1GiB; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    pub(crate) set: Vec<(String, String)>,
    /// Reset a config to its default; repeatable
    #[arg(long, value_name = "KEY")]
    pub(crate) delete: Vec<String>,
    /// Show what the change puts at risk and the current configs, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl ConfigChanges {
    /// Each config with its new value, or with `None` to delete it.
    pub(super) fn to_vec(&self) -> Vec<(String, Option<String>)> {
        let set = self.set.iter().map(|(key, value)| (key.clone(), Some(value.clone())));
        set.chain(self.delete.iter().map(|key| (key.clone(), None))).collect()
    }
}

fn key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=').map(|(key, value)| (key.trim(), value)) {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), normalize(key, value))),
        _ => Err(format!("{text:?} is not KEY=VALUE")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_equals_sign_ends_the_key() {
        assert_eq!(key_value("a=b=c"), Ok(("a".into(), "b=c".into())));
        assert_eq!(key_value("a="), Ok(("a".into(), String::new())));
        assert!(key_value("a").is_err() && key_value("=b").is_err());
    }
}
