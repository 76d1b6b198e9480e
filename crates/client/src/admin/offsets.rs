//! Looks up a partition's earliest offset, its latest offset, or the offset for a timestamp.

use std::time::Duration;

use futures_util::FutureExt;
use tidelog_proto::v1;
use tidelog_proto::v1::OffsetBound;
use tidelog_proto::v1::log_service_client::LogServiceClient;
use tidelog_types::{Gaps, Offset, Timestamp, TopicPartition};

use super::decode::offset;
use super::{Admin, PerItem};
use crate::Error;
use crate::cluster::RESPONSE_BYTES_MAX;
use crate::error::BrokerError;

/// Selects the offset to look up in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OffsetAt {
    /// The log start offset.
    Earliest,
    /// The high watermark, or the first record of an open transaction, see [`Admin::isolation`].
    Latest,
    /// The first record with this timestamp or a later one, or the high watermark if there is none.
    Timestamp(Timestamp),
    /// This exact offset. Use it to find out when the record was appended.
    Offset(Offset),
}

/// The result of an offset lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListedOffset {
    /// The offset.
    pub offset: Offset,
    /// For an [`OffsetAt::Timestamp`] lookup, the record's own timestamp. For an
    /// [`OffsetAt::Offset`] lookup, the time when the leader appended the record. `None` if there
    /// is no record at the offset.
    pub timestamp: Option<Timestamp>,
    /// The same as `offset`, but before any transaction markers and aborted records at the end of the
    /// log. A consumer that has reached it has no lag.
    pub(super) records_end: Offset,
    /// For [`OffsetAt::Latest`] in a partition that is or was a mirror, its widest ranges of offsets
    /// without records.
    pub gaps: Gaps,
}

impl ListedOffset {
    /// For [`OffsetAt::Latest`]: the most records that a consumer at offset `next` has yet to read.
    #[must_use]
    pub fn records_from(&self, next: Offset) -> u64 {
        self.gaps.records_in(next..self.records_end)
    }
}

impl Admin {
    /// Looks up offsets at each partition's leader.
    pub async fn list_offsets(
        &self,
        items: impl IntoIterator<Item = (TopicPartition, OffsetAt)>,
    ) -> PerItem<TopicPartition, ListedOffset> {
        self.list_offsets_within(items.into_iter().collect(), self.cluster.request_timeout()).await
    }

    /// Like [`Admin::list_offsets`], with a timeout of roughly `within`.
    pub(crate) async fn list_offsets_within(
        &self,
        items: Vec<(TopicPartition, OffsetAt)>,
        within: Duration,
    ) -> PerItem<TopicPartition, ListedOffset> {
        use v1::list_offsets_result::Result as Listed;
        let (partitions, at): (Vec<_>, Vec<_>) = items.into_iter().unzip();
        let call = |channel, items: &[usize]| {
            let items = items.iter().map(|item| v1::ListOffsetsItem {
                topic: partitions[*item].topic.to_string(),
                partition: partitions[*item].partition.0,
                spec: Some(match at[*item] {
                    OffsetAt::Earliest => OffsetBound::Earliest.into(),
                    OffsetAt::Latest => OffsetBound::Latest.into(),
                    OffsetAt::Timestamp(time) => time.into(),
                    OffsetAt::Offset(offset) => offset.into(),
                }),
            });
            let isolation = v1::Isolation::from(self.isolation).into();
            let request =
                v1::ListOffsetsRequest { items: items.collect(), unconfirmed: false, isolation };
            let call = async move {
                let client = LogServiceClient::new(channel);
                let mut client = client.max_decoding_message_size(RESPONSE_BYTES_MAX);
                let response = client.list_offsets(request).await?;
                Ok(response.map(|a| a.results.into_iter().map(|result| result.result).collect()))
            };
            call.boxed()
        };
        let read = |address: &str, result| match result {
            Some(Listed::Found(found)) => Ok(ListedOffset {
                offset: offset(address, found.offset)?,
                records_end: offset(address, found.records_end.unwrap_or(found.offset))?,
                gaps: found.to_gaps(),
                timestamp: (found.time_ms >= 0).then_some(Timestamp(found.time_ms)),
            }),
            Some(Listed::Error(error)) => Err(BrokerError::new(address, error).into()),
            None => Err(Error::protocol(address, "it lacks the result for a requested partition")),
        };
        let results = self.by_leader(&partitions, within, call, read).await;
        partitions.into_iter().zip(results).collect()
    }
}
