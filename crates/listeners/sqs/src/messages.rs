//! The actions that send, receive and delete messages.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use serde::Deserialize;
use serde_json::{Value, json};
use tidelog_auth::token::TokenHash;
use tidelog_proto::v1::Record;
use tidelog_queues::{Access, Action, QueueHandle, ReceiveOptions, SettleOutcome, set_header};
use tidelog_types::{Tree, queue};

use crate::attributes::{
    DELAY_SECONDS_MAX, MESSAGE_BYTES_MAX, VISIBILITY_SECONDS_MAX, WAIT_SECONDS_MAX, stored,
    stored_number,
};
use crate::failure::Failure;
use crate::queues::is_identifier;
use crate::record::{self, Attributes, MessageIds, WireAttribute};
use crate::{Context, within};

/// The most entries of a batch, and the most messages of a response.
const BATCH_MAX: usize = 10;

/// A request for one message, or an entry of a batch.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NewMessage {
    #[serde(default)]
    queue_url: String,
    #[serde(default)]
    id: String,
    message_body: String,
    delay_seconds: Option<i64>,
    #[serde(default)]
    message_attributes: BTreeMap<String, WireAttribute>,
    #[serde(default)]
    message_system_attributes: BTreeMap<String, WireAttribute>,
    message_deduplication_id: Option<String>,
    message_group_id: Option<String>,
}

