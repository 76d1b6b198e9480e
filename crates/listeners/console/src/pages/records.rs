//! Browses, searches and tails a topic, and shows single records.

use std::collections::BTreeMap;

use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::IntoResponse;
use serde_json::{Value, json};
use tidelog_listener::auth::{Operation, Resource};
use tidelog_listener::{Error, invalid};
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{Record, TopicDescription};
use tidelog_types::{CollectTree, ErrorCode};

use super::topics::{find, summary};
use crate::call::{Call, Outcome, Reply};
use crate::command::Command;
use crate::offsets::{self, END, Ranges, START};
use crate::params::PAGE_ROWS;
use crate::records::page::{Order, ToRow, read_page};
use crate::records::scan::{self, Filter, Mode};
use crate::records::{decode, read, view};

/// The most partitions that one page merges. Its links name an offset in each.
const MERGED_PARTITIONS_MAX: usize = 256;

const FILTER_FIELDS: [&str; 5] = ["partition", "from", "key", "header", "text"];

pub(crate) async fn browse(call: &Call) -> Outcome {
    let topic = find(call).await?;
    let mut variables = match list(call, &topic).await {
        Ok(variables) => variables,
        Err(error) if error.error_code() == Ok(ErrorCode::TopicAuthorizationFailed) => {
            return Err(error);
        }
        Err(error) => json!({"problem": error.message}),
    };
    variables["topic"] = summary(&call.session, &topic);
    Ok(Reply::Page("records.html", variables))
}

/// Returns a page of records, or the URL from which the page's script gets them.
async fn list(call: &Call, topic: &TopicDescription) -> Result<Value, Error> {
    let (params, from) = (&call.params, start(call)?);
    let partitions = offsets::partitions(topic, params.number("partition")?)?;
    let consume = |from: &str| {
        Command::new("consume", &topic.name)
            .option("from", from)
            .option("partition", params.text("partition").trim())
    };
    let query = params.query(&FILTER_FIELDS);
    let has_filter = !Filter::of(params).is_empty();
    if params.text("mode") == "tail" {
        let command = (!has_filter).then(|| consume("end").to_string());
        return Ok(json!({"scan": "tail", "query": query, "command": command}));
    } else if has_filter {
        return Ok(json!({"scan": "search", "query": query}));
    }
    // Look up the high watermarks before the last stable offsets, so that a record that arrives in
    // between does not count as held back by an open transaction.
    let logs = offsets::logs(&call.session, &topic.name, partitions.clone()).await?;
    let (mut online, mut offline) = (BTreeMap::new(), Vec::new());
    for (partition, log) in partitions.into_iter().zip(logs) {
        match log {
            Ok(log) => drop(online.insert(partition, log)),
            Err(_) => offline.push(partition),
        }
    }
    online.retain(|_, log| !log.is_empty());
    let partitions = Vec::from_iter(online.keys().copied());
    let committed = look_up(call, &topic.name, &partitions, from.unwrap_or(START)).await?;
    let held_back = committed.iter().map(|(number, range)| (online[number].end - range.end).max(0));
    let held_back: i64 = held_back.sum();
    let mut variables = page_of(call, &topic.name, committed, from, view::row).await?;
    variables["held_back"] = json!(held_back);
    variables["offline"] = json!(offline);
    let from = from.map_or(format!("-{PAGE_ROWS}"), offsets::position_text);
    (variables["query"], variables["command"]) =
        (json!(query), json!(consume(&from).option("until", "end").to_string()));
    Ok(variables)
}

/// Reads forwards from a position, or without one, backwards from the end. The request's cursor
/// continues an earlier page.
pub(super) async fn page(
    call: &Call,
    topic: &str,
    partitions: &[u32],
    from: Option<Spec>,
    to_row: ToRow,
) -> Result<Value, Error> {
    let ranges = look_up(call, topic, partitions, from.unwrap_or(START)).await?;
    page_of(call, topic, ranges, from, to_row).await
}

async fn page_of(
    call: &Call,
    topic: &str,
    ranges: Ranges,
    from: Option<Spec>,
    to_row: ToRow,
) -> Result<Value, Error> {
    let order = if from.is_some() { Order::OldestFirst } else { Order::NewestFirst };
    let merged = (ranges.len() > MERGED_PARTITIONS_MAX).then_some(MERGED_PARTITIONS_MAX);
    let ranges =
        unread(call, ranges.into_iter().take(MERGED_PARTITIONS_MAX).collect_tree(), order)?;
    let page = read_page(&call.session, topic, ranges, order, to_row).await?;
    let cursor = page
        .rest
        .iter()
        .map(|(partition, rest)| (partition, if from.is_some() { rest.start } else { rest.end }));
    Ok(json!({
        "rows": page.rows, "cursor": offsets::encode(cursor), "is_newest_first": from.is_none(),
        "merged": merged,
    }))
}

