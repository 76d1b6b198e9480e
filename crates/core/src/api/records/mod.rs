//! `ProduceRecords` and `FetchRecords`, for clients that cannot encode record batches. Any broker
//! accepts these calls, converts between records and batches, and forwards to the partition's
//! leader.

mod forward;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use prost::Message;
use tidelog_proto::v1::log_service_client::LogServiceClient;
use tidelog_proto::v1::produce_records_result::Result as Written;
use tidelog_proto::v1::{
    Error, FetchRecordsRequest, FetchRecordsResponse, FetchedRecord, ProduceRecordsRequest,
    ProduceRecordsResponse, ProduceRecordsResult, Record, RecordHeader,
};
use tidelog_raft::ReadPause;
use tidelog_types::batch::{self, Builder, Codec, NewRecord};
use tidelog_types::{ErrorCode, GroupId, Kind, Offset, ProducerEpoch, ProducerId, Timestamp};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tonic::transport::Channel;

use self::forward::Forward;
use super::fetch::{fresh_view, read_error, resolve, serving};
use super::partitioner::by_key;
use super::produce::{append, deadline};
use super::{Api, at_most, forwarded_error, invalid, size, task_failed};
use crate::access::{Operation, Resource};
use crate::budget::Loan;
use crate::cluster::Cluster;
use crate::counters::Place;
use crate::environment::ListenerName;
use crate::intake::Held;
use crate::limits;

/// The delay before looking up the partition's leader again.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The size that a response may reach even if the fetch memory budget is exhausted.
const RESPONSE_BYTES_MIN: usize = 64 << 10;

/// How long a fetch keeps trying to reach a leader.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

/// The producer id, epoch and base sequence of an idempotent write.
type Sequence = (ProducerId, ProducerEpoch, i32);

/// Takes a permit for a `ProduceRecords` or `FetchRecords` call. They are limited because each may
/// decompress a batch.
fn enter(api: &Api) -> Result<Place, Error> {
    let calls = &api.core.counters.records_calls;
    calls.enter(limits::RECORDS_CALLS_MAX as u64).ok_or_else(|| {
        let message = "too many concurrent ProduceRecords and FetchRecords calls: retry later";
        Error::new(ErrorCode::ResourceExhausted, message).with_retry_after(limits::RETRY_AFTER)
    })
}

// Writing.

pub(super) async fn produce(
    api: &Api,
    request: ProduceRecordsRequest,
) -> Result<ProduceRecordsResponse, Error> {
    if request.records.is_empty() {
        return Err(invalid("the request contains no records"));
    }
    at_most(request.records.len(), limits::PRODUCE_RECORDS_MAX, "records")?;
    let sequence = sequence(&request)?;
    let _permit = enter(api)?;
    let until = Instant::now() + deadline(request.timeout_ms)?;
    api.allow(Operation::Write, Resource::Topic(&request.topic))?;
    let cluster = api.core.cluster()?;
    let first = request.partition.unwrap_or_default();
    let group = cluster.find_fresh(&request.topic, first, "").await?;
    let machine = cluster.machine();
    let partitions = machine.topic(group.topic).map_or(1, |topic| topic.partitions.len() as u32);
    let targets = choose_partitions(api, &request, partitions);

    let mut by_partition: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
    for (index, partition) in targets.iter().enumerate() {
        by_partition.entry(*partition).or_default().push(index);
    }
    let writes = by_partition.into_iter().map(|(partition, indexes)| {
        let (cluster, request) = (&cluster, &request);
        async move {
            let records: Vec<_> = indexes.iter().map(|n| &request.records[*n]).collect();
            let written =
                write(api, cluster, &request.topic, partition, &records, sequence, until).await;
            (indexes, written)
        }
    });
    let mut results: Vec<_> = targets
        .iter()
        .map(|partition| ProduceRecordsResult { partition: *partition, result: None })
        .collect();
    for (indexes, written) in join_all(writes).await {
        for (n, index) in indexes.into_iter().enumerate() {
            let result = written.clone().map(|base| base + n as i64);
            results[index].result = Some(result.map_or_else(Written::Error, Written::Offset));
        }
    }
    Ok(ProduceRecordsResponse { results })
}