/// A request about one received message, or an entry of a batch.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Received {
    #[serde(default)]
    queue_url: String,
    #[serde(default)]
    id: String,
    receipt_handle: String,
    visibility_timeout: Option<i64>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Batch<T> {
    queue_url: String,
    entries: Vec<T>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Receive {
    queue_url: String,
    attribute_names: Vec<String>,
    message_system_attribute_names: Vec<String>,
    message_attribute_names: Vec<String>,
    max_number_of_messages: Option<i64>,
    visibility_timeout: Option<i64>,
    wait_time_seconds: Option<i64>,
    receive_request_attempt_id: Option<String>,
}

/// A valid message, with its size and the digests for its response.
struct Prepared {
    record: Record,
    bytes: usize,
    response: Value,
}

pub(crate) async fn send(cx: &Context, request: NewMessage) -> Result<Value, Failure> {
    let queue = cx.open(&request.queue_url, Access::Send).await?;
    let prepared = prepare(cx, &queue, request);
    enqueue(&queue, cx.message_ids()?, prepared).await.await
}

pub(crate) async fn send_batch(cx: &Context, request: Batch<NewMessage>) -> Result<Value, Failure> {
    let queue = cx.open(&request.queue_url, Access::Send).await?;
    let ids = entry_ids(request.entries.iter().map(|entry| &entry.id))?;
    request.entries.iter().try_for_each(|entry| check_fifo_entry(&queue, entry))?;
    let prepared: Vec<_> =
        request.entries.into_iter().map(|entry| prepare(cx, &queue, entry)).collect();
    if prepared.iter().flatten().map(|it| it.bytes as u64).sum::<u64>() > MESSAGE_BYTES_MAX {
        return Err(Failure::new(
            "BatchRequestTooLong",
            format!("the messages have more than {MESSAGE_BYTES_MAX} bytes"),
        ));
    }
    let (message_ids, mut sends) = (cx.message_ids()?, Vec::new());
    for message in prepared {
        sends.push(enqueue(&queue, message_ids, message).await);
    }
    Ok(batch_response(ids, join_all(sends).await))
}

pub(crate) async fn receive(cx: &Context, request: Receive) -> Result<Value, Failure> {
    let queue = cx.open(&request.queue_url, Access::Work).await?;
    let (settings, mut options) = (&queue.queue().settings, ReceiveOptions::default());
    let wait = within("WaitTimeSeconds", request.wait_time_seconds, 0, WAIT_SECONDS_MAX)?;
    options.wait = Duration::from_secs(
        wait.unwrap_or_else(|| stored_number(settings, "ReceiveMessageWaitTimeSeconds")),
    );
    options.records_max =
        within("MaxNumberOfMessages", request.max_number_of_messages, 1, BATCH_MAX as u64)?
            .unwrap_or(1) as usize;
    options.lease_ms = visibility_ms(request.visibility_timeout)?;
    options.key_runs = true;
    let attempt =
        request.receive_request_attempt_id.filter(|id| settings.ordered && !id.is_empty());
    check_id("ReceiveRequestAttemptId", attempt.as_deref())?;
    options.attempt = attempt.map(|id| {
        u64::from_be_bytes(*TokenHash::of(&id).0.first_chunk().expect("a hash has 32 bytes"))
    });
    let system = [request.attribute_names, request.message_system_attribute_names].concat();
    let (ids, own) = (cx.message_ids()?, &request.message_attribute_names);
    let messages = queue.receive(options).await?.into_iter();
    let messages: Vec<_> = messages
        .map(|it| record::to_message(queue.queue(), ids, it, &system, own, cx.protocol))
        .collect();
    Ok(if messages.is_empty() { json!({}) } else { json!({"Messages": messages}) })
}

pub(crate) async fn delete(cx: &Context, request: Received) -> Result<Value, Failure> {
    ack(&cx.open(&request.queue_url, Access::Work).await?, &request).await
}

pub(crate) async fn delete_batch(cx: &Context, request: Batch<Received>) -> Result<Value, Failure> {
    let queue = cx.open(&request.queue_url, Access::Work).await?;
    let ids = entry_ids(request.entries.iter().map(|entry| &entry.id))?;
    Ok(batch_response(ids, join_all(request.entries.iter().map(|entry| ack(&queue, entry))).await))
}

pub(crate) async fn change_visibility(cx: &Context, request: Received) -> Result<Value, Failure> {
    renew(&cx.open(&request.queue_url, Access::Work).await?, &request).await
}

pub(crate) async fn change_visibility_batch(
    cx: &Context,
    request: Batch<Received>,
) -> Result<Value, Failure> {
    let queue = cx.open(&request.queue_url, Access::Work).await?;
    let ids = entry_ids(request.entries.iter().map(|entry| &entry.id))?;
    Ok(batch_response(
        ids,
        join_all(request.entries.iter().map(|entry| renew(&queue, entry))).await,
    ))
}

/// As in SQS, an old receipt of a standard queue succeeds without deleting anything.
async fn ack(queue: &QueueHandle, message: &Received) -> Result<Value, Failure> {
    let receipt = record::parse_receipt(&message.receipt_handle, queue.queue())?;
    match queue.settle(&[(receipt, Action::Ack)]).await?[0] {
        SettleOutcome::LeaseLost if queue.queue().settings.ordered => {
            Err(Failure::invalid("the receipt handle has expired"))
        }
        _ => Ok(json!({})),
    }
}

/// In a standard queue, a receipt works until the message is received again.
async fn renew(queue: &QueueHandle, message: &Received) -> Result<Value, Failure> {
    let lease_ms = visibility_ms(message.visibility_timeout)?
        .ok_or_else(|| Failure::missing("VisibilityTimeout"))?;
    let receipt = record::parse_receipt(&message.receipt_handle, queue.queue())?;
    let mut settlements = vec![(receipt, Action::Reclaim { lease_ms })];
    if lease_ms == 0 {
        let error = "the consumer made the message visible again".to_owned();
        settlements.push((receipt, Action::Retry { delay_ms: Some(0), error }));
    }
    match queue.settle(&settlements).await?[0] {
        SettleOutcome::Applied => Ok(json!({})),
        SettleOutcome::Finished => {
            Err(Failure::invalid("the message of this receipt handle does not exist any more"))
        }
        _ => Err(Failure::new(
            "MessageNotInflight",
            "the message is not in flight under this receipt handle",
        )),
    }
}

fn visibility_ms(seconds: Option<i64>) -> Result<Option<u64>, Failure> {
    Ok(within("VisibilityTimeout", seconds, 0, VISIBILITY_SECONDS_MAX)?
        .map(|seconds| seconds * 1_000))
}

/// Queues a message, and returns a future of its response.
async fn enqueue(
    queue: &QueueHandle,
    ids: MessageIds,
    message: Result<Prepared, Failure>,
) -> impl Future<Output = Result<Value, Failure>> + use<> {
    let queued = match message {
        Ok(message) => Ok((queue.send(message.record).await, message.response)),
        Err(failure) => Err(failure),
    };
    let (id, is_fifo) = (queue.queue().id, queue.queue().settings.ordered);
    async move {
        let (sent, mut response) = queued?;
        let (partition, offset) = sent.await?;
        response["MessageId"] = ids.at(id, partition, offset).into();
        if is_fifo {
            response["SequenceNumber"] = record::sequence_number(offset).into();
        }
        Ok(response)
    }
}

fn prepare(cx: &Context, queue: &QueueHandle, message: NewMessage) -> Result<Prepared, Failure> {
    let (settings, body) = (&queue.queue().settings, &message.message_body);
    check_body(body)?;
    let delay = within("DelaySeconds", message.delay_seconds, 0, DELAY_SECONDS_MAX)?;
    let delay = match (delay, settings.ordered) {
        (Some(1..), true) => {
            return Err(Failure::invalid(
                "a message of a FIFO queue cannot have its own DelaySeconds",
            ));
        }
        (Some(seconds), false) => seconds,
        _ => stored_number(settings, "DelaySeconds"),
    };
    let mut record = Record::default();
    address(queue, &message, &mut record)?;
    if delay > 0 {
        set_header(&mut record, queue::DELAY, (delay * 1_000).to_string());
    }
    let (own, system) = (
        Attributes::parse(message.message_attributes)?,
        Attributes::parse(message.message_system_attributes)?,
    );
    let (bytes, max) = (body.len() + own.bytes(), stored_number(settings, "MaximumMessageSize"));
    if bytes as u64 > max {
        return Err(Failure::invalid(format!(
            "the message has {bytes} bytes, but the queue allows at most {max}"
        )));
    }
    match system.get("AWSTraceHeader") {
        Some(trace) if system.len() == 1 => set_header(&mut record, record::TRACE, trace.clone()),
        None if system.len() == 0 => {
            if let Some(trace) = &cx.trace {
                set_header(&mut record, record::TRACE, trace.clone());
            }
        }
        _ => {
            return Err(Failure::invalid(
                "the only system attribute of a message is AWSTraceHeader",
            ));
        }
    }
    let mut response = json!({"MD5OfMessageBody": record::digest(body.as_bytes())});
    for (member, digest) in [
        ("MD5OfMessageAttributes", own.digest()),
        ("MD5OfMessageSystemAttributes", system.digest()),
    ] {
        digest.into_iter().for_each(|digest| response[member] = digest.into());
    }
    own.add_to(&mut record);
    record.value = Some(message.message_body.into());
    Ok(Prepared { record, bytes, response })
}

/// As in SQS, an entry that lacks one of a FIFO queue's ids fails its whole batch.
fn check_fifo_entry(queue: &QueueHandle, entry: &NewMessage) -> Result<(), Failure> {
    let settings = &queue.queue().settings;
    let has_id = entry.message_deduplication_id.is_some()
        || stored(settings, "ContentBasedDeduplication") == "true";
    let needed = match (&entry.message_group_id, has_id) {
        _ if !settings.ordered => return Ok(()),
        (Some(_), true) => return Ok(()),
        (Some(_), false) => "a MessageDeduplicationId, or the queue ContentBasedDeduplication",
        (None, _) => "a MessageGroupId",
    };
    Err(Failure::invalid(format!("entry {} needs {needed}; no entry was sent", entry.id)))
}

/// Sets the record's key, and for a FIFO queue its id.
fn address(queue: &QueueHandle, message: &NewMessage, record: &mut Record) -> Result<(), Failure> {
    let (settings, group, given) =
        (&queue.queue().settings, &message.message_group_id, &message.message_deduplication_id);
    check_id("MessageGroupId", group.as_deref())?;
    check_id("MessageDeduplicationId", given.as_deref())?;
    record.key = group.clone().map(Into::into);
    let group = match (group, settings.ordered) {
        (Some(group), true) => group,
        (None, true) => {
            return Err(Failure::new(
                "MissingParameter",
                "a message of a FIFO queue needs a MessageGroupId",
            ));
        }
        (_, false) if given.is_some() => {
            return Err(Failure::invalid("only FIFO queues take a MessageDeduplicationId"));
        }
        (_, false) => return Ok(()),
    };
    let by_content = || {
        (stored(settings, "ContentBasedDeduplication") == "true")
            .then(|| TokenHash::of(&message.message_body).to_string())
    };
    let Some(id) = given.clone().or_else(by_content) else {
        return Err(Failure::invalid(
            "the message needs a MessageDeduplicationId, or the queue ContentBasedDeduplication",
        ));
    };
    let scope = if stored(settings, "DeduplicationScope") == "queue" { "" } else { group };
    set_header(record, queue::ID, format!("{scope} {id}"));
    set_header(record, record::DEDUPLICATION_ID, id);
    Ok(())
}

/// Checks a message group id, a deduplication id, or the id of a receive attempt.
fn check_id(parameter: &str, id: Option<&str>) -> Result<(), Failure> {
    let is_valid =
        |id: &str| (1..=128).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_graphic());
    if id.is_none_or(is_valid) {
        return Ok(());
    }
    Err(Failure::invalid(format!(
        "a {parameter} has 1 to 128 letters, digits or punctuation marks"
    )))
}

