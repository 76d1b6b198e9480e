//! The unary calls of `QueueService`.

use std::time::Duration;

use futures_util::future::join_all;
use tidelog_core::partition::headers::{header, set_header};
use tidelog_core::request::{at_most, invalid, size, time};
use tidelog_core::security::permit::Route;
use tidelog_core::{Error, Session, limits};
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{self, OffsetBound, SettleAction};
use tidelog_types::queue::{ID, RECORDS_PER_CALL_MAX};
use tidelog_types::{ErrorCode, Timestamp, TopicName};

use super::{Access, NewQueue, QueueHandle, RedriveLimit, Redriven};
use crate::relay::settle::outcome_to_proto;
use crate::{
    Action, DeadLetterTarget, QualifiedName, QueueAccess, QueueSettings, ReceiveOptions, Start,
    made_up_id, topic_name,
};

const DELIVERY_LIMIT_DEFAULT: u64 = 5;
const BACKOFF_MIN_MS_DEFAULT: u64 = 1_000;
const BACKOFF_MAX_MS_DEFAULT: u64 = 60_000;

/// The window of a dead-letter queue that is created for a queue. It absorbs the dead letters that a
/// new leader writes again.
const DEAD_LETTER_WINDOW_MS: u64 = 10 * 60 * 1_000;

const LIST_QUEUES_MAX: usize = 1_000;

const REQUEST_ID_BYTES_MAX: usize = 64;

pub(crate) async fn create(
    session: &Session,
    request: v1::CreateQueueRequest,
) -> Result<v1::CreateQueueResponse, Error> {
    let name = plain_name("queue", &request.name)?;
    let mut new =
        NewQueue::new(name, settings_of(&request.name, request.settings.unwrap_or_default())?);
    if !request.topic.is_empty() {
        new.topic = request.topic;
    }
    new.partitions = Some(request.partitions).filter(|count| *count > 0);
    new.replication_factor = Some(request.replication_factor).filter(|factor| *factor > 0);
    new.is_start_omitted = request.start.is_none();
    new.start = start_of(request.start.and_then(|start| start.spec))?;
    new.is_start_chosen = true;
    let dead_letters = match &new.settings.dead_letter {
        DeadLetterTarget::Queue(name) => {
            Some(dead_letter_queue(plain_name("dead-letter queue", name)?, &new))
        }
        _ => None,
    };
    let queues = session.queues();
    let queue = queues.declare(&new).await?;
    if queue.topic() != new.topic || queue.queue().settings != new.settings {
        let message =
            format!("queue {} already exists with another topic or other settings", new.name);
        return Err(Error::new(ErrorCode::DuplicateResource, message));
    }
    if let Some(dead_letters) = dead_letters {
        queues.declare(&dead_letters).await?;
    }
    Ok(v1::CreateQueueResponse { summary: Some(summary(&queue)) })
}

pub(crate) async fn list(
    session: &Session,
    request: v1::ListQueuesRequest,
) -> Result<v1::ListQueuesResponse, Error> {
    let first = page_start(request.after)?;
    let queues = session.queues().list(&first, &|_| true, LIST_QUEUES_MAX).await?;
    Ok(v1::ListQueuesResponse { queues: queues.iter().map(summary).collect() })
}

pub(crate) async fn describe(
    session: &Session,
    request: v1::DescribeQueueRequest,
) -> Result<v1::DescribeQueueResponse, Error> {
    let queue = open(session, request.queue, Access::Describe).await?;
    Ok(v1::DescribeQueueResponse {
        summary: Some(summary(&queue)),
        partitions: queue.progress(false).await?,
    })
}

pub(crate) async fn delete(
    session: &Session,
    request: v1::DeleteQueueRequest,
) -> Result<v1::DeleteQueueResponse, Error> {
    open(session, request.queue, Access::Delete).await?.delete().await?;
    Ok(v1::DeleteQueueResponse {})
}

pub(crate) async fn purge(
    session: &Session,
    request: v1::PurgeQueueRequest,
) -> Result<v1::PurgeQueueResponse, Error> {
    let purged = open(session, request.queue, Access::Work).await?.purge().await?;
    Ok(v1::PurgeQueueResponse { purged })
}

pub(crate) async fn seek(
    session: &Session,
    request: v1::SeekQueueRequest,
) -> Result<v1::SeekQueueResponse, Error> {
    let queue = open(session, request.queue, Access::Work).await?;
    let to =
        request.to.and_then(|to| to.spec).ok_or_else(|| invalid("the request has no position"))?;
    queue.seek(request.partition, to).await?;
    Ok(v1::SeekQueueResponse {})
}

