//! Encodes records, and appends them from any broker. The caller has a [`Permit`](super::Permit).
//! The partition's leader applies the topic's rules, as it does to a producer's batch.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_proto::v1::produce_response::Result as Produced;
use tidelog_proto::v1::{ProduceRequest, Record};
use tidelog_types::batch::{self, Builder, Codec, NewRecord};
use tidelog_types::queue::VERIFIED_USER;
use tidelog_types::{
    BrokerId, ErrorCode, FeatureLevel, ProducerEpoch, ProducerId, RaftGroupId, Timestamp, TopicId,
};
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::produce::{self, InTransaction, invalid_batch};
use crate::{Core, Error, Session, limits};

/// Extra time after a forwarded write's deadline, so that the leader's own timeout error can arrive.
const GRACE: Duration = Duration::from_millis(500);

/// The producer id, epoch and base sequence of an idempotent write.
pub(crate) type Sequence = (ProducerId, ProducerEpoch, i32);

/// Adds records to a new batch. Those without a timestamp get `now`.
pub(crate) fn unsealed<'a>(
    records: impl IntoIterator<Item = &'a Record>,
    now: Timestamp,
) -> Result<Builder, Error> {
    let mut builder = Builder::new();
    for record in records {
        let headers = record.headers.iter();
        let headers: Vec<_> =
            headers.map(|header| (header.name.as_str(), header.value.as_deref())).collect();
        let new = NewRecord {
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: &headers,
            timestamp: record.time_ms.map_or(now, Timestamp),
        };
        if builder.bytes_with(&new) > limits::BATCH_BYTES_MAX {
            let max = limits::BATCH_BYTES_MAX;
            let message = format!(
                "the records for one partition exceed the batch limit of {max} bytes: send \
                 fewer per call"
            );
            return Err(Error::new(ErrorCode::MessageTooLarge, message));
        }
        builder.push(&new).map_err(invalid_batch)?;
    }
    Ok(builder)
}

/// Encodes records as one uncompressed batch without a producer id.
pub(crate) fn encode<'a>(
    records: impl IntoIterator<Item = &'a Record>,
    now: Timestamp,
) -> Result<Bytes, Error> {
    unsealed(records, now)?.finish(Codec::None, None).map_err(invalid_batch)
}

/// Like [`encode`], for records whose senders a queue has checked.
///
/// A dead letter must fit wherever its record did. So a batch above the topic's limit is compressed,
/// as its producer may have done, and the broker vouches for it, which allows for the added headers.
pub(crate) async fn encode_for_queue(
    core: &Core,
    cluster: &Cluster,
    topic: TopicId,
    records: &[&Record],
    sequence: Option<Sequence>,
) -> Result<Bytes, Error> {
    let machine = cluster.machine();
    let builder = unsealed(records.iter().copied(), core.now())?;
    let bytes_max = machine.topic_config(topic).map_or(u32::MAX, |config| config.batch_bytes_max);
    let is_large = builder.bytes() > bytes_max as usize;
    let encoded = match is_large {
        true => core.env.blocking(move || builder.finish(Codec::Zstd, sequence)).await,
        false => Ok(builder.finish(Codec::None, sequence)),
    };
    let encoded =
        encoded.map_err(|err| Error::new(ErrorCode::UnknownServerError, err.to_string()))?;
    let mut headers = records.iter().flat_map(|record| &record.headers);
    let vouches = machine.feature_level() >= FeatureLevel::PROTECTION
        && (is_large || headers.any(|header| header.name == VERIFIED_USER));
    if vouches { encoded.and_then(batch::vouch) } else { encoded }.map_err(invalid_batch)
}

/// Makes one attempt to append a batch through `leader`, or on this broker if that is `None`.
/// Returns the offset of the first record.
pub(crate) async fn append(
    session: &Session,
    cluster: &Arc<Cluster>,
    (group, leader): (RaftGroupId, Option<BrokerId>),
    batch: Bytes,
    transaction: Option<InTransaction<'_>>,
    deadline: Instant,
) -> Result<i64, Error> {
    let Some(leader) = leader else {
        let appended = produce::append(session, cluster, group, batch, transaction, deadline);
        return Ok(appended.await?.base_offset);
    };
    let timeout = deadline.saturating_duration_since(Instant::now());
    let topic = cluster.machine().topic(group.topic).map(|topic| topic.name.to_string());
    let deleted = || Error::new(ErrorCode::UnknownTopicOrPartition, "the topic was deleted");
    let request = ProduceRequest {
        correlation_id: 0,
        topic: topic.ok_or_else(deleted)?,
        topic_id: group.topic.to_string(),
        partition: group.partition.0,
        batch,
        timeout_ms: u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX).max(1),
        transactional_id: transaction.map_or("", |transaction| transaction.id).to_owned(),
    };
    let response = cluster.forward(leader, &request, timeout + GRACE).await;
    match response.map_err(|err| err.or_else(outcome_unknown))?.result {
        Some(Produced::Appended(appended)) => Ok(appended.base_offset),
        Some(Produced::Error(error)) => Err(error),
        None => Err(outcome_unknown("its response has neither an offset nor an error".to_owned())),
    }
}

fn outcome_unknown(reason: String) -> Error {
    let message = format!("forwarding the write to the partition's leader failed: {reason}");
    Error::new(ErrorCode::RequestTimedOut, message)
}