fn check_body(body: &str) -> Result<(), Failure> {
    match body.chars().find(|c| !record::is_allowed(*c)) {
        Some(c) => Err(Failure::new(
            "InvalidMessageContents",
            format!("the body has the character {}", c.escape_unicode()),
        )),
        None if body.is_empty() => {
            Err(Failure::new("MissingParameter", "the MessageBody is empty"))
        }
        None => Ok(()),
    }
}

fn entry_ids<'a>(ids: impl Iterator<Item = &'a String>) -> Result<Vec<String>, Failure> {
    let ids: Vec<_> = ids.cloned().collect();
    let (kind, message) = match ids.len() {
        0 => ("EmptyBatchRequest", "the batch has no entries"),
        count if count > BATCH_MAX => {
            ("TooManyEntriesInBatchRequest", "a batch may have at most 10 entries")
        }
        _ if !ids.iter().all(|id| is_identifier(id)) => (
            "InvalidBatchEntryId",
            "an entry's Id has 1 to 80 letters, digits, hyphens or underscores",
        ),
        count if BTreeSet::from_items(&ids).len() < count => {
            ("BatchEntryIdsNotDistinct", "two entries have the same Id")
        }
        _ => return Ok(ids),
    };
    Err(Failure::new(kind, message))
}

fn batch_response(ids: Vec<String>, results: Vec<Result<Value, Failure>>) -> Value {
    let (mut successful, mut failed) = (Vec::new(), Vec::new());
    for (id, result) in ids.into_iter().zip(results) {
        match result {
            Ok(mut entry) => {
                entry["Id"] = id.into();
                successful.push(entry);
            }
            Err(Failure { status, kind, message }) => {
                failed.push(json!({
                    "Id": id,
                    "SenderFault": status.is_client_error(),
                    "Code": kind,
                    "Message": message,
                }));
            }
        }
    }
    json!({"Successful": successful, "Failed": failed})
}