pub(crate) async fn redrive(
    session: &Session,
    request: v1::RedriveQueueRequest,
) -> Result<v1::RedriveQueueResponse, Error> {
    let max = size(request.max_records, RECORDS_PER_CALL_MAX, RECORDS_PER_CALL_MAX, "max_records")?;
    let queue = open(session, request.queue, Access::Send).await?;
    let name = &queue.queue().name;
    let DeadLetterTarget::Queue(dead_letters) = &queue.queue().settings.dead_letter else {
        return Err(invalid(format!("queue {name} has no dead-letter queue")));
    };
    let dead_letters = session.queues().open(&name.sibling(dead_letters), Access::Work).await?;
    let mut end_offsets = request.end_offsets;
    if end_offsets.is_empty() {
        end_offsets = dead_letters.redrive_limit().await?.end_offsets;
    }
    let until_time_ms = request.until_time_ms.unwrap_or_else(|| session.core.now().0);
    let limit = RedriveLimit { end_offsets, until: request.until_time_ms.map(Timestamp) };
    let moved = dead_letters.redrive_within(&Redriven::From(name.clone()), max, &limit).await?;
    Ok(v1::RedriveQueueResponse {
        moved: moved as u32,
        until_time_ms,
        end_offsets: limit.end_offsets,
    })
}

pub(crate) async fn send(
    session: &Session,
    request: v1::SendRequest,
) -> Result<v1::SendResponse, Error> {
    at_most(request.records.len(), RECORDS_PER_CALL_MAX, "records")?;
    at_most(request.request_id.len(), REQUEST_ID_BYTES_MAX, "bytes of request_id")?;
    let queue = open(session, request.queue, Access::Send).await?;
    let _permit = session.admit_records(&request.records)?;
    let has_window = queue.queue().settings.dedup_window_ms.is_some();
    let mut sends = Vec::new();
    for (index, record) in request.records.into_iter().enumerate() {
        let accept = || {
            let mut record = queue.accept(record)?;
            let has_id = header(&record, ID).is_some_and(|id| !id.is_empty());
            if has_window && !has_id && !request.request_id.is_empty() {
                set_header(&mut record, ID, made_up_id(&format!("{}/{index}", request.request_id)));
            }
            Ok(record)
        };
        sends.push(queue.enqueue(queue.permit(Route::Direct), accept).await);
    }
    let results = join_all(sends).await.into_iter().map(|sent| match sent {
        Ok((partition, offset)) => v1::SendResult { partition, offset, error: None },
        Err(error) => v1::SendResult { error: Some(error), ..v1::SendResult::default() },
    });
    Ok(v1::SendResponse { results: results.collect() })
}

pub(crate) async fn receive(
    session: &Session,
    request: v1::ReceiveRequest,
) -> Result<v1::ReceiveResponse, Error> {
    let options = ReceiveOptions {
        records_max: size(request.max_records, 1, RECORDS_PER_CALL_MAX, "max_records")?,
        wait: time(request.max_wait_ms, Duration::ZERO, limits::FETCH_WAIT_MAX, "max_wait_ms")?,
        lease_ms: Some(request.lease_ms.into()).filter(|ms| *ms > 0),
        ..ReceiveOptions::default()
    };
    let deliveries = open(session, request.queue, Access::Work).await?.receive(options).await?;
    Ok(v1::ReceiveResponse { deliveries })
}

pub(crate) async fn settle(
    session: &Session,
    request: v1::SettleRequest,
) -> Result<v1::SettleResponse, Error> {
    let records_max = size(request.max_records, 0, RECORDS_PER_CALL_MAX, "max_records")?;
    let queue = open(session, request.queue, Access::Work).await?;
    let settlements = settlements_of(&queue, request.settlements)?;
    let (outcomes, deliveries) = queue.settle_and_receive(&settlements, records_max).await?;
    Ok(v1::SettleResponse {
        outcomes: outcomes.into_iter().map(|it| outcome_to_proto(it).into()).collect(),
        deliveries,
    })
}

pub(super) async fn open(
    session: &Session,
    name: Option<v1::QueueName>,
    access: Access,
) -> Result<QueueHandle, Error> {
    let name = name_of(name);
    super::declare::check_name("queue", &name)?;
    session.queues().open(&name, access).await
}

pub(super) fn settlements_of(
    queue: &QueueHandle,
    settlements: Vec<v1::Settlement>,
) -> Result<Vec<(v1::Receipt, Action)>, Error> {
    at_most(settlements.len(), RECORDS_PER_CALL_MAX, "settlements")?;
    let convert = |v1::Settlement { receipt, action, time_ms, error }| {
        let action = match SettleAction::try_from(action) {
            Ok(SettleAction::Ack) => Action::Ack,
            Ok(SettleAction::Retry) => Action::Retry { delay_ms: time_ms, error },
            Ok(SettleAction::Release) => Action::Release { delay_ms: time_ms.unwrap_or_default() },
            Ok(SettleAction::Reject) => Action::Reject { error },
            Ok(SettleAction::Renew) => {
                Action::Renew { lease_ms: time_ms.unwrap_or(queue.queue().settings.lease_ms) }
            }
            _ => return Err(invalid(format!("action is {action}, but must be from 1 to 5"))),
        };
        super::handle::check_action(&action)?;
        Ok((receipt.ok_or_else(|| invalid("a settlement has no receipt"))?, action))
    };
    settlements.into_iter().map(convert).collect()
}

