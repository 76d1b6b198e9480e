//! Reads a partition from any broker: decodes batches on the leader, or forwards the call there.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tidelog_proto::v1::{
    Error, FetchRecordsRequest, FetchRecordsResponse, FetchedRecord, Record, RecordHeader,
};
use tidelog_types::batch::SharedBatch;
use tidelog_types::user::QuotaKey;
use tidelog_types::{BrokerId, ErrorCode, Offset, RaftGroupId, batch};
use tokio::time::{Instant, sleep};

use super::reader::{READ_BYTES_MIN, Reader, Start};
use crate::auth::{Operation, Resource};
use crate::calls::Class;
use crate::cluster::Cluster;
use crate::cluster::route::{RETRY_DELAY, may_retry, remote_leader};
use crate::produce::invalid_batch;
use crate::request::{isolation, size, task_failed, time};
use crate::{GaugeGuard, Reservation, Session, limits};

/// How long a fetch keeps trying to reach a leader.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

/// A `FetchRecords` response, with the resources to hold until it is sent: a memory reservation,
/// and a permit that counts against the limit of concurrent calls. An empty response may have no
/// permit.
pub(crate) type Fetched = (FetchRecordsResponse, (Reservation, Option<GaugeGuard>));

/// Handles `FetchRecords`. If `topic_id` is not empty, it must match the topic's id, which detects
/// a topic that was deleted and re-created under the same name.
pub(crate) async fn fetch(
    session: &Session,
    request: &FetchRecordsRequest,
    topic_id: &str,
) -> Result<Fetched, Error> {
    let bounds = FetchLimits::of(request)?;
    let read = async {
        let deadline = Instant::now() + FETCH_TIMEOUT.max(bounds.wait);
        session.wait_for_quota(QuotaKey::FetchRate, deadline).await?;
        let fetched = fetch_from_leader(session, request, topic_id, &bounds).await?;
        session
            .charge(QuotaKey::FetchRate, fetched.0.records.iter().map(Message::encoded_len).sum());
        Ok(fetched)
    };
    session.while_authorized(Operation::Read, Resource::Topic(&request.topic), read).await
}

async fn fetch_from_leader(
    session: &Session,
    request: &FetchRecordsRequest,
    topic_id: &str,
    bounds: &FetchLimits,
) -> Result<Fetched, Error> {
    let cluster = session.core.cluster()?;
    let group = cluster.find_fresh(&request.topic, request.partition, topic_id).await?;
    let until = Instant::now() + FETCH_TIMEOUT;
    loop {
        let read = match remote_leader(session, &cluster, group) {
            None => fetch_local(session, &cluster, group, request, bounds).await,
            Some(leader) => {
                let read =
                    fetch_remote(session, &cluster, leader, request, bounds, until + bounds.wait)
                        .await;
                // The forwarded request identifies the topic only by name. Check the topic's id
                // again, in case the topic was deleted and re-created during the read.
                read.and_then(|read| {
                    cluster.find(&request.topic, request.partition, topic_id).map(|_| read)
                })
            }
        };
        match read {
            Err(error) if may_retry(session, &error, until) => sleep(RETRY_DELAY).await,
            other => return other.map_err(|error| session.fetch_failed(error)),
        }
    }
}

async fn fetch_remote(
    session: &Session,
    cluster: &Cluster,
    leader: BrokerId,
    request: &FetchRecordsRequest,
    bounds: &FetchLimits,
    until: Instant,
) -> Result<Fetched, Error> {
    // A long poll does not count against the limit of concurrent calls while it waits, so that idle
    // consumers do not block other calls.
    let mut permit =
        if bounds.wait.is_zero() { Some(session.admit(Class::Records)?) } else { None };
    let mut request = request.clone();
    // Ask the leader for no more bytes than this broker could reserve.
    let reserved = session.core.fetched.reserve_up_to(bounds.bytes, READ_BYTES_MIN).bytes();
    request.max_bytes = u32::try_from(reserved).unwrap_or(u32::MAX);
    let lost = |reason| {
        let message = format!("cannot read from the partition's leader: {reason}");
        Error::new(ErrorCode::BrokerNotAvailable, message)
    };
    let response = cluster.forward(leader, &request, until - Instant::now()).await;
    let response = response.map_err(|err| err.or_else(lost))?;
    if permit.is_none() && !response.records.is_empty() {
        // The long poll returned records, so it now counts against the limit of concurrent calls.
        // At the limit, fail and drop the records. The client can fetch them again, whereas keeping
        // them would let memory use grow without bound.
        permit = Some(session.admit(Class::Records)?);
    }
    let bytes = response.encoded_len();
    let memory = session.core.fetched.reserve_up_to(bytes, bytes);
    Ok((response, (memory, permit)))
}

