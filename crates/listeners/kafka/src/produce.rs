//! `Produce` and `InitProducerId`. Every write waits for a quorum, whether it asks for `acks=1` or
//! `acks=all`.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt, ready};
use tidelog_kafka_wire::messages::produce::{
    BatchIndexAndErrorMessage, PartitionProduceData, PartitionProduceResponse, TopicProduceData,
    TopicProduceResponse,
};
use tidelog_kafka_wire::messages::{
    InitProducerIdRequest, InitProducerIdResponse, ProduceRequest, ProduceResponse,
};
use tidelog_kafka_wire::{ApiKey, Records, Uuid, code, encode_response};
use tidelog_listener::{
    Ack, AppendError, Appender, Error, FirstSequence, InTransaction, RecordError, Session, limits,
};
use tidelog_proto::v1::InitProducerRequest;
use tidelog_types::ErrorCode;
use tidelog_types::batch::Info;
use tidelog_types::user::QuotaKey;
use tokio::time::Instant;

use crate::pending::Response;
use crate::receive::Closed;
use crate::redirect::Redirects;
use crate::resends::{Outcome, Resends, Results, Sequenced};
use crate::topic::Topic;
use crate::{Context, errors, transactions};

/// The lower bound for a produce request's timeout. Some clients send a timeout of 0 with `acks=0`
/// or `acks=1`, because Kafka ignores the timeout in those modes.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Handles the produce requests of one Kafka connection.
#[derive(Debug)]
pub(crate) struct Producer {
    appender: Appender,
    resends: Resends,
}

/// The batches of one topic in a request.
struct QueuedTopic {
    name: String,
    id: Uuid,
    batches: Vec<QueuedBatch>,
}

struct QueuedBatch {
    index: i32,
    /// The header of an idempotent batch.
    info: Option<Info>,
    ack: BoxFuture<'static, Result<Ack, AppendError>>,
}

impl Producer {
    pub(crate) fn new(session: &Session) -> Self {
        Self { appender: session.appender(), resends: Resends::default() }
    }

