//! `DeleteRecords`, which the client sends to each partition's leader.

use std::collections::BTreeMap;

use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::delete_records::{
    DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse,
    DeleteRecordsTopicResult,
};
use tidelog_listener::kafka_admin::{Admin, AdminView};
use tidelog_listener::limits::ADMIN_PARTITIONS_MAX;
use tidelog_listener::{Error, Session};
use tidelog_proto::v1::trim_partitions_result::Result as Trimmed;
use tidelog_proto::v1::{TrimPartitionsItem, TrimPartitionsRequest};

use crate::{Context, errors};

/// The offset that a request sends to delete all records up to the high watermark.
const HIGH_WATERMARK: i64 = -1;

/// The result for one partition: its new log start offset, or a Kafka error code.
type Outcome = Result<i64, i16>;

pub(crate) async fn delete_records(
    cx: &Context,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let admin = cx.session.admin(request.timeout_ms);
    let mut requested: BTreeMap<String, BTreeMap<i32, i64>> = BTreeMap::new();
    for topic in request.topics {
        let offsets = topic.partitions.iter().map(|it| (it.partition_index, it.offset));
        requested.entry(topic.name).or_default().extend(offsets);
    }
    let view = admin.view().await;
    let mut topics = Vec::new();
    for (name, offsets) in requested {
        let checked = view.as_ref().map_err(errors::code).and_then(|view| check_topic(view, &name));
        let outcomes = match checked {
            Ok(()) => trim_topic(&cx.session, &admin, &name, offsets).await,
            Err(code) => offsets.into_keys().map(|partition| (partition, Err(code))).collect(),
        };
        let partitions = outcomes.into_iter().map(partition_result).collect();
        topics.push(DeleteRecordsTopicResult { name, partitions });
    }
    DeleteRecordsResponse { topics, ..Default::default() }
}

/// As in Kafka, rejects deleting records from a topic whose `cleanup.policy` is only `compact`.
fn check_topic(view: &AdminView, name: &str) -> Result<(), i16> {
    match view.is_only_compacted(name).map_err(|error| errors::code(&error))? {
        true => Err(code::POLICY_VIOLATION),
        false => Ok(()),
    }
}

async fn trim_topic(
    session: &Session,
    admin: &Admin,
    topic: &str,
    offsets: BTreeMap<i32, i64>,
) -> Vec<(i32, Outcome)> {
    let (mut outcomes, mut valid) = (Vec::new(), Vec::new());
    for (partition, offset) in offsets {
        match (partition, offset) {
            (..0, _) => outcomes.push((partition, Err(code::UNKNOWN_TOPIC_OR_PARTITION))),
            (_, ..HIGH_WATERMARK) => outcomes.push((partition, Err(code::OFFSET_OUT_OF_RANGE))),
            _ => valid.push((partition, offset)),
        }
    }
    for chunk in valid.chunks(ADMIN_PARTITIONS_MAX) {
        let trimmed = trim(session, admin, topic, chunk).await;
        let trimmed = trimmed.unwrap_or_else(|error| vec![Err(errors::code(&error)); chunk.len()]);
        outcomes.extend(chunk.iter().map(|(partition, _)| *partition).zip(trimmed));
    }
    outcomes
}

async fn trim(
    session: &Session,
    admin: &Admin,
    topic: &str,
    offsets: &[(i32, i64)],
) -> Result<Vec<Outcome>, Error> {
    let item = |&(partition, before_offset): &(i32, i64)| TrimPartitionsItem {
        topic: topic.to_owned(),
        partition: partition.unsigned_abs(),
        before_offset,
    };
    let (items, timeout_ms) = (offsets.iter().map(item).collect(), admin.remaining_ms()?);
    let response =
        session.trim_partitions(TrimPartitionsRequest { items, timeout_ms, force: false }).await?;
    let outcomes = response.results.into_iter().map(|result| match result.result {
        Some(Trimmed::LogStart(log_start)) => Ok(log_start),
        Some(Trimmed::Error(error)) => Err(errors::code(&error)),
        None => Err(code::UNKNOWN_SERVER_ERROR),
    });
    Ok(outcomes.collect())
}

fn partition_result((partition_index, outcome): (i32, Outcome)) -> DeleteRecordsPartitionResult {
    DeleteRecordsPartitionResult {
        partition_index,
        low_watermark: outcome.unwrap_or(-1),
        error_code: outcome.err().unwrap_or(code::NONE),
    }
}
