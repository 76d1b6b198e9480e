//! Turns batches into records, on a thread where that cannot delay Raft's heartbeats.

use bytes::Bytes;
use tidelog_proto::v1::{FetchedRecord, Record, RecordHeader};
use tidelog_types::batch::{self, BatchError, SharedBatch};

use super::decompression::{compute, decompress, decompress_large};
use crate::{Core, Error, limits};

/// The most bytes that an async worker decodes itself. Handing over less would cost more.
const INLINE_BYTES_MAX: usize = 512 << 10;

/// Runs `work` on `batches`. If some are compressed, it waits for the broker's other such calls, so
/// this suits background work.
pub async fn decode<T: Send + 'static>(
    core: &Core,
    batches: Vec<SharedBatch>,
    work: impl FnOnce(Vec<SharedBatch>) -> T + Send + 'static,
) -> Result<T, Error> {
    if batches.iter().any(SharedBatch::is_compressed) {
        decompress_large(core, move || work(batches)).await
    } else if batches.iter().map(SharedBatch::size).sum::<usize>() <= INLINE_BYTES_MAX {
        Ok(work(batches))
    } else {
        compute(core, 0, move || work(batches)).await
    }
}

/// Like [`decode`], but `work` also gets the most bytes that it may decompress a batch to. It runs
/// again if it fails because of that limit.
pub async fn decode_in_parallel<T: Send + 'static>(
    core: &Core,
    batches: Vec<SharedBatch>,
    work: impl Fn(Vec<SharedBatch>, usize) -> Result<T, BatchError> + Send + 'static,
) -> Result<Result<T, BatchError>, Error> {
    if !batches.iter().any(SharedBatch::is_compressed) {
        let work = move |batches| work(batches, limits::DECOMPRESSED_BYTES_MAX);
        return decode(core, batches, work).await;
    }
    let work = move |bytes_max| work(batches.clone(), bytes_max);
    decompress(core, work, |decoded| matches!(decoded, Err(BatchError::TooLarge { .. }))).await
}

/// The memory that a record takes in a response, including per-record and per-header overhead. This
/// is always more than the record's encoded size, so limiting a response's memory also limits its
/// encoded size.
pub(crate) fn record_bytes(record: &batch::Record) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let header = |header: &batch::Header| {
        size_of::<RecordHeader>() + header.name.len() + length(&header.value)
    };
    let headers = record.headers.iter().map(header).sum::<usize>();
    size_of::<FetchedRecord>() + length(&record.key) + length(&record.value) + headers
}

/// Copies a record into its protobuf message. Sharing the batch's buffer would keep the whole
/// decompressed batch in memory until the client has read the response.
pub fn record_to_proto(record: batch::Record) -> FetchedRecord {
    let own = |bytes: Option<Bytes>| bytes.map(|bytes| Bytes::copy_from_slice(&bytes));
    let header = |header: batch::Header| RecordHeader {
        name: header.name.as_str().to_owned(),
        value: own(header.value),
    };
    FetchedRecord {
        offset: record.offset.to_wire(),
        record: Some(Record {
            key: own(record.key),
            value: own(record.value),
            headers: record.headers.into_iter().map(header).collect(),
            time_ms: Some(record.timestamp.0),
        }),
    }
}
