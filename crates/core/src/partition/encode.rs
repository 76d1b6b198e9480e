//! Builds the batches that the broker writes for its clients.

use bytes::Bytes;
use tidelog_proto::v1::Record;
use tidelog_types::batch::{self, Builder, Codec, NewRecord};
use tidelog_types::queue::VERIFIED_USER;
use tidelog_types::{ErrorCode, ProducerEpoch, ProducerId, Timestamp, TopicId};

use super::headers::ROUTING_KEY;
use super::invalid_batch;
use crate::cluster::Cluster;
use crate::{Core, Error, limits};

/// The producer id, epoch and base sequence of an idempotent write.
pub type Sequence = (ProducerId, ProducerEpoch, i32);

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
pub fn encode<'a>(
    records: impl IntoIterator<Item = &'a Record>,
    now: Timestamp,
) -> Result<Bytes, Error> {
    unsealed(records, now)?.finish(Codec::None, None).map_err(invalid_batch)
}

/// Like [`encode`], for records whose senders and routing keys a queue has checked.
///
/// A dead letter must fit wherever its record did. So a batch above the topic's limit is compressed,
/// as its producer may have done, and the broker vouches for it, which allows for the added headers.
pub async fn encode_for_queue(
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
    let vouches = is_large
        || headers.any(|header| header.name == VERIFIED_USER || header.name == ROUTING_KEY);
    if vouches { encoded.and_then(batch::vouch) } else { encoded }.map_err(invalid_batch)
}
