//! Arguments of `tidelog partition`.

use std::time::Duration;

use clap::{Args, Subcommand};
use tidelog_client::admin::PartitionMove;
use tidelog_terminal::names::topic_partition;
use tidelog_terminal::parse_duration;
use tidelog_types::{BrokerId, TopicName, TopicPartition};

/// Inspect, move and repair partitions.
#[derive(Debug, Subcommand)]
pub enum PartitionCommand {
    /// List partitions with their leaders and replicas
    #[command(visible_alias = "ls")]
    List(ListArgs),
    /// Transfer a partition's leadership to another replica
    TransferLeader(TransferArgs),
    /// Move replicas to other brokers while the partitions stay online
    Move(MoveArgs),
    /// Show the Raft state of each replica of a partition
    Raft(RaftArgs),
    /// Verify the checksums of a partition's replicas and repair corruption
    Scrub(ScrubArgs),
    /// Recover partitions from one broker after a majority of replicas is permanently lost; this
    /// can lose acknowledged records
    UnsafeRecover(UnsafeRecoverArgs),
}

/// Arguments of `partition list`.
#[derive(Args, Debug)]
pub struct ListArgs {
    /// List only these topics
    #[arg(value_name = "TOPIC")]
    pub(crate) topics: Vec<TopicName>,
    /// List only partitions with fewer live, current replicas than their factor
    #[arg(long)]
    pub(crate) under_replicated: bool,
    /// List only partitions without a leader
    #[arg(long)]
    pub(crate) leaderless: bool,
    /// List only partitions whose replicas are being moved
    #[arg(long)]
    pub(crate) moving: bool,
}

/// Arguments of `partition transfer-leader`.
#[derive(Args, Debug)]
pub struct TransferArgs {
    /// The partition, such as orders/0
    #[arg(value_name = "TOPIC/PARTITION", value_parser = topic_partition)]
    pub(crate) partition: TopicPartition,
    /// ID of the new leader, which must host a replica
    #[arg(long, value_name = "BROKER")]
    pub(crate) to: u32,
}

/// Arguments of `partition move`.
#[derive(Args, Debug)]
pub struct MoveArgs {
    /// Partitions and their new brokers, with the preferred leader first, such as orders/0:1,2,4
    #[arg(value_name = "TOPIC/PARTITION:BROKERS", value_parser = partition_move, required = true)]
    pub(crate) moves: Vec<PartitionMove>,
    /// Validate the moves without starting them
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Wait up to this long for the moves to complete
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) wait: Option<Duration>,
    /// For tiered topics: first upload and evict what the leader can, so that the move copies little
    #[arg(long)]
    pub(crate) evict: bool,
}

/// Arguments of `partition raft`.
#[derive(Args, Debug)]
pub struct RaftArgs {
    /// The partition, such as orders/0
    #[arg(value_name = "TOPIC/PARTITION", value_parser = topic_partition)]
    pub(crate) partition: TopicPartition,
}

/// Arguments of `partition scrub`.
#[derive(Args, Debug)]
pub struct ScrubArgs {
    /// The partition, such as orders/0
    #[arg(value_name = "TOPIC/PARTITION", value_parser = topic_partition)]
    pub(crate) partition: TopicPartition,
    /// Verify and repair only the replica on this broker
    #[arg(long, value_name = "BROKER")]
    pub(crate) broker: Option<u32>,
    /// Maximum rate at which each replica is read from disk, in MB/s [default: unlimited]
    #[arg(long, value_name = "MB")]
    pub(crate) rate: Option<u32>,
}

/// Arguments of `partition unsafe-recover`.
#[derive(Args, Debug)]
pub struct UnsafeRecoverArgs {
    /// The partitions, such as orders/0
    #[arg(value_name = "TOPIC/PARTITION", value_parser = topic_partition)]
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    pub(crate) partitions: Vec<TopicPartition>,
    /// Recover every partition that has lost its quorum and has a replica on the --from broker,
    /// including the cluster's internal Raft groups
    #[arg(long)]
    pub(crate) all: bool,
    /// The surviving broker to recover from
    #[arg(long, value_name = "BROKER")]
    pub(crate) from: u32,
    /// The brokers that are lost, or whose replicas are damaged; required with -y [default: all such]
    #[arg(long, value_name = "BROKERS", value_delimiter = ',')]
    pub(crate) lost: Vec<u32>,
    /// Show what would be recovered and lost without changing anything
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// Parses a move such as `orders/0:1,2,4`.
fn partition_move(text: &str) -> Result<PartitionMove, String> {
    let (partition, brokers) = text.rsplit_once(':').ok_or_else(|| {
        format!(
            "{text:?} has no broker list: expected TOPIC/PARTITION:BROKERS, such as orders/0:1,2,4"
        )
    })?;
    let broker = |id: &str| {
        id.trim().parse().map(BrokerId).map_err(|_| format!("{id:?} is not a broker id"))
    };
    let replicas = brokers.split(',').map(broker).collect::<Result<_, _>>()?;
    Ok(PartitionMove { partition: topic_partition(partition)?, replicas })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_is_a_partition_and_brokers() {
        let read = partition_move("a:b/0:1, 2,4").unwrap_err();
        assert!(read.contains("topic name") && read.contains("':'"), "{read}");
        let read = partition_move("orders/3:4,1, 2").unwrap();
        assert_eq!(read.partition.to_string(), "orders/3");
        assert_eq!(read.replicas, [4, 1, 2].map(BrokerId));
        for text in ["orders/0", "orders/0:", "orders/0:a", "orders:1,2", "orders/0:1,,2"] {
            assert!(partition_move(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_partition_is_a_topic_and_a_number() {
        assert_eq!(topic_partition("a.b/12").unwrap().to_string(), "a.b/12");
        for text in ["orders", "orders/", "orders/x", "/1", "a/b/1", "orders/-1"] {
            assert!(topic_partition(text).is_err(), "{text}");
        }
    }
}
