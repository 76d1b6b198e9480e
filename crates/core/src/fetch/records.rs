//! `FetchRecords`, for clients that cannot decode batches. Any broker accepts it.

use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{Error, FetchRecordsRequest, FetchRecordsResponse, FetchedRecord};
use tidelog_types::batch::SharedBatch;
use tidelog_types::user::QuotaKey;
use tidelog_types::{ErrorCode, Offset, RaftGroupId, batch};
use tokio::time::Instant;

use super::reader::{Reader, Start};
use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::cluster::route::{Policy, Remote, Repeat, is_temporary};
use crate::partition::invalid_batch;
use crate::partition::{self, record_bytes, record_to_proto};
use crate::request::{isolation, size, time};
use crate::security::call_limits::Class;
use crate::{GaugeGuard, Reservation, Session, limits};

/// How long a fetch keeps trying to reach a leader.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the leader may take beyond that. Large batches are decompressed in turn, and a busy
/// leader is not an unavailable one.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

const TO_LEADER: Policy<'static> = Policy {
    repeat: Repeat::Read,
    attempt_timeout: None,
    is_transient: &is_temporary,
    no_response: ErrorCode::BrokerNotAvailable,
};

/// A `FetchRecords` response, with the resources to hold until it is sent: a memory reservation,
/// and a permit that counts against the limit of concurrent calls. An empty response may have no
/// permit.
pub(crate) type Fetched = (FetchRecordsResponse, (Reservation, Option<GaugeGuard>));

/// Handles `FetchRecords`. If `topic_id` is not empty, it must match the topic's id, which detects
/// a topic that was deleted and re-created under the same name.
pub async fn fetch(
    session: &Session,
    request: &FetchRecordsRequest,
    topic_id: &str,
) -> Result<Fetched, Error> {
    let bounds = FetchLimits::of(request)?;
    let read = async {
        let deadline = Instant::now() + FETCH_TIMEOUT.max(bounds.wait);
        session.wait_for_quota(QuotaKey::FetchRate, deadline).await?;
        let fetched = fetch_from_replica(session, request, topic_id, &bounds).await?;
        // Another broker may have served the call, and does not have the client's connection.
        let machine = session.core.cluster()?.machine();
        if let Some(topic) = machine.topic_by_name(&request.topic) {
            crate::queue_readers::note_read(session, &machine, topic.id);
        }
        session
            .charge(QuotaKey::FetchRate, fetched.0.records.iter().map(Message::encoded_len).sum());
        Ok(fetched)
    };
    session.while_authorized(Operation::Read, Resource::Topic(&request.topic), read).await
}

async fn fetch_from_replica(
    session: &Session,
    request: &FetchRecordsRequest,
    topic_id: &str,
    bounds: &FetchLimits,
) -> Result<Fetched, Error> {
    let cluster = &session.core.cluster()?;
    let group = cluster.find_fresh(&request.topic, request.partition, topic_id).await?;
    if let Some(fetched) = fetch_from_follower(session, cluster, group, request, bounds).await {
        return Ok(fetched);
    }
    let call = session.leader_call(cluster, group, TO_LEADER, Instant::now() + FETCH_TIMEOUT);
    let call = call.held_for(bounds.wait).extended_locally_by(READ_TIMEOUT);
    let read = call.run(|attempt| async move {
        let Some(leader) = attempt.remote else {
            return fetch_local(session, cluster, group, request, bounds).await;
        };
        let read = fetch_remote(session, leader, request, bounds).await?;
        // The forwarded request identifies the topic only by name. Check the topic's id again, in
        // case the topic was deleted and re-created during the read.
        cluster.find(&request.topic, request.partition, topic_id).map(|_| read)
    });
    read.await.map_err(|error| session.fetch_failed(error))
}

/// Reads this broker's own replica, if it is a follower in the client's rack. Any problem is left to
/// the leader.
async fn fetch_from_follower(
    session: &Session,
    cluster: &Arc<Cluster>,
    group: RaftGroupId,
    request: &FetchRecordsRequest,
    bounds: &FetchLimits,
) -> Option<Fetched> {
    let Spec::Offset(offset) = request.start?.spec? else { return None };
    let rack = (!request.rack.is_empty()).then(|| request.rack.as_str().into())?;
    let isolation = isolation(request.isolation).ok()?;
    let reader = Reader::on_follower(session, cluster, group, &rack, offset, isolation)?;

    Box::pin(read_records(session, reader, bounds)).await.ok()
}

async fn fetch_remote(
    session: &Session,
    leader: Remote<'_>,
    request: &FetchRecordsRequest,
    bounds: &FetchLimits,
) -> Result<Fetched, Error> {
    // A long poll does not count against the limit of concurrent calls while it waits, so that idle
    // consumers do not block other calls.
    let mut permit =
        if bounds.wait.is_zero() { Some(session.admit(Class::Records)?) } else { None };
    let mut request = request.clone();
    // Ask the leader for no more bytes than this broker could reserve.
    let reserved = session.fetch_share(bounds.bytes);
    request.max_bytes = u32::try_from(reserved).unwrap_or(u32::MAX);
    let mut held = session.client_memory().hold(if permit.is_some() { reserved } else { 0 })?;
    let response = leader.send(&request).await?;
    if permit.is_none() && !response.records.is_empty() {
        // The long poll returned records, so it now counts against the limit of concurrent calls.
        // At the limit, fail and drop the records. The client can fetch them again, whereas keeping
        // them would let memory use grow without bound.
        permit = Some(session.admit(Class::Records)?);
    }
    let bytes = response.encoded_len();
    // The fetch budget never refuses, so check that the clients' memory has room for an excess.
    session.client_memory().resize(&mut held, bytes)?;
    let memory = session.core.fetched.reserve_anyway(session.account(), bytes);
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
    let reader = Reader::open(session, Arc::clone(cluster), group, start).await?;
    read_records(session, reader, bounds).await
}

async fn read_records(
    session: &Session,
    reader: Reader,
    bounds: &FetchLimits,
) -> Result<Fetched, Error> {
    let mut reader = reader.short_lived();
    reader.wait_for_records(Instant::now() + bounds.wait).await;
    // Count this call against the limit of concurrent calls only if its wait has ended with records,
    // so that idle consumers do not block other calls.
    if !bounds.wait.is_zero() && !reader.is_behind() {
        let memory = session.core.fetched.empty(session.account());
        return Ok((response(&reader, Vec::new(), reader.next_offset()), (memory, None)));
    }
    let permit = session.admit(Class::Records)?;
    let (crate::Fetched { batches, mut memory, .. }, next) =
        reader.read_batches(bounds.bytes).await?;
    let start = reader.next_offset();
    let count = batches.len();
    let (records_max, bytes_max) = (bounds.records, memory.bytes());
    let work = move |batches, decompressed_bytes_max| {
        decode(batches, decompressed_bytes_max, start, records_max, bytes_max)
    };
    let decoded = partition::decode_in_parallel(&session.core, batches, work).await?;
    let Decoded { records, bytes, next: unsent } = decoded.map_err(invalid_batch)?;
    reader.advance(unsent.unwrap_or(next), count, records.len() as u64, bytes);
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
    batches: Vec<SharedBatch>,
    decompressed_bytes_max: usize,
    start: Offset,
    records_max: usize,
    bytes_max: usize,
) -> Result<Decoded, batch::BatchError> {
    let mut decoded = Decoded::default();
    for batch in batches {
        for record in batch::records(&batch.into_bytes(), decompressed_bytes_max)? {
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
