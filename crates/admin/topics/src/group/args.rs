//! Arguments of `tidelog group`.

use std::str::FromStr;

use clap::{Args, Subcommand};
use tidelog_terminal::names::topic_partition;
use tidelog_text::positions::To;
use tidelog_types::{PartitionId, TopicName, TopicPartition};

/// Inspect and delete consumer groups, and reset their offsets.
#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// List all groups with their lag
    #[command(visible_alias = "ls")]
    List,
    /// Show a group's members, or its lag per partition
    Describe(DescribeArgs),
    /// Reset a group's offsets, even while it is running
    Seek(SeekArgs),
    /// Delete an empty group and its committed offsets
    #[command(visible_alias = "rm")]
    Delete(DeleteArgs),
    /// Delete a group's committed offsets for topics that no member subscribes to
    DeleteOffsets(DeleteOffsetsArgs),
}

/// Arguments of `group describe`.
#[derive(Args, Debug)]
#[command(after_help = "LAG counts the retained records that the group has not committed; for a \
                        compacted topic it is an upper bound. SECONDS is the age of the first \
                        uncommitted record. DELETED (with -o wide) counts records that retention \
                        or a trim deleted before the group committed them.")]
pub struct DescribeArgs {
    /// ID of the group
    pub(crate) group: String,
    /// Show the committed offset and lag of each partition
    #[arg(long)]
    pub(crate) lag: bool,
    /// Refresh every second, until Ctrl-C
    #[arg(short, long)]
    pub(crate) watch: bool,
}

/// Arguments of `group seek`.
#[derive(Args, Debug)]
#[command(
    after_help = "Members that use the Kafka protocol must be stopped first. Members that use \
        Tidelog's own protocol can keep running: each is assigned its partitions again, resumes \
        from the new offsets, and can no longer commit the records that it was processing. With \
        --topic, a group that does not exist is created."
)]
pub struct SeekArgs {
    /// ID of the group
    pub(crate) group: String,
    /// New position: start (or earliest), end (or latest), an offset, @TIME or @-1h (one hour ago)
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    pub(crate) to: To,
    /// Reset only these topics or partitions, such as orders or orders/0; repeatable or
    /// comma-separated. The default is every partition that the group is assigned or has an offset
    /// for
    #[arg(long = "topic", value_name = "TOPIC[/PARTITION]", value_delimiter = ',')]
    pub(crate) topics: Vec<Selector>,
    /// Show the new offsets without changing anything
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// Arguments of `group delete`.
#[derive(Args, Debug)]
pub struct DeleteArgs {
    /// ID of the group
    pub(crate) group: String,
}

/// Arguments of `group delete-offsets`.
#[derive(Args, Debug)]
pub struct DeleteOffsetsArgs {
    /// ID of the group
    pub(crate) group: String,
    /// Topics or partitions, such as orders or orders/0; repeatable or comma-separated
    #[arg(
        long = "topic",
        value_name = "TOPIC[/PARTITION]",
        value_delimiter = ',',
        required = true
    )]
    pub(crate) topics: Vec<Selector>,
}

/// A topic with all its partitions, or one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Selector {
    pub(crate) topic: TopicName,
    /// `None` selects all partitions of the topic.
    pub(crate) partition: Option<PartitionId>,
}

impl Selector {
    /// Returns whether `partition` is selected.
    pub(super) fn contains(&self, partition: &TopicPartition) -> bool {
        self.topic == partition.topic && self.partition.is_none_or(|one| one == partition.partition)
    }
}

impl FromStr for Selector {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.contains('/') {
            let TopicPartition { topic, partition } = topic_partition(text)?;
            return Ok(Self { topic, partition: Some(partition) });
        }
        let topic = TopicName::new(text).map_err(|error| error.to_string())?;
        Ok(Self { topic, partition: None })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(subcommand)]
        command: GroupCommand,
    }

    fn seek(words: &[&str]) -> Result<SeekArgs, clap::Error> {
        let line = ["tidelog", "seek"].iter().chain(words);
        Line::try_parse_from(line).map(|line| match line.command {
            GroupCommand::Seek(args) => args,
            other => panic!("{other:?}"),
        })
    }

    #[test]
    fn seek_takes_a_position_and_partitions() {
        let args = seek(&["billing", "--to", "@-1h", "--topic", "a,b/2", "--topic", "c"]).unwrap();
        assert_eq!(args.to, "@-1h".parse().unwrap());
        let selectors =
            args.topics.iter().map(|selector| (selector.topic.as_str(), selector.partition));
        let selectors: Vec<_> = selectors.collect();
        let expected = [("a", None), ("b", Some(PartitionId(2))), ("c", None)];
        assert_eq!(selectors, expected);
        assert!(!args.dry_run);
        // A negative offset parses, so that it can be rejected later with OFFSET_OUT_OF_RANGE.
        assert_eq!(seek(&["billing", "--to", "-5"]).unwrap().to, To::Offset(-5));
    }

    #[test]
    fn missing_or_invalid_arguments_are_rejected() {
        for words in [
            &["billing"][..],
            &["--to", "start"],
            &["billing", "--to", "yesterday"],
            &["billing", "--to", "start", "--topic", "a/b"],
            &["billing", "--to", "start", "--topic", "a/-1"],
        ] {
            assert!(seek(words).is_err(), "{words:?}");
        }
        assert!(Line::try_parse_from(["tidelog", "delete-offsets", "billing"]).is_err());
    }

    #[test]
    fn a_topic_contains_its_partitions_and_a_partition_itself() {
        let of = |text: &str| topic_partition(text).unwrap();
        let topic: Selector = "a".parse().unwrap();
        assert!(topic.contains(&of("a/0")) && topic.contains(&of("a/7")));
        assert!(!topic.contains(&of("b/0")));
        let one: Selector = "a/7".parse().unwrap();
        assert!(one.contains(&of("a/7")) && !one.contains(&of("a/0")));
    }
}