/// The sequence of an idempotent request.
fn sequence(request: &ProduceRecordsRequest) -> Result<Option<Sequence>, Error> {
    let Some(sequence) = &request.sequence else { return Ok(None) };
    if request.partition.is_none() {
        return Err(invalid("sequence requires partition: sequences are counted per partition"));
    }
    let producer = sequence.producer.and_then(|producer| producer.parts());
    let (id, epoch) = producer
        .ok_or_else(|| invalid("sequence.producer must be an identity from InitProducer"))?;
    match sequence.base_sequence {
        base @ 0.. => Ok(Some((id, epoch, base))),
        base => Err(invalid(format!("sequence.base_sequence is {base}, it must not be negative"))),
    }
}

/// Chooses the partition of each record.
fn choose_partitions(api: &Api, request: &ProduceRecordsRequest, partitions: u32) -> Vec<u32> {
    if let Some(partition) = request.partition {
        return vec![partition; request.records.len()];
    }
    let keyless = ((api.core.env.node.entropy)() % u64::from(partitions)) as u32;
    let keys = request.records.iter().map(|record| record.key.as_ref());
    keys.map(|key| key.map_or(keyless, |key| by_key(key, partitions))).collect()
}

/// Writes records to one partition through its leader, and returns the offset of the first. Retries
/// only while it is certain that nothing was written.
async fn write(
    api: &Api,
    cluster: &Arc<Cluster>,
    topic: &str,
    partition: u32,
    records: &[&Record],
    sequence: Option<Sequence>,
    until: Instant,
) -> Result<i64, Error> {
    let batch = encode(records, sequence, cluster.node.now())?;
    let group = cluster.find(topic, partition, "")?;
    loop {
        let leader = remote_leader(api, cluster, group, Duration::ZERO);
        let forward =
            leader.map(|it| Forward { leader: client(it), topic, group, deadline: until });
        let written = match forward {
            None => {
                append(api, cluster, group, batch.clone(), until).await.map(|it| it.base_offset)
            }
            Some(forward) if sequence.is_some() => forward.batch(batch.clone()).await,
            Some(forward) => forward.records(records).await,
        };
        match written {
            Err(error) if may_retry(api, &error, until) => sleep(RETRY_DELAY).await,
            other => return other,
        }
    }
}

fn may_retry(api: &Api, error: &Error, until: Instant) -> bool {
    // Only the broker that forwarded a call can send it to the new leader, and a stopped broker no
    // longer learns of new leaders. Retrying here would stall the call until its deadline.
    if !api.may_forward() || *api.core.stopping.borrow() {
        return false;
    }
    let retriable = error.error_code().map_or(error.retriable, |code| {
        matches!(code.kind(), Kind::Retry | Kind::Redirect) && code != ErrorCode::ResourceExhausted
    });
    retriable && !error.maybe_written && Instant::now() + RETRY_DELAY < until
}

/// A connection to the partition's leader, suitable for a call that blocks for `wait`. `None` if
/// the leader is unknown or is this broker, or if the call may not be forwarded.
fn remote_leader(api: &Api, cluster: &Cluster, group: GroupId, wait: Duration) -> Option<Channel> {
    let (leader, _) = cluster.leader_of(group)?;
    if leader == cluster.me || !api.may_forward() {
        return None;
    }
    let address = cluster.address(leader.broker, ListenerName::Internal)?;
    let others = &cluster.others;
    if wait.is_zero() {
        return others.channel(&address).ok();
    }
    others.waiting_channel(&address).ok()
}

fn client(channel: Channel) -> LogServiceClient<Channel> {
    LogServiceClient::new(channel)
        .max_decoding_message_size(limits::MESSAGE_BYTES_MAX)
        .max_encoding_message_size(limits::MESSAGE_BYTES_MAX)
}

