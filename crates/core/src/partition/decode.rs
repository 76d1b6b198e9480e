//! Turns batches into records, on a thread where that cannot delay Raft's heartbeats.

use std::sync::Arc;

use bytes::Bytes;
use tidelog_proto::v1::{FetchedRecord, Record, RecordHeader};
use tidelog_types::batch::{self, SharedBatch};

use crate::request::task_failed;
use crate::{Core, Error};

/// The most bytes that an async worker decodes itself. Handing over less would cost more.
const INLINE_BYTES_MAX: usize = 512 << 10;

/// Runs `work` on `batches`. Compressed batches first wait for a decompression slot, which bounds
/// the broker's memory.
pub(crate) async fn decode<T: Send + 'static>(
    core: &Core,
    batches: Vec<SharedBatch>,
    work: impl FnOnce(Vec<SharedBatch>) -> T + Send + 'static,
) -> Result<T, Error> {
    let slot = if batches.iter().any(SharedBatch::is_compressed) {
        Arc::clone(&core.decompression_slots).acquire_owned().await.ok()
    } else if batches.iter().map(SharedBatch::size).sum::<usize>() <= INLINE_BYTES_MAX {
        return Ok(work(batches));
    } else {
        None
    };
    let decoded = core.env.blocking(move || {
        // The closure keeps running if the caller is cancelled, so it must hold the slot.
        let _slot = slot;
        work(batches)
    });
    decoded.await.map_err(task_failed)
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
pub(crate) fn record_to_proto(record: batch::Record) -> FetchedRecord {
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