    /// Queues the batches of a request at their partitions, and returns a future for the response.
    pub(crate) async fn admit(
        &mut self,
        cx: Context,
        correlation_id: i32,
        request: ProduceRequest,
        frame_bytes: usize,
    ) -> BoxFuture<'static, Result<Response, Closed>> {
        let timeout = Duration::from_millis(request.timeout_ms.max(0) as u64);
        let deadline = Instant::now() + timeout.clamp(TIMEOUT_MIN, limits::TIMEOUT_MAX);
        if !(-1..=1).contains(&request.acks) {
            let response = reject_all(request, code::INVALID_REQUIRED_ACKS);
            return ready(Ok(encode_response(correlation_id, cx.version, &response).into()))
                .boxed();
        }
        // Wait only once, so that a request is served whole.
        let quota = self.appender.wait_for_quota(deadline).await;
        let mut topics = Vec::with_capacity(request.topic_data.len());
        let enlistment = transactions::enlistment(ApiKey::Produce, cx.version);
        // Some clients send an empty transactional id instead of none.
        let transactional_id = request.transactional_id.as_deref().filter(|id| !id.is_empty());
        let transaction = transactional_id.map(|id| InTransaction::new(id, enlistment));
        let unknown = self.unknown_producers(&cx, &request.topic_data).await;
        for (position, data) in request.topic_data.into_iter().enumerate() {
            topics.push(match unknown.is_empty() {
                true => self.queue(&cx, data, transaction, frame_bytes, &quota, deadline).await,
                false => refuse(data, |index| unknown.contains(&(position, index))),
            });
        }
        let results = self.resends.admitted();
        async move {
            let response = respond(&cx, results, topics).await;
            if request.acks != 0 {
                return Ok(encode_response(correlation_id, cx.version, &response).into());
            }
            // With `acks=0` there is no response to carry an error. As in Kafka, close the
            // connection on a failure, which makes the client refresh its metadata.
            let mut partitions =
                response.responses.into_iter().flat_map(|it| it.partition_responses);
            let failure = partitions.find_map(|partition| partition.error_message);
            failure.map_or_else(|| Ok(Response::default()), |message| Err(Closed::Failed(message)))
        }
        .boxed()
    }

    /// The batches that would be refused while the rest of their request is written, by the position
    /// of their topic and by their partition.
    async fn unknown_producers(
        &self,
        cx: &Context,
        topics: &[TopicProduceData],
    ) -> BTreeSet<(usize, i32)> {
        let mut unknown = BTreeSet::new();
        let batches: usize = topics.iter().map(|data| data.partition_data.len()).sum();
        if batches < 2 || !self.resends.is_idle() {
            return unknown;
        }
        for (position, data) in topics.iter().enumerate() {
            for PartitionProduceData { index, records } in &data.partition_data {
                let Some(info) = &producer_info(records) else { continue };
                let batch =
                    Sequenced { topic: (&data.name, data.topic_id), partition: *index, info };
                if self.resends.is_at_risk(batch)
                    && let topic =
                        Topic::resolve(&cx.session, cx.version, &data.name, data.topic_id)
                    && let Ok(at) = topic.partition(*index)
                    && self.appender.is_unknown(at, info.producer_id).await
                {
                    unknown.insert((position, *index));
                }
            }
        }
        // A refusal that the connection forgets would be repeated forever.
        if self.resends.has_room_for(unknown.len()) { unknown } else { BTreeSet::new() }
    }

    async fn queue(
        &mut self,
        cx: &Context,
        data: TopicProduceData,
        transaction: Option<InTransaction<'_>>,
        frame_bytes: usize,
        quota: &Result<(), Error>,
        deadline: Instant,
    ) -> QueuedTopic {
        let topic = Topic::resolve(&cx.session, cx.version, &data.name, data.topic_id);
        let mut batches = Vec::with_capacity(data.partition_data.len());
        for partition in data.partition_data {
            let batch = detach(partition.records.into_bytes(), frame_bytes);
            let info = Info::read(&batch).ok().filter(Info::has_producer);
            let start = match &info {
                Some(info) => {
                    let topic = (data.name.as_str(), data.topic_id);
                    let batch = Sequenced { topic, partition: partition.index, info };
                    self.resends.first_sequence(batch, deadline).await
                }
                None => FirstSequence::Zero,
            };
            let ack = match quota.clone().and_then(|()| topic.partition(partition.index)) {
                Ok(at) => {
                    self.appender.append_when_ready(at, batch, transaction, start, deadline).await
                }
                Err(error) => ready(Err(error.into())).boxed(),
            };
            batches.push(QueuedBatch { index: partition.index, info, ack });
        }
        QueuedTopic { name: data.name, id: data.topic_id, batches }
    }
}

/// The header of an idempotent batch.
fn producer_info(records: &Records) -> Option<Info> {
    Info::read(records.0.first()?).ok().filter(Info::has_producer)
}

/// Refuses a topic's batches, because a partition of their request does not know the producer.
fn refuse(data: TopicProduceData, is_unknown: impl Fn(i32) -> bool) -> QueuedTopic {
    let refused = |PartitionProduceData { index, records }| {
        // The client gets `NOT_ENOUGH_REPLICAS` for both. Only the first lets a resent batch start.
        let code = if is_unknown(index) {
            ErrorCode::UnknownProducerId
        } else {
            ErrorCode::CoordinatorNotAvailable
        };
        let message = "another partition does not know this producer yet: send the request again";
        let ack = ready(Err(Error::new(code, message).into())).boxed();
        QueuedBatch { index, info: producer_info(&records), ack }
    };
    let batches = data.partition_data.into_iter().map(refused).collect();
    QueuedTopic { name: data.name, id: data.topic_id, batches }
}

/// Copies a batch out of its request frame, unless the batch makes up nearly the whole frame. The
/// log caches batches. An uncopied batch would keep its whole frame in memory, while the cache
/// counts only the batch's size.
fn detach(batch: Bytes, frame_bytes: usize) -> Bytes {
    if batch.len() >= frame_bytes - frame_bytes / 8 {
        batch
    } else {
        Bytes::copy_from_slice(&batch)
    }
}

async fn respond(cx: &Context, results: Results, topics: Vec<QueuedTopic>) -> ProduceResponse {
    let (mut responses, mut redirects) = (Vec::with_capacity(topics.len()), Redirects::default());
    for QueuedTopic { name, id, batches } in topics {
        let mut partition_responses = Vec::with_capacity(batches.len());
        for QueuedBatch { index, info, ack } in batches {
            let mut response = match ack.await {
                Ok(ack) => acked(index, &ack),
                Err(error) => failed(index, error, cx.version, &mut redirects),
            };
            response.error_code = errors::unless_outdated(&cx.core, response.error_code);
            if let Some(info) = &info {
                let outcome = outcome(&mut response);
                results.record(Sequenced { topic: (&name, id), partition: index, info }, outcome);
            }
            partition_responses.push(response);
        }
        responses.push(TopicProduceResponse { name, topic_id: id, partition_responses });
    }
    let node_endpoints = redirects.endpoints(&cx.session);
    ProduceResponse {
        responses,
        node_endpoints,
        throttle_time_ms: cx.throttle_time_ms(QuotaKey::ProduceRate),
    }
}

