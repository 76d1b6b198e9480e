//! The JSON API. `assets/openapi.json` describes it. Records have the form of `tidelog consume --json`.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value, json};
use tidelog_listener::http1::without_bom;
use tidelog_listener::{Error, invalid};
use tidelog_proto::v1::{self, OffsetSpec, Record, RecordHeader};

use crate::call::{Call, Outcome, Reply};
use crate::offsets::{self, START};
use crate::{format, pages};

const READ_RECORDS_DEFAULT: u32 = 100;

/// The most objects and arrays in a request.
const CONTAINERS_MAX: usize = 100_000;

/// A record to produce. It may have the fields of a record that was read, which are ignored.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewRecord {
    key: Option<Data>,
    /// Required, even if null, so that a forgotten value does not write a tombstone.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<Data>,
    #[serde(default)]
    headers: Vec<NewHeader>,
    timestamp: Option<String>,
    #[serde(rename = "partition")]
    _partition: Option<IgnoredAny>,
    #[serde(rename = "offset")]
    _offset: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewHeader {
    name: String,
    value: Option<Data>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewRecords {
    records: Vec<NewRecord>,
    partition: Option<u32>,
}

/// A key or a value: a string, or `{"base64": "..."}`.
struct Data(Bytes);

pub(crate) async fn health(call: &Call) -> Outcome {
    Ok(Reply::Json(pages::overview::health_json(
        &call.session.cluster_health(v1::ClusterHealthRequest {}).await?,
    )))
}

pub(crate) async fn topics(call: &Call) -> Outcome {
    let topic = |it: v1::TopicListing| json!({"name": it.name, "partitions": it.partitions, "replication_factor": it.replication_factor});
    Ok(Reply::Json(
        json!({"topics": Vec::from_iter(offsets::all_topics(&call.session).await?.into_iter().map(topic))}),
    ))
}

pub(crate) async fn topic(Call { session, params, .. }: &Call) -> Outcome {
    let topic = offsets::describe(session, params.text("topic")).await?;
    let partitions =
        pages::topics::partition_rows(session, &topic.name, &Vec::from_iter(&topic.partitions))
            .await?;
    let configs = Map::from_iter(topic.configs.into_iter().map(|it| (it.name, it.value.into())));
    Ok(Reply::Json(
        json!({"name": topic.name, "id": topic.id, "partitions": partitions, "configs": configs}),
    ))
}

pub(crate) async fn groups(call: &Call) -> Outcome {
    let groups = call.session.list_groups(v1::ListGroupsRequest {}).await?.groups;
    Ok(Reply::Json(json!({"groups": Vec::from_iter(groups.iter().map(pages::groups::group_json))})))
}

pub(crate) async fn queues(call: &Call) -> Outcome {
    let queues = pages::queues::all(&call.session).await?;
    Ok(Reply::Json(json!({"queues": Vec::from_iter(queues.iter().map(pages::queues::queue_json))})))
}

/// Fails as a whole if no record was written. Otherwise each record has its own result.
pub(crate) async fn produce(call: &Call) -> Outcome {
    // Count first, because a parsed record takes far more memory than its JSON.
    if containers(&call.body) > CONTAINERS_MAX {
        return Err(invalid(format!(
            "the body has more than {CONTAINERS_MAX} objects and arrays: send fewer records"
        )));
    }
    let request: NewRecords = serde_json::from_slice(without_bom(&call.body))
        .map_err(|err| invalid(format!("invalid body: {:.300}", err.to_string())))?;
    let records =
        request.records.into_iter().map(NewRecord::into_record).collect::<Result<_, _>>()?;
    let results =
        pages::produce::write(&call.session, call.params.text("topic"), request.partition, records)
            .await?;
    let errors = Vec::from_iter(results.iter().filter_map(|(_, it)| it.as_ref().err()));
    if let Some(first) = errors.first().filter(|_| errors.len() == results.len()) {
        return Err((*first).clone().with_maybe_written(errors.iter().any(|it| it.maybe_written)));
    }
    let result = |(partition, offset): &(u32, Result<i64, Error>)| match offset {
        Ok(offset) => json!({"partition": partition, "offset": offset}),
        Err(error) => json!({"partition": partition, "error": error_json(error)}),
    };
    Ok(Reply::Json(
        json!({"failed": errors.len(), "results": Vec::from_iter(results.iter().map(result))}),
    ))
}

pub(crate) async fn read(Call { session, params, console, .. }: &Call) -> Outcome {
    let from = match params.text("from") {
        "" => START,
        text => offsets::position(text, console.core.now())?,
    };
    let partition = params.number("partition")?.unwrap_or_default();
    let request = v1::FetchRecordsRequest {
        topic: params.text("topic").to_owned(),
        partition,
        start: Some(OffsetSpec { spec: Some(from) }),
        max_records: params.number("limit")?.unwrap_or(READ_RECORDS_DEFAULT),
        max_wait_ms: params.number("wait_ms")?.unwrap_or(0),
        ..Default::default()
    };
    let (response, _memory) = session.fetch_records(request).await?;
    let records = response.records.into_iter().map(|it| {
        let record = it.record.unwrap_or_default();
        let headers = record.headers.iter().map(|it| json!({"name": it.name, "value": data_json(it.value.as_deref())}));
        json!({
            "partition": partition, "offset": it.offset, "timestamp": record.time_ms.map(format::time),
            "key": data_json(record.key.as_deref()), "value": data_json(record.value.as_deref()), "headers": Vec::from_iter(headers),
        })
    });
    Ok(Reply::Json(
        json!({"records": Vec::from_iter(records), "next_offset": response.next_offset, "high_watermark": response.high_watermark}),
    ))
}

pub(crate) fn error_json(error: &Error) -> Value {
    json!({"code": error.name, "message": error.message, "retriable": error.retriable, "maybe_written": error.maybe_written})
}

/// Counts the objects and arrays in JSON text.
fn containers(json: &[u8]) -> usize {
    let (mut count, mut is_in_string, mut bytes) = (0, false, json.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => drop(bytes.next()),
            b'"' => is_in_string = !is_in_string,
            b'{' | b'[' => count += usize::from(!is_in_string),
            _ => {}
        }
    }
    count
}