/// The name in a request. A missing one is empty.
pub fn name_of(name: Option<v1::QueueName>) -> QualifiedName {
    name.map(|it| QualifiedName::new(&it.namespace, &it.name)).unwrap_or_default()
}

/// The inverse of [`name_of`].
pub fn name_to_proto(name: &QualifiedName) -> v1::QueueName {
    v1::QueueName { name: name.name.to_string(), namespace: name.namespace.to_string() }
}

/// The lowest name of the page that follows `after`.
pub(super) fn page_start(after: Option<v1::QueueName>) -> Result<QualifiedName, Error> {
    let after = name_of(after);
    if !after.name.is_empty() {
        super::declare::check_name("previous page's last", &after)?;
    }
    Ok(after.sibling(&format!("{}\0", after.name)))
}

/// Accepts a name that is also the name of its topic.
fn plain_name(what: &str, name: &str) -> Result<QualifiedName, Error> {
    let refuse = |problem: String| {
        Error::new(ErrorCode::InvalidTopic, format!("invalid {what} name: {problem}"))
    };
    TopicName::new(name).map_err(|err| refuse(err.to_string()))?;
    let qualified = QualifiedName::new("", name);
    let is_plain = topic_name(&qualified) == name;
    is_plain
        .then_some(qualified)
        .ok_or_else(|| refuse("it has more than 240 bytes, or starts with __".to_owned()))
}

pub(super) fn dead_letter_queue(name: QualifiedName, source: &NewQueue) -> NewQueue {
    let settings =
        QueueSettings { dedup_window_ms: Some(DEAD_LETTER_WINDOW_MS), ..QueueSettings::default() };
    let new = NewQueue::new(name, settings);
    // The source's limit can be raised at any time, so only the highest one fits all its records.
    NewQueue {
        replication_factor: source.replication_factor,
        batch_bytes_max: limits::BATCH_BYTES_MAX,
        start: Start::Earliest,
        ..new
    }
}

fn start_of(spec: Option<Spec>) -> Result<Start, Error> {
    match spec {
        None => Ok(Start::Earliest),
        Some(Spec::TimeMs(time)) => Ok(Start::Time(Timestamp(time))),
        Some(Spec::Bound(bound)) if bound == OffsetBound::Earliest as i32 => Ok(Start::Earliest),
        Some(Spec::Bound(bound)) if bound == OffsetBound::Latest as i32 => Ok(Start::Latest),
        Some(_) => {
            Err(invalid("a queue starts at the earliest record, at the latest, or at a time"))
        }
    }
}

pub(super) fn settings_of(name: &str, given: v1::QueueSettings) -> Result<QueueSettings, Error> {
    let mut settings = QueueSettings::default();
    settings.lease_ms = given.lease_ms.filter(|ms| *ms > 0).unwrap_or(settings.lease_ms);
    settings.delivery_limit =
        Some(given.delivery_limit.unwrap_or(DELIVERY_LIMIT_DEFAULT)).filter(|it| *it > 0);
    let (min, max) = (given.backoff_min_ms, given.backoff_max_ms);
    settings.backoff_min_ms = min.unwrap_or(BACKOFF_MIN_MS_DEFAULT.min(max.unwrap_or(u64::MAX)));
    settings.backoff_max_ms = max.unwrap_or(BACKOFF_MAX_MS_DEFAULT.max(settings.backoff_min_ms));
    (settings.ordered, settings.ttl_ms) = (given.ordered, given.ttl_ms);
    settings.dedup_window_ms = given.dedup_window_ms;
    settings.priority_max = given.priority_max.try_into().map_err(|_| {
        invalid(format!("priority_max is {}, but must be from 0 to 255", given.priority_max))
    })?;
    settings.dead_letter = match given.dead_letter_queue {
        Some(queue) if queue.is_empty() => DeadLetterTarget::Discard,
        queue => DeadLetterTarget::Queue(queue.unwrap_or_else(|| format!("{name}.dlq"))),
    };
    Ok(settings)
}

fn summary(handle: &QueueHandle) -> v1::QueueSummary {
    let (queue, settings) = (handle.queue(), &handle.queue().settings);
    let dead_letter_queue = match &settings.dead_letter {
        DeadLetterTarget::Queue(name) => name.clone(),
        _ => String::new(),
    };
    v1::QueueSummary {
        queue: Some(name_to_proto(&queue.name)),
        topic: handle.topic().to_owned(),
        group_id: queue.group.to_string(),
        partitions: handle.partitions(),
        owns_topic: queue.owns_topic,
        unprotected_reason: Some(handle.unprotected_reason().unwrap_or_default().to_owned()),
        settings: Some(v1::QueueSettings {
            lease_ms: Some(settings.lease_ms),
            delivery_limit: Some(settings.delivery_limit.unwrap_or_default()),
            backoff_min_ms: Some(settings.backoff_min_ms),
            backoff_max_ms: Some(settings.backoff_max_ms),
            ordered: settings.ordered,
            ttl_ms: settings.ttl_ms,
            dead_letter_queue: Some(dead_letter_queue),
            dedup_window_ms: settings.dedup_window_ms,
            priority_max: settings.priority_max.into(),
        }),
    }
}
