//! `ShareFetch` and `ShareAcknowledge`.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join, join_all};
use tidelog_kafka_wire::messages::share_acknowledge::{
    self, AcknowledgeTopic, ShareAcknowledgeTopicResponse,
};
use tidelog_kafka_wire::messages::share_fetch::{
    AcquiredRecords, PartitionData, ShareFetchableTopicResponse,
};
use tidelog_kafka_wire::messages::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
};
use tidelog_kafka_wire::{Records, Uuid, code};
use tidelog_listener::auth::Operation;
use tidelog_listener::{Error, limits};
use tidelog_proto::v1::QueueDelivery;
use tidelog_queues::share_groups::ShareGroup;
use tidelog_queues::{Action, QueueAccess, QueueHandle, ReceiveOptions};
use tidelog_types::batch::{Builder, Codec, NewRecord, SharedBatch};
use tidelog_types::queue::RECORDS_PER_CALL_MAX;
use tidelog_types::{ErrorCode, Offset, Timestamp, TopicId};

use super::session::{PartitionKey, Refusal, ShareSession};
use crate::Context;
use crate::errors::{read_code, unless_outdated};
use crate::session_epoch::{CLOSE, OPEN};

/// The most partitions of one session.
const PARTITIONS_MAX: usize = 10_000;

pub(crate) async fn share_fetch(cx: &Context, request: ShareFetchRequest) -> ShareFetchResponse {
    let epoch = request.share_session_epoch;
    let (group, mut session) =
        match open(cx, request.group_id.as_deref(), request.member_id.as_deref(), epoch) {
            Ok(opened) => opened,
            Err((error_code, message)) => {
                return ShareFetchResponse {
                    error_code,
                    error_message: Some(message),
                    ..Default::default()
                };
            }
        };
    let mut partitions: BTreeMap<PartitionKey, PartitionData> = BTreeMap::new();
    let acknowledged = acknowledge(cx, &group, &mut session, &request.topics).await;
    update_partitions(&mut session, &request);
    let fetched = async {
        if epoch != CLOSE && request.max_records > 0 && !request.is_renew_ack {
            fetch(cx, &group, &mut session, &request, &mut partitions).await;
        }
    };
    // This broker usually leads the partition. Its dispatcher then finds the acknowledgements and the
    // lease together, in this order, and commits them with one write.
    let (results, ()) = join(acknowledged, fetched).await;
    for (key, result) in results {
        let data = partitions.entry(key).or_default();
        (data.acknowledge_error_code, data.acknowledge_error_message) = fields(result);
    }
    cx.share_session.put(session, epoch).await;
    let responses = by_topic(
        partitions
            .into_iter()
            .map(|(key, data)| (key, PartitionData { partition_index: key.1, ..data })),
    );
    ShareFetchResponse {
        acquisition_lock_timeout_ms: group.lock_duration_ms() as i32,
        responses: responses
            .map(|(topic_id, partitions)| ShareFetchableTopicResponse { topic_id, partitions })
            .collect(),
        ..Default::default()
    }
}

pub(crate) async fn share_acknowledge(
    cx: &Context,
    request: ShareAcknowledgeRequest,
) -> ShareAcknowledgeResponse {
    let epoch = request.share_session_epoch;
    let opened = match epoch {
        OPEN => Err((
            code::INVALID_SHARE_SESSION_EPOCH,
            "only ShareFetch opens a share session".to_owned(),
        )),
        _ => open(cx, request.group_id.as_deref(), request.member_id.as_deref(), epoch),
    };
    let (group, mut session) = match opened {
        Ok(opened) => opened,
        Err((error_code, message)) => {
            return ShareAcknowledgeResponse {
                error_code,
                error_message: Some(message),
                ..Default::default()
            };
        }
    };
    let results = acknowledge(cx, &group, &mut session, &request.topics).await.await;
    cx.share_session.put(session, epoch).await;
    let responses = by_topic(results.into_iter().map(|(key, result)| {
        let (error_code, error_message) = fields(result);
        (
            key,
            share_acknowledge::PartitionData {
                partition_index: key.1,
                error_code,
                error_message,
                ..Default::default()
            },
        )
    }));
    ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: group.lock_duration_ms() as i32,
        responses: responses
            .map(|(topic_id, partitions)| ShareAcknowledgeTopicResponse { topic_id, partitions })
            .collect(),
        ..Default::default()
    }
}