/// The committed offsets from `from` on. A cursor replaces that position.
async fn look_up(
    call: &Call,
    topic: &str,
    partitions: &[u32],
    from: Spec,
) -> Result<Ranges, Error> {
    let from = if call.params.text("cursor").is_empty() { from } else { START };
    offsets::ranges(&call.session, topic, partitions, from).await
}

/// What the request's cursor leaves of `ranges`.
fn unread(call: &Call, mut ranges: Ranges, order: Order) -> Result<Ranges, Error> {
    let cursor = match call.params.text("cursor") {
        "" => return Ok(ranges),
        cursor => offsets::decode::<u32>(cursor)?,
    };
    ranges.retain(|partition, _| cursor.contains_key(partition));
    for (partition, range) in &mut ranges {
        let offset = cursor[partition].clamp(range.start, range.end);
        *range = if order == Order::OldestFirst { offset..range.end } else { range.start..offset };
    }
    Ok(ranges)
}

fn start(call: &Call) -> Result<Option<Spec>, Error> {
    let text = Some(call.params.text("from").trim()).filter(|text| !text.is_empty());
    text.map(|text| offsets::position(text, call.console.core.now())).transpose()
}

pub(crate) async fn search(call: &Call) -> Outcome {
    let (topic, partitions) = readable(call).await?;
    let from = start(call)?.unwrap_or(START);
    let ranges = look_up(call, &topic, &partitions, from).await?;
    scan::start(call, Mode::Search, unread(call, ranges, Order::OldestFirst)?)
}

pub(crate) async fn tail(call: &Call) -> Outcome {
    let (topic, partitions) = readable(call).await?;
    scan::start(call, Mode::Tail, offsets::ranges(&call.session, &topic, &partitions, END).await?)
}

/// The topic and the chosen partitions. Fails now if the caller may not read them, rather than when
/// the first record arrives.
async fn readable(call: &Call) -> Result<(String, Vec<u32>), Error> {
    let topic = find(call).await?;
    let partitions = offsets::partitions(&topic, call.params.number("partition")?)?;
    call.session.authorize(Operation::Read, Resource::Topic(&topic.name))?;
    Ok((topic.name, partitions))
}

pub(crate) async fn show(call: &Call) -> Outcome {
    let (topic, (partition, offset, mut record)) = (find(call).await?, named_record(call).await?);
    let key_hex = super::keys::link_to_key(record.key.as_deref());
    let schemas = decode(&call.session, &topic.name, &mut record, usize::MAX).await;
    let mut detail = view::detail(&record);
    for (part, version) in ["key", "value"].into_iter().zip(schemas) {
        if let Some(it) = version {
            detail[part]["schema"] =
                json!({"subject": it.subject, "version": it.number, "id": it.id.0});
        }
    }
    let command = Command::new("consume", &topic.name).option("partition", &partition.to_string());
    let command = command.option("from", &offset.to_string()).option("number", "1").flag("json");
    Ok(Reply::Page(
        "record.html",
        json!({
            "topic": summary(&call.session, &topic), "partition": partition, "offset": offset,
            "record": detail, "key_hex": key_hex, "command": command.to_string(),
        }),
    ))
}

pub(crate) async fn download(call: &Call) -> Outcome {
    // The read succeeds only for a valid topic name, which is safe in a header without escaping.
    let (partition, offset, record) = named_record(call).await?;
    let attachment =
        format!("attachment; filename=\"{}-{partition}-{offset}.bin\"", call.params.text("topic"));
    let headers = [(CONTENT_TYPE, "application/octet-stream"), (CONTENT_DISPOSITION, &attachment)];
    Ok(Reply::Raw((headers, record.value.unwrap_or_default()).into_response()))
}

async fn named_record(Call { session, params, .. }: &Call) -> Result<(u32, i64, Record), Error> {
    let (Some(partition), Some(offset)) =
        (params.number("partition")?, params.number::<i64>("offset")?)
    else {
        return Err(invalid("the URL must name a partition and an offset"));
    };
    let missing = |reason: &str| {
        Error::new(
            ErrorCode::ResourceNotFound,
            format!("partition {partition} has no record at offset {offset}: {reason}"),
        )
    };
    match read(session, params.text("topic"), partition, offset..offset.saturating_add(1), 1).await
    {
        Ok(mut chunk) => match chunk.records.pop() {
            Some((_, record)) => Ok((partition, offset, record)),
            None => {
                Err(missing("it was compacted or aborted, or the offset is a transaction's marker"))
            }
        },
        Err(error) => Err(match error.error_code() {
            Ok(ErrorCode::OffsetOutOfRange) => missing(&error.message),
            Ok(ErrorCode::OffsetNotAvailable) => missing("it is not committed yet"),
            _ => error,
        }),
    }
}
