//! The form that produces one record.

use bytes::Bytes;
use serde_json::json;
use tidelog_core::{Error, Session};
use tidelog_proto::v1::{ProduceRecordsRequest, Record, RecordHeader, produce_records_result};

use super::topics::{find, summary};
use crate::console::call::{Call, Outcome, Reply};
use crate::console::command::Command;
use crate::console::offsets::no_result;

pub(in crate::console) async fn form(call: &Call) -> Outcome {
    Ok(Reply::Page("produce.html", json!({"topic": summary(&call.session, &find(call).await?)})))
}

pub(in crate::console) async fn send(Call { session, params, .. }: &Call) -> Outcome {
    let (topic, headers) = (params.text("topic"), params.pairs("headers")?);
    let key = Some(params.text("key")).filter(|key| !key.is_empty());
    let value = params.text("tombstone").is_empty().then(|| params.text("value"));
    let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    let header = |(name, value): &(&str, &str)| RecordHeader {
        name: (*name).to_owned(),
        value: Some(bytes(value)),
    };
    let record = Record {
        key: key.map(bytes),
        value: value.map(bytes),
        headers: headers.iter().map(header).collect(),
        time_ms: None,
    };
    let (partition, offset) = write(session, topic, params.number("partition")?, vec![record])
        .await?
        .pop()
        .ok_or_else(no_result)?;
    let offset = offset?;

    let mut command =
        Command::new("produce", topic).option("partition", params.text("partition").trim());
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

/// Returns the partition of each record, with its offset or its error.
pub(in crate::console) async fn write(
    session: &Session,
    topic: &str,
    partition: Option<u32>,
    records: Vec<Record>,
) -> Result<Vec<(u32, Result<i64, Error>)>, Error> {
    let request =
        ProduceRecordsRequest { topic: topic.to_owned(), partition, records, ..Default::default() };
    let results =
        session.produce_records(request).await?.results.into_iter().map(|it| match it.result {
            Some(produce_records_result::Result::Offset(offset)) => (it.partition, Ok(offset)),
            Some(produce_records_result::Result::Error(error)) => (it.partition, Err(error)),
            None => (it.partition, Err(no_result())),
        });
    Ok(results.collect())
}