fn open(
    cx: &Context,
    id: Option<&str>,
    member: Option<&str>,
    epoch: i32,
) -> Result<(ShareGroup, ShareSession), Refusal> {
    let id = id.unwrap_or_default();
    let group =
        cx.session.queues().share_group(id, Operation::Read).map_err(|error| refusal(cx, error))?;
    Ok((group, cx.share_session.take(id, member.unwrap_or_default(), epoch)?))
}

/// Checks the acknowledgements, and returns a future that applies them. It has a result for each
/// partition that has some.
async fn acknowledge(
    cx: &Context,
    group: &ShareGroup,
    session: &mut ShareSession,
    topics: &[AcknowledgeTopic],
) -> impl Future<Output = Vec<(PartitionKey, Result<(), Refusal>)>> + use<> {
    let mut calls = Vec::new();
    for topic in topics {
        for partition in topic.partitions.iter().filter(|it| !it.acknowledgement_batches.is_empty())
        {
            let key = (TopicId(topic.topic_id.0), partition.partition_index);
            let queue = group.queue_of(key.0).await.map_err(|error| refusal(cx, error));
            let call = queue
                .map(|queue| session.acknowledge(key, queue, &partition.acknowledgement_batches));
            calls.push(async move { (key, async { call?.await }.await) });
        }
    }
    join_all(calls)
}

fn update_partitions(session: &mut ShareSession, request: &ShareFetchRequest) {
    for topic in &request.topics {
        let room = PARTITIONS_MAX.saturating_sub(session.partitions.len());
        let added =
            topic.partitions.iter().map(|it| (TopicId(topic.topic_id.0), it.partition_index));
        session.partitions.extend(added.take(room));
    }
    for topic in &request.forgotten_topics_data {
        for index in &topic.partitions {
            session.partitions.remove(&(TopicId(topic.topic_id.0), *index));
        }
    }
}

/// Acquires records of one of the session's partitions.
async fn fetch(
    cx: &Context,
    group: &ShareGroup,
    session: &mut ShareSession,
    request: &ShareFetchRequest,
    partitions: &mut BTreeMap<PartitionKey, PartitionData>,
) {
    let mut fail = |key: PartitionKey, error: Error| {
        let data = partitions.entry(key).or_default();
        (data.error_code, data.error_message) = fields(Err(refusal(cx, error)));
    };
    let (mut keys, mut sources) = (Vec::new(), Vec::new());
    for key @ (topic, index) in session.partitions.iter().copied() {
        match (group.queue_of(topic).await, u32::try_from(index)) {
            (Ok(queue), Ok(partition)) if partition < queue.partitions() => {
                keys.push(key);
                sources.push((queue, partition));
            }
            (Ok(_), _) => fail(
                key,
                Error::new(
                    ErrorCode::UnknownTopicOrPartition,
                    format!("partition {index} does not exist"),
                ),
            ),
            (Err(error), _) => fail(key, error),
        }
    }
    let mut options = ReceiveOptions::default();
    options.records_max = (request.max_records as usize).min(RECORDS_PER_CALL_MAX);
    let bytes_max = request.max_bytes.max(0) as usize;
    options.bytes_max = Some(bytes_max);
    options.wait =
        Duration::from_millis(request.max_wait_ms.max(0) as u64).min(limits::FETCH_WAIT_MAX);
    match QueueHandle::receive_any(&sources, options).await {
        Ok(Some((index, deliveries))) => {
            let queue = &sources[index].0;
            let (records, count) = encode(&deliveries, bytes_max);
            let (acquired, excess) = deliveries.split_at(count);
            session.acquire(keys[index], queue, acquired.iter().filter_map(|it| it.receipt));
            give_back(queue, excess).await;
            let data = partitions.entry(keys[index]).or_default();
            data.records = records;
            data.acquired_records = acquired_ranges(acquired);
        }
        Ok(None) => {}
        Err(error) => keys.into_iter().for_each(|key| fail(key, error.clone())),
    }
}