fn encode(records: &[&Record], sequence: Option<Sequence>, now: Timestamp) -> Result<Bytes, Error> {
    let rejected = |err: batch::BatchError| Error::new(err.error_code(), err.to_string());
    let mut builder = Builder::new();
    for record in records {
        let value = |header: &RecordHeader| header.value.clone();
        let values: Vec<_> = record.headers.iter().map(value).collect();
        let names = record.headers.iter().map(|header| header.name.as_str());
        let headers: Vec<_> = names.zip(values.iter().map(Option::as_deref)).collect();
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
        builder.push(&new).map_err(rejected)?;
    }
    builder.finish(Codec::None, sequence).map_err(rejected)
}

// Reading.

/// A response and the resources that it holds.
type Fetched = (FetchRecordsResponse, Reservation);

/// A response's memory reservation, and its call permit. An empty response may have no permit.
type Reservation = (Loan, Option<Place>);

/// Fetches records. The returned guard keeps their memory reserved until the response is sent.
pub(super) async fn fetch(
    api: &Api,
    request: FetchRecordsRequest,
) -> Result<(FetchRecordsResponse, Held), Error> {
    let (response, reserved) = fetch_from_leader(api, request, "").await?;
    Ok((response, Held::new(reserved)))
}

/// Fetches records from the topic with this name and id. The caller must account for the response's
/// memory.
pub(super) async fn fetch_chunk(
    api: &Api,
    request: FetchRecordsRequest,
    topic_id: &str,
) -> Result<FetchRecordsResponse, Error> {
    fetch_from_leader(api, request, topic_id).await.map(|(response, _)| response)
}

async fn fetch_from_leader(
    api: &Api,
    request: FetchRecordsRequest,
    topic_id: &str,
) -> Result<Fetched, Error> {
    let bounds = FetchLimits::of(&request)?;
    api.allow(Operation::Read, Resource::Topic(&request.topic))?;
    let cluster = api.core.cluster()?;
    let group = cluster.find_fresh(&request.topic, request.partition, topic_id).await?;
    let until = Instant::now() + FETCH_TIMEOUT;
    loop {
        let read = match remote_leader(api, &cluster, group, bounds.wait) {
            None => fetch_local(api, &cluster, group, &request, &bounds).await,
            Some(leader) => {
                let read = fetch_remote(api, leader, &request, &bounds, until + bounds.wait).await;
                // The request names the topic without its id, so check that the topic was not
                // re-created meanwhile.
                read.and_then(|read| {
                    cluster.find(&request.topic, request.partition, topic_id).map(|_| read)
                })
            }
        };
        match read {
            Err(error) if may_retry(api, &error, until) => sleep(RETRY_DELAY).await,
            other => return other,
        }
    }
}

async fn fetch_remote(
    api: &Api,
    leader: Channel,
    request: &FetchRecordsRequest,
    bounds: &FetchLimits,
    until: Instant,
) -> Result<Fetched, Error> {
    // A long poll takes no permit while it waits, so that idle consumers do not block other calls.
    let mut permit = if bounds.wait.is_zero() { Some(enter(api)?) } else { None };
    let mut request = request.clone();
    // Ask the leader for no more bytes than this broker could reserve.
    let reserved = api.core.fetched.take_some(bounds.bytes, RESPONSE_BYTES_MIN).bytes();
    request.max_bytes = u32::try_from(reserved).unwrap_or(u32::MAX);
    let lost = |message: &str| Error::new(ErrorCode::BrokerNotAvailable, message);
    let mut client = client(leader);
    let call = timeout_at(until, client.fetch_records(request)).await;
    let response =
        call.map_err(|_| lost("timed out waiting for the partition's leader to respond"))?;
    let response = response.map(tonic::Response::into_inner);
    let response =
        response.map_err(|status| forwarded_error(&status, || lost(status.message())))?;
    if permit.is_none() && !response.records.is_empty() {
        // Without a permit, drop the response: fetching it again is better than unbounded memory
        // use.
        permit = Some(enter(api)?);
    }
    let bytes = response.encoded_len();
    let loan = api.core.fetched.take_some(bytes, bytes);
    Ok((response, (loan, permit)))
}

/// The validated limits of a `FetchRecords` request.
struct FetchLimits {
    records: usize,
    bytes: usize,
    wait: Duration,
}