/// Classifies the response to an idempotent batch. `UNKNOWN_PRODUCER_ID` is fatal to several
/// clients, so this replaces it with a code that makes all of them resend.
fn outcome(response: &mut PartitionProduceResponse) -> Outcome {
    match response.error_code {
        code::NONE => Outcome::Written,
        code::UNKNOWN_PRODUCER_ID => {
            let message = "the partition does not know this producer yet: send the batch again";
            response.error_code = code::NOT_ENOUGH_REPLICAS;
            response.error_message = Some(message.to_owned());
            Outcome::UnknownProducer
        }
        _ => Outcome::Failed,
    }
}

fn acked(index: i32, ack: &Ack) -> PartitionProduceResponse {
    PartitionProduceResponse {
        index,
        base_offset: ack.appended.base_offset,
        // Send -1 unless the topic uses `LogAppendTime`. If this field is not -1, clients use it as
        // the timestamp of their records.
        log_append_time_ms: ack.log_append_time.map_or(-1, |time| time.0),
        log_start_offset: ack.appended.log_start,
        ..Default::default()
    }
}

fn failed(
    index: i32,
    AppendError { error, records, .. }: AppendError,
    version: i16,
    redirects: &mut Redirects,
) -> PartitionProduceResponse {
    let current_leader = redirects.leader(&error);
    let error_code = errors::produce_code(&error, version);
    // A denial names the topic, and a request by topic id must not learn that name.
    let is_denied = error_code == code::TOPIC_AUTHORIZATION_FAILED;
    let message = if is_denied { "not authorized to write to the topic" } else { &error.message };
    // The client tells the other records of the batch that they were not at fault (KIP-467).
    let record_error = |RecordError { index, message, .. }| BatchIndexAndErrorMessage {
        batch_index: index as i32,
        batch_index_error_message: Some(message),
    };
    PartitionProduceResponse {
        error_message: Some(message.to_owned()),
        record_errors: records.into_iter().map(record_error).collect(),
        current_leader,
        ..rejected(index, error_code)
    }
}

/// Builds the response for a rejected batch. Its base offset is -1, because some clients treat
/// offset 0 as a success.
fn rejected(index: i32, error_code: i16) -> PartitionProduceResponse {
    PartitionProduceResponse { index, error_code, base_offset: -1, ..Default::default() }
}

fn reject_all(request: ProduceRequest, error_code: i16) -> ProduceResponse {
    let reject = |data: TopicProduceData| TopicProduceResponse {
        partition_responses: data
            .partition_data
            .iter()
            .map(|it| rejected(it.index, error_code))
            .collect(),
        name: data.name,
        topic_id: data.topic_id,
    };
    ProduceResponse {
        responses: request.topic_data.into_iter().map(reject).collect(),
        ..Default::default()
    }
}

/// Allocates a producer id. As in Kafka, a producer without a transactional id always gets a new one.
pub(crate) async fn init_producer_id(
    cx: &Context,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let failed = |error_code| InitProducerIdResponse {
        error_code,
        producer_epoch: -1,
        ..Default::default()
    };
    if let Some(id) = &request.transactional_id {
        return transactions::init_transactions(cx, id, &request).await;
    }
    match cx.session.init_producer(InitProducerRequest::default()).await.map(|it| it.identity) {
        Ok(Some(identity)) => InitProducerIdResponse {
            producer_id: identity.producer_id,
            producer_epoch: identity.producer_epoch as i16,
            ..Default::default()
        },
        Err(error) if error.error_code() == Ok(ErrorCode::ClusterAuthorizationFailed) => {
            failed(code::CLUSTER_AUTHORIZATION_FAILED)
        }
        // Report any other failure as `COORDINATOR_LOAD_IN_PROGRESS`, which every client retries.
        _ => failed(code::COORDINATOR_LOAD_IN_PROGRESS),
    }
}