/// Returns records without counting a delivery. If this fails, their locks expire.
async fn give_back(queue: &QueueHandle, deliveries: &[QueueDelivery]) {
    let receipts = deliveries.iter().filter_map(|delivery| delivery.receipt);
    let settlements: Vec<_> = receipts.map(|receipt| (receipt, Action::Return)).collect();
    if !settlements.is_empty() {
        drop(queue.settle(&settlements).await);
    }
}

/// Builds batches of exactly the acquired records, so that a client never decodes those of others.
/// Also returns how many deliveries fit into `bytes_max`. The first one always does.
///
/// The leader has applied the limit to the records alone, but each gap between their offsets costs
/// a batch header.
fn encode(deliveries: &[QueueDelivery], bytes_max: usize) -> (Records, usize) {
    let mut batches: Vec<(i64, Builder)> = Vec::new();
    let (mut bytes, mut count) = (0, deliveries.len());
    for (index, delivery) in deliveries.iter().enumerate() {
        let Some(record) = &delivery.record else { continue };
        let offset = offset(delivery);
        let headers: Vec<_> =
            record.headers.iter().map(|it| (it.name.as_str(), it.value.as_deref())).collect();
        let timestamp = Timestamp(record.time_ms.unwrap_or_default());
        let new = NewRecord {
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: &headers,
            timestamp,
        };
        let continues = |(base, batch): &(i64, Builder)| {
            base + i64::from(batch.count()) == offset && batch.may_hold(&new)
        };
        let open = batches.last().filter(|last| continues(last));
        bytes += open.map_or_else(
            || Builder::new().bytes_with(&new),
            |(_, batch)| batch.bytes_with(&new) - batch.bytes(),
        );
        if bytes > bytes_max && !batches.is_empty() {
            count = index;
            break;
        } else if open.is_none() {
            batches.push((offset, Builder::new()));
        }
        let (_, batch) = batches.last_mut().expect("a batch was added");
        batch.push(&new).expect("a stored record fits into a batch");
    }
    let parts = batches.into_iter().flat_map(|(base, batch)| {
        let bytes = batch.finish(Codec::None, None).expect("the batch has a record");
        SharedBatch::new(bytes, Offset(base.unsigned_abs()), -1).into_parts()
    });
    (Records(parts.collect()), count)
}

fn acquired_ranges(deliveries: &[QueueDelivery]) -> Vec<AcquiredRecords> {
    let runs = deliveries
        .chunk_by(|a, b| offset(a) + 1 == offset(b) && a.delivery_count == b.delivery_count);
    let range = |run: &[QueueDelivery]| AcquiredRecords {
        first_offset: offset(&run[0]),
        last_offset: offset(&run[run.len() - 1]),
        delivery_count: run[0].delivery_count.try_into().unwrap_or(i16::MAX),
    };
    runs.map(range).collect()
}

fn offset(delivery: &QueueDelivery) -> i64 {
    delivery.receipt.unwrap_or_default().offset
}

fn by_topic<T>(
    partitions: impl Iterator<Item = (PartitionKey, T)>,
) -> impl Iterator<Item = (Uuid, Vec<T>)> {
    let mut topics: BTreeMap<_, Vec<_>> = BTreeMap::new();
    partitions.for_each(|((topic, _), data)| topics.entry(topic).or_default().push(data));
    topics.into_iter().map(|(topic, partitions)| (Uuid(topic.0), partitions))
}

fn refusal(cx: &Context, error: Error) -> Refusal {
    match error.error_code() {
        // The queue was just deleted. The client's next request creates it again if it should
        // exist.
        Ok(ErrorCode::ResourceNotFound) => (code::NOT_LEADER_OR_FOLLOWER, error.message),
        _ => (unless_outdated(&cx.core, read_code(&error)), error.message),
    }
}

fn fields(result: Result<(), Refusal>) -> (i16, Option<String>) {
    result.map_or_else(|(code, message)| (code, Some(message)), |()| (code::NONE, None))
}
