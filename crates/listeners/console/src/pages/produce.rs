//! The form that produces one record.

use bytes::Bytes;
use serde_json::json;
use tidelog_listener::{Error, Session};
use tidelog_proto::v1::{
    ProduceRecordsRequest, ProduceRecordsResponse, Record, RecordHeader, produce_records_result,
};
use tidelog_registry::{Deleted, Registry};

use super::topics::{find, summary};
use crate::call::{Call, Outcome, Reply};
use crate::command::Command;
use crate::offsets::no_result;

pub(crate) async fn form(call: &Call) -> Outcome {
    let topic = find(call).await?;
    let mut subjects = Vec::from_iter(
        Registry::of(&call.session)
            .list("", Deleted::Hidden)
            .await?
            .into_iter()
            .map(|version| version.subject),
    );
    subjects.dedup();
    Ok(Reply::Page(
        "produce.html",
        json!({"topic": summary(&call.session, &topic), "subjects": subjects}),
    ))
}

pub(crate) async fn send(Call { session, params, .. }: &Call) -> Outcome {
    let (topic, headers) = (params.text("topic"), params.pairs("headers")?);
    let key = Some(params.text("key")).filter(|key| !key.is_empty());
    let value = params.text("tombstone").is_empty().then(|| params.text("value"));
    let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    let header = |(name, value): &(&str, &str)| RecordHeader {
        name: (*name).to_owned(),
        value: Some(bytes(value)),
    };
    let record = Record {
        key: encode(session, key.map(bytes), params.text("key_schema"), "").await?,
        value: encode(session, value.map(bytes), params.text("schema"), params.text("message"))
            .await?,
        headers: headers.iter().map(header).collect(),
        time_ms: None,
    };
    let request = request(topic, params.number("partition")?, vec![record]);
    let (partition, offset) =
        outcomes(session.produce_records_audited(request).await?).pop().ok_or_else(no_result)?;
    let offset = offset?;

    let mut command =
        Command::new("produce", topic).option("partition", params.text("partition").trim());
    command = command
        .assignment("key-schema", params.text("key_schema"))
        .assignment("schema", params.text("schema"));
    if params.is_set("schema") {
        command = command.option("message", params.text("message"));
    }
    command = match value {
        // Without `--json`, each line would be a record, and a tombstone would need a key.
        _ if value.map_or(key.is_none(), |it| it.is_empty() || it.contains('\n')) => {
            let headers = Vec::from_iter(
                headers.iter().map(|(name, value)| json!({"name": name, "value": value})),
            );
            command
                .flag("json")
                .input(&json!({"key": key, "value": value, "headers": headers}).to_string())
        }
        _ => {
            command = command.option("key", key.unwrap_or_default());
            command = headers
                .iter()
                .fold(command, |it, (name, value)| it.option("header", &format!("{name}={value}")));
            if let Some(value) = value { command.input(value) } else { command.flag("tombstone") }
        }
    };
    let message = format!("Produced the record at offset {offset} of partition {partition}.");
    Reply::done(
        format!("/topics/{topic}/produce?last_partition={partition}&last_offset={offset}"),
        message,
        &command,
    )
}

/// Encodes JSON with the latest version of `subject`, unless that is empty.
async fn encode(
    session: &Session,
    text: Option<Bytes>,
    subject: &str,
    message: &str,
) -> Result<Option<Bytes>, Error> {
    let Some(json) = text.clone().filter(|_| !subject.is_empty()) else { return Ok(text) };
    let message = (!message.is_empty()).then(|| message.to_owned());
    Ok(Some(Registry::of(session).encode(subject, message, json).await?))
}

/// Returns the partition of each record, with its offset or its error.
pub(crate) async fn write(
    session: &Session,
    topic: &str,
    partition: Option<u32>,
    records: Vec<Record>,
) -> Result<Vec<(u32, Result<i64, Error>)>, Error> {
    session.produce_records(request(topic, partition, records)).await.map(outcomes)
}

fn request(topic: &str, partition: Option<u32>, records: Vec<Record>) -> ProduceRecordsRequest {
    ProduceRecordsRequest { topic: topic.to_owned(), partition, records, ..Default::default() }
}

fn outcomes(response: ProduceRecordsResponse) -> Vec<(u32, Result<i64, Error>)> {
    let outcomes = response.results.into_iter().map(|record| match record.result {
        Some(produce_records_result::Result::Offset(offset)) => (record.partition, Ok(offset)),
        Some(produce_records_result::Result::Error(error)) => (record.partition, Err(error)),
        None => (record.partition, Err(no_result())),
    });
    outcomes.collect()
}