impl FetchLimits {
    fn of(request: &FetchRecordsRequest) -> Result<Self, Error> {
        let (default, max) =
            (limits::FETCH_RESPONSE_BYTES_DEFAULT, limits::FETCH_RESPONSE_BYTES_MAX);
        let records = size(
            request.max_records,
            limits::FETCH_RECORDS_DEFAULT,
            limits::FETCH_RECORDS_MAX,
            "max_records",
        )?;
        let bytes = size(request.max_bytes, default, max, "max_bytes")?;
        let bytes = bytes.min(limits::FETCH_RECORDS_BYTES_MAX);
        let wait = super::time(
            request.max_wait_ms,
            Duration::ZERO,
            limits::FETCH_WAIT_MAX,
            "max_wait_ms",
        )?;
        Ok(Self { records, bytes, wait })
    }
}

async fn fetch_local(
    api: &Api,
    cluster: &Arc<Cluster>,
    group: GroupId,
    request: &FetchRecordsRequest,
    bounds: &FetchLimits,
) -> Result<Fetched, Error> {
    let partition = serving(api, cluster, group, None)?;
    let view = fresh_view(api, cluster, &partition).await?;
    let spec = request.start.as_ref().and_then(|start| start.spec.as_ref());
    let spec = spec.ok_or_else(|| {
        invalid("start is missing: set an offset, a time, or a bound (earliest or latest)")
    })?;
    let start = resolve(&partition, view, spec).await?;

    let mut changes = partition.view();
    let wait = Instant::now() + bounds.wait;
    // A timeout is not an error: the response is just empty.
    let _ = timeout_at(wait, changes.wait_for(|view| view.readable > start)).await;
    if let Some(due) = partition.read_due(ReadPause::default(), start) {
        sleep_until(due).await;
    }
    // Take the permit only after the wait, so that idle consumers do not block other calls.
    let permit = enter(api)?;
    let mut loan = api.core.fetched.take_some(bounds.bytes, RESPONSE_BYTES_MIN);
    let read = partition.read(start, loan.bytes()).await.map_err(|err| read_error(&err))?;
    let view = *changes.borrow();
    let bytes_max = loan.bytes();
    let next = read.next;
    let batches = read.batches.len();
    let decompress_permit = Arc::clone(&api.core.inflating).acquire_owned().await;
    // Decode on a blocking thread: decompressing a large batch on an async worker could delay Raft
    // heartbeats for too long.
    let records_max = bounds.records;
    let decoded = move || {
        // The work continues if the call is cancelled, so the work holds the permit.
        let _decompress_permit = decompress_permit;
        decode(&read.batches, start, records_max, bytes_max)
    };
    let decoded = api.core.env.blocking(decoded).await;
    let decoded = decoded
        .map_err(task_failed)?
        .map_err(|err| Error::new(err.error_code(), err.to_string()))?;
    let counters = &api.core.counters;
    counters.fetch_batches.add(batches as u64);
    counters.fetch_records.add(decoded.records.len() as u64);
    counters.fetch_bytes.add(decoded.bytes as u64);
    loan.settle(decoded.bytes);
    let response = FetchRecordsResponse {
        records: decoded.records,
        next_offset: decoded.next.unwrap_or(next).to_wire(),
        high_watermark: view.progress.high_watermark.max(next).to_wire(),
        log_start: view.progress.log_start.to_wire(),
    };
    Ok((response, (loan, Some(permit))))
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
        for record in batch::records(batch, limits::INFLATE_BYTES_MAX)? {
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

/// The memory that a record takes in a response, including per-record and per-header overhead. It
/// always exceeds the encoded size, so a limit on the sum also limits the encoded response.
fn record_bytes(record: &batch::Record) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let header = |header: &batch::Header| {
        size_of::<RecordHeader>() + header.name.len() + length(&header.value)
    };
    let headers = record.headers.iter().map(header).sum::<usize>();
    size_of::<FetchedRecord>() + length(&record.key) + length(&record.value) + headers
}

/// Copies a record into its protobuf message. Sharing the batch's buffer would keep the whole
/// decompressed batch in memory until the client has read the response.
fn record_to_proto(record: batch::Record) -> FetchedRecord {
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
