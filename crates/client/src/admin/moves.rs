//! Reassigns the replicas of partitions.

use futures_util::FutureExt;
use tidelog_proto::v1;
use tidelog_types::{BrokerId, TopicPartition};

use super::Admin;
use crate::Error;

/// The target replicas of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionMove {
    /// The partition.
    pub partition: TopicPartition,
    /// The 1 to 15 brokers that will host a replica. The first is the preferred leader.
    pub replicas: Vec<BrokerId>,
}

impl Admin {
    /// Reassigns partitions atomically, and returns the number whose assignment changed. The
    /// replicas move in the background while the partitions stay available: see
    /// [`PartitionDescription::is_settled`]. A new reassignment replaces one that is in progress.
    ///
    /// [`PartitionDescription::is_settled`]: super::PartitionDescription::is_settled
    ///
    /// # Errors
    /// If a partition or broker does not exist, a replica count is invalid, or no broker can serve
    /// the request. If any move is invalid, none is applied.
    pub async fn move_partitions(
        &self,
        moves: impl IntoIterator<Item = PartitionMove>,
    ) -> Result<u32, Error> {
        self.moves(moves, false).await
    }

    /// Checks that [`Admin::move_partitions`] would accept the moves, without starting them.
    ///
    /// # Errors
    /// The same as [`Admin::move_partitions`].
    pub async fn check_moves(
        &self,
        moves: impl IntoIterator<Item = PartitionMove>,
    ) -> Result<u32, Error> {
        self.moves(moves, true).await
    }

    async fn moves(
        &self,
        moves: impl IntoIterator<Item = PartitionMove>,
        validate_only: bool,
    ) -> Result<u32, Error> {
        let item = |one: PartitionMove| v1::MovePartitionsItem {
            topic: one.partition.topic.to_string(),
            partition: one.partition.partition.0,
            replicas: one.replicas.iter().map(|broker| broker.0).collect(),
        };
        let items: Vec<_> = moves.into_iter().map(item).collect();
        let response = self.change(|mut client, timeout_ms| {
            let items = items.clone();
            let request = v1::MovePartitionsRequest { items, validate_only, timeout_ms };
            async move { client.move_partitions(request).await }.boxed()
        });
        Ok(response.await?.changed)
    }
}