/// The validated limits of a `FetchRecords` request.
struct FetchLimits {
    records: usize,
    bytes: usize,
    wait: Duration,
}

impl FetchLimits {
    fn of(request: &FetchRecordsRequest) -> Result<Self, Error> {
        let (default, max) = (limits::FETCH_RECORDS_DEFAULT, limits::FETCH_RECORDS_MAX);
        let records = size(request.max_records, default, max, "max_records")?;
        let (default, max) =
            (limits::FETCH_RESPONSE_BYTES_DEFAULT, limits::FETCH_RESPONSE_BYTES_MAX);
        let bytes = size(request.max_bytes, default, max, "max_bytes")?;
        let bytes = bytes.min(limits::FETCH_RECORDS_BYTES_MAX);
        let wait =
            time(request.max_wait_ms, Duration::ZERO, limits::FETCH_WAIT_MAX, "max_wait_ms")?;
        Ok(Self { records, bytes, wait })
    }
}

async fn fetch_local(
    session: &Session,
    cluster: &Arc<Cluster>,
    group: RaftGroupId,
    request: &FetchRecordsRequest,
    bounds: &FetchLimits,
) -> Result<Fetched, Error> {
    let position = request.start.and_then(|start| start.spec);
    let start = Start { position, isolation: isolation(request.isolation)?, ..Start::default() };
    let mut reader = Reader::open(session, Arc::clone(cluster), group, start).await?.short_lived();
    reader.wait_for_records(Instant::now() + bounds.wait).await;
    // Count this call against the limit of concurrent calls only if its wait has ended with records,
    // so that idle consumers do not block other calls.
    if !bounds.wait.is_zero() && !reader.is_behind() {
        let memory = session.core.fetched.reserve_up_to(0, 0);
        return Ok((response(&reader, Vec::new(), reader.next_offset()), (memory, None)));
    }
    let permit = session.admit(Class::Records)?;
    let (crate::Fetched { batches, mut memory, .. }, next) =
        reader.read_batches(bounds.bytes).await?;
    let read: Vec<_> = batches.into_iter().map(SharedBatch::into_bytes).collect();
    let (start, batches, bytes_max) = (reader.next_offset(), read.len(), memory.bytes());
    let decompress_permit = Arc::clone(&session.core.decompression_slots).acquire_owned().await;
    // Decode on a blocking thread: decompressing a large batch on an async worker could delay Raft
    // heartbeats for too long.
    let records_max = bounds.records;
    let decoded = move || {
        // This closure keeps running even if the call is cancelled. Move the permit into it, so
        // that the permit is held until decoding ends.
        let _decompress_permit = decompress_permit;
        decode(&read, start, records_max, bytes_max)
    };
    let decoded = session.core.env.blocking(decoded).await.map_err(task_failed)?;
    let Decoded { records, bytes, next: unsent } = decoded.map_err(invalid_batch)?;
    reader.advance(unsent.unwrap_or(next), batches, records.len() as u64, bytes);
    memory.resize(bytes);
    Ok((response(&reader, records, next), (memory, Some(permit))))
}

fn response(reader: &Reader, records: Vec<FetchedRecord>, read_to: Offset) -> FetchRecordsResponse {
    FetchRecordsResponse {
        records,
        next_offset: reader.next_offset().to_wire(),
        high_watermark: reader.retained().end.max(read_to).to_wire(),
        log_start: reader.retained().start.to_wire(),
        complete_from: reader.complete_from().to_wire(),
    }
}

/// The decoded records of one response.
#[derive(Default)]
struct Decoded {
    records: Vec<FetchedRecord>,
    bytes: usize,
    /// The offset of the first record that did not fit.
    next: Option<Offset>,
}

/// Decodes `batches` from offset `start`, up to the limits. The first record may exceed
/// `bytes_max`.
///
/// # Errors
/// Fails if a batch is corrupt, or if the first record exceeds the maximum message size.
fn decode(
    batches: &[Bytes],
    start: Offset,
    records_max: usize,
    bytes_max: usize,
) -> Result<Decoded, batch::BatchError> {
    let mut decoded = Decoded::default();
    for batch in batches {
        for record in batch::records(batch, limits::DECOMPRESSED_BYTES_MAX)? {
            let record = record?;
            if record.offset < start {
                continue;
            }
            let bytes = decoded.bytes + record_bytes(&record);
            let full = decoded.records.len() >= records_max || bytes > bytes_max;
            if full && !decoded.records.is_empty() {
                decoded.next = Some(record.offset);
                return Ok(decoded);
            }
            if bytes > limits::MESSAGE_BYTES_MAX {
                return Err(batch::BatchError::TooLarge {
                    bytes,
                    bytes_max: limits::MESSAGE_BYTES_MAX,
                });
            }
            decoded.bytes = bytes;
            decoded.records.push(record_to_proto(record));
        }
    }
    Ok(decoded)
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
