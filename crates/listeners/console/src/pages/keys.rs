//! A topic's keys with their latest values, and one key's history.

use data_encoding::HEXLOWER_PERMISSIVE as HEX;
use serde_json::{Value, json};
use tidelog_keys::KeyCalls;
use tidelog_listener::{Error, Session, invalid};
use tidelog_proto::v1::{KeyHistoryRequest, KeyRecord, KeyScanRequest};
use tidelog_types::event::Envelope;

use super::topics::{find, summary};
use crate::call::{Call, Outcome, Reply};
use crate::command::Command;
use crate::params::PAGE_ROWS;
use crate::records::{decode, view};

pub(crate) async fn list(call: &Call) -> Outcome {
    let (topic, prefix) = (find(call).await?, call.params.text("q"));
    let request = KeyScanRequest {
        topic: topic.name.clone(),
        prefix: prefix.to_owned().into(),
        cursor: from_hex(call.params.text("cursor"))?.into(),
        max_records: PAGE_ROWS as u32,
        ..Default::default()
    };
    let page = call.session.scan_keys(request).await?;
    Ok(Reply::Page(
        "keys.html",
        json!({
            "topic": summary(&call.session, &topic), "rows": rows(&call.session, &topic.name, page.records).await,
            "cursor": to_hex(&page.cursor), "command": Command::new("key scan", &topic.name).option("prefix", prefix).to_string(),
        }),
    ))
}

pub(crate) async fn history(call: &Call) -> Outcome {
    let (topic, key) = (find(call).await?, from_hex(call.params.text("key"))?);
    let request = KeyHistoryRequest {
        topic: topic.name.clone(),
        key: key.clone().into(),
        partition: call.params.number("partition")?,
        backward: true,
        max_offset: call.params.number("cursor")?,
        max_records: PAGE_ROWS as u32,
        ..Default::default()
    };
    let page = call.session.key_history(request).await?;
    let command = std::str::from_utf8(&key).ok().map(|key| {
        Command::new("key history", &topic.name)
            .argument(key)
            .option("partition", call.params.text("partition"))
            .to_string()
    });
    Ok(Reply::Page(
        "history.html",
        json!({
            "topic": summary(&call.session, &topic), "key": view::preview(Some(&key), 200),
            "rows": rows(&call.session, &topic.name, page.records).await, "cursor": page.next_offset,
            "query": call.params.query(&["key", "partition"]), "command": command,
        }),
    ))
}

async fn rows(session: &Session, topic: &str, records: Vec<KeyRecord>) -> Vec<Value> {
    let mut rows = Vec::new();
    for KeyRecord { partition, offset, version, record } in records {
        let mut record = record.unwrap_or_default();
        let link = link_to_key(record.key.as_deref());
        let headers = record.headers.iter().map(|it| (it.name.as_str(), it.value.as_deref()));
        let event_type = Envelope::read(headers, record.value.as_ref())
            .get("type")
            .map(|it| format!("{it:.100}"));
        decode(session, topic, &mut record, view::DECODED_ROW_BYTES).await;
        let mut row = view::row(partition, offset, &record);
        (row["version"], row["key_hex"], row["type"]) =
            (json!(version), json!(link), json!(event_type));
        rows.push(row);
    }
    rows
}

/// A key as it appears in the URL of its history, unless it is too long for one.
pub(super) fn link_to_key(key: Option<&[u8]>) -> Option<String> {
    key.filter(|key| key.len() <= 2_048).map(to_hex)
}

fn to_hex(bytes: &[u8]) -> String {
    HEX.encode(bytes)
}

fn from_hex(text: &str) -> Result<Vec<u8>, Error> {
    let bytes = HEX.decode(text.as_bytes());
    bytes.map_err(|_| invalid("the key or the cursor in the URL is not hexadecimal"))
}
