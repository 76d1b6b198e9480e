//! Deletes the oldest records of partitions, like Kafka's `deleteRecords`.

use futures_util::FutureExt;
use tidelog_proto::v1;
use tidelog_types::{Offset, TopicPartition};

use super::decode::offset;
use super::{Admin, PerItem, admin};
use crate::Error;
use crate::error::BrokerError;

impl Admin {
    /// Deletes the records below the given offset in each partition, or all records for `None`.
    /// Returns the new log start offset, which can be higher than requested because it never moves
    /// backwards. Disk space is freed one whole segment at a time.
    ///
    /// If the future is dropped after the request was sent, the records may still be deleted.
    pub async fn trim_partitions(
        &self,
        items: impl IntoIterator<Item = (TopicPartition, Option<Offset>)>,
    ) -> PerItem<TopicPartition, Offset> {
        self.trim(items.into_iter().collect(), false).await
    }

    /// Like [`Admin::trim_partitions`], but also trims topics with `key.versions`. A key that loses all
    /// its records starts again at version 1.
    pub async fn force_trim_partitions(
        &self,
        items: impl IntoIterator<Item = (TopicPartition, Option<Offset>)>,
    ) -> PerItem<TopicPartition, Offset> {
        self.trim(items.into_iter().collect(), true).await
    }

    async fn trim(
        &self,
        items: Vec<(TopicPartition, Option<Offset>)>,
        force: bool,
    ) -> PerItem<TopicPartition, Offset> {
        use v1::trim_partitions_result::Result as Trimmed;
        let (partitions, before): (Vec<_>, Vec<_>) = items.into_iter().unzip();
        let within = self.cluster.request_timeout();
        let call = |channel, items: &[usize]| {
            let items = items.iter().map(|item| v1::TrimPartitionsItem {
                topic: partitions[*item].topic.to_string(),
                partition: partitions[*item].partition.0,
                before_offset: before[*item].map_or(-1, Offset::to_wire),
            });
            let timeout_ms = u32::try_from(within.as_millis()).unwrap_or(u32::MAX).min(300_000);
            let request = v1::TrimPartitionsRequest { items: items.collect(), timeout_ms, force };
            let call = async move {
                let response = admin(channel).trim_partitions(request).await?;
                Ok(response.map(|a| a.results.into_iter().map(|result| result.result).collect()))
            };
            call.boxed()
        };
        let read = |address: &str, result| match result {
            Some(Trimmed::LogStart(start)) => offset(address, start),
            Some(Trimmed::Error(error)) => Err(BrokerError::new(address, error).into()),
            None => Err(Error::protocol(address, "it lacks the result for a requested partition")),
        };
        let results = self.by_leader(&partitions, within, call, read).await;
        partitions.into_iter().zip(results).collect()
    }
}