fn data_json(bytes: Option<&[u8]>) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    std::str::from_utf8(bytes)
        .map_or_else(|_| json!({"base64": BASE64_STANDARD.encode(bytes)}), Value::from)
}

impl NewRecord {
    fn into_record(self) -> Result<Record, Error> {
        let time = self.timestamp.map(|text| text.parse::<jiff::Timestamp>()).transpose();
        let time =
            time.map_err(|_| invalid("a timestamp must have the form 2026-01-31T09:00:00Z"))?;
        let header = |it: NewHeader| RecordHeader { name: it.name, value: it.value.map(|it| it.0) };
        Ok(Record {
            key: self.key.map(|it| it.0),
            value: self.value.map(|it| it.0),
            headers: self.headers.into_iter().map(header).collect(),
            time_ms: time.map(|time| time.as_millisecond()),
        })
    }
}

impl<'de> Deserialize<'de> for Data {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(DataVisitor)
    }
}

struct DataVisitor;

impl<'de> serde::de::Visitor<'de> for DataVisitor {
    type Value = Data;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a string, {\"base64\": \"...\"} or null")
    }

    fn visit_str<E>(self, text: &str) -> Result<Data, E> {
        Ok(Data(Bytes::copy_from_slice(text.as_bytes())))
    }

    fn visit_map<A: serde::de::MapAccess<'de>>(self, mut map: A) -> Result<Data, A::Error> {
        use serde::de::Error;
        if map.next_key::<String>()?.as_deref() != Some("base64") {
            return Err(A::Error::custom(
                "an object must have only the field base64: send JSON as a string",
            ));
        }
        let bytes = BASE64_STANDARD.decode(map.next_value::<String>()?);
        Ok(Data(bytes.map_err(|err| A::Error::custom(format!("invalid base64: {err}")))?.into()))
    }
}
