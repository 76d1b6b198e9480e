//! Converts between AMQP messages and records.
//!
//! The body is the record's value. The exchange, the routing key and the exact properties are in
//! `amqp.*` headers. Simple header values are also plain headers, for other protocols and for routing.
//! A client of another protocol can copy `amqp.properties` and change the plain headers, so those win.

use std::collections::BTreeSet;

use bytes::Bytes;
use tidelog_amqp_wire::{Properties, Table, Value};
use tidelog_listener::{Error, invalid};
use tidelog_proto::v1::{QueueDelivery, Record, RecordHeader};
use tidelog_queues::{
    Death, EXCHANGE, QueueHandle, ROUTING_KEY, deaths, header, is_made_up, text_header,
};
use tidelog_types::{Tree, event, queue};

use crate::arguments::TTL_MS_MIN;
use crate::fault::Fault;
use crate::header_frame;
use crate::header_frame::SHORT_STRING_BYTES_MAX;

const PROPERTIES: &str = "amqp.properties";

const PERSISTENT: u8 = 2;

pub(crate) fn to_record(
    exchange: &str,
    routing_key: &str,
    properties: &Properties,
    encoded: Bytes,
    body: Bytes,
) -> Result<Record, Fault> {
    let mut headers = Vec::new();
    let mut add = |name: &str, value: Bytes| {
        headers.push(RecordHeader { name: name.to_owned(), value: Some(value) })
    };
    for (name, value) in properties.headers.iter().flat_map(Table::iter) {
        // A client that publishes a dead letter again must not pass on the broker's own notes.
        // The priority is that of the properties, and not that of a header copied from a delivery.
        if !is_internal_header(name) && name != queue::PRIORITY {
            value.to_plain().into_iter().for_each(|value| add(name, value));
        }
    }
    if let Some(expiration) = &properties.expiration {
        let ttl_ms = std::str::from_utf8(expiration).ok().and_then(|text| text.parse::<u64>().ok());
        let ttl_ms = ttl_ms.ok_or_else(|| {
            Fault::precondition("invalid expiration: it must be a number of milliseconds")
        })?;
        add(queue::TTL, ttl_ms.max(TTL_MS_MIN).to_string().into());
    }
    if let Some(priority) = properties.priority.filter(|priority| *priority > 0) {
        add(queue::PRIORITY, priority.to_string().into());
    }
    if !exchange.is_empty() {
        add(EXCHANGE, exchange.to_owned().into());
    }
    properties.message_id.iter().for_each(|id| add(event::AMQP_MESSAGE_ID, id.clone()));
    properties.correlation_id.iter().for_each(|id| add(event::AMQP_CORRELATION_ID, id.clone()));
    // The queue keeps this header only if it names the authenticated user.
    properties.user_id.iter().for_each(|user| add(queue::VERIFIED_USER, user.clone()));
    add(ROUTING_KEY, routing_key.to_owned().into());
    add(PROPERTIES, encoded);
    Ok(Record { key: None, value: Some(body), headers, time_ms: None })
}

/// The record of a persistent message that has text headers, as if an AMQP client had published it.
pub fn text_record(
    exchange: &str,
    routing_key: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Result<Record, Error> {
    if routing_key.len() > SHORT_STRING_BYTES_MAX {
        return Err(invalid(format!(
            "the routing key is longer than {SHORT_STRING_BYTES_MAX} bytes"
        )));
    }
    let mut names = BTreeSet::new();
    for (name, _) in headers {
        let problem = if !(1..=SHORT_STRING_BYTES_MAX).contains(&name.len()) {
            &format!("needs a name of 1 to {SHORT_STRING_BYTES_MAX} bytes")
        } else if is_internal_header(name) {
            "is reserved for the broker"
        } else if !names.insert(name) {
            "is repeated"
        } else {
            continue;
        };
        return Err(invalid(format!("the header \"{name:.40}\" {problem}")));
    }
    let table =
        headers.iter().map(|(name, value)| (*name, Value::String((*value).to_owned().into())));
    let properties = Properties {
        headers: (!headers.is_empty()).then(|| table.collect()),
        delivery_mode: Some(PERSISTENT),
        ..Properties::default()
    };
    to_record(exchange, routing_key, &properties, properties.encode(), body.to_owned().into())
        .map_err(|_| invalid("the message's properties are invalid"))
}

/// A message for a consumer.
pub(crate) struct Outgoing {
    pub(crate) exchange: String,
    pub(crate) routing_key: String,
    pub(crate) is_redelivered: bool,
    /// Encoded.
    pub(crate) properties: Bytes,
    pub(crate) body: Bytes,
}

impl Outgoing {
    pub(crate) fn of(
        delivery: QueueDelivery,
        handle: &QueueHandle,
        frame_bytes_max: usize,
    ) -> Self {
        let (queue, record) = (handle.queue(), delivery.record.unwrap_or_default());
        // Any producer can write this header, and malformed properties would break the consumer.
        let stored = header(&record, PROPERTIES).and_then(|it| Properties::decode(it.clone()).ok());
        let stored = stored.map(|stored| with_real_headers(stored, &record));
        let mut properties = stored.unwrap_or_else(|| foreign_properties(&record));
        properties.user_id.take_if(|claimed| {
            header(&record, queue::VERIFIED_USER) != Some(claimed) && handle.verifies_senders()
        });
        add_deaths(&mut properties, &deaths(&record));
        if delivery.failures > 0 && queue.settings.delivery_limit.is_some() {
            properties
                .headers
                .get_or_insert_default()
                .insert("x-delivery-count", Value::I64(delivery.failures.into()));
        }
        Self {
            exchange: text_header(&record, EXCHANGE).unwrap_or_default().to_owned(),
            routing_key: text_header(&record, ROUTING_KEY).unwrap_or(&queue.name.name).to_owned(),
            is_redelivered: delivery.delivery_count > 1,
            properties: header_frame::encode(properties, frame_bytes_max),
            body: record.value.unwrap_or_default(),
        }
    }
}

/// Whether a header holds AMQP's properties or a dead letter's origin, and not the sender's data.
fn is_internal_header(name: &str) -> bool {
    name.starts_with("amqp.") || name.starts_with("dlq.")
}

/// Makes stored properties agree with the record's headers. A stored header remains if the record
/// still has its value, or if it never was a plain header.
fn with_real_headers(mut stored: Properties, record: &Record) -> Properties {
    for (name, id) in [
        (event::AMQP_MESSAGE_ID, &mut stored.message_id),
        (event::AMQP_CORRELATION_ID, &mut stored.correlation_id),
    ] {
        if let Some(real) = header(record, name).filter(|real| real.len() <= SHORT_STRING_BYTES_MAX)
        {
            *id = Some(real.clone());
        }
    }
    let real = record.headers.iter().filter(|real| !is_internal_header(&real.name));
    let real = BTreeSet::from_items(real.map(|real| (real.name.as_str(), real.value.as_deref())));
    let is_current = |(name, value): &(&str, &Value)| match value.to_plain() {
        _ if is_internal_header(name) => true,
        // A dead letter has an id of the broker's, which says nothing to the consumer.
        _ if *name == queue::ID && header(record, name).is_some_and(|id| is_made_up(id)) => true,
        Some(plain) => real.contains(&(*name, Some(&plain[..]))),
        None => real.range((*name, None)..).next().is_none_or(|(next, _)| next != name),
    };
    let kept = Vec::from_iter(stored.headers.iter().flat_map(Table::iter).filter(is_current));
    let kept_names = BTreeSet::from_items(kept.iter().map(|(name, _)| *name));
    let added = record.headers.iter().filter(|real| {
        let name = real.name.as_str();
        !is_internal_header(name) && !name.starts_with("tidelog-") && !kept_names.contains(name)
    });
    let kept = kept.into_iter().map(|(name, value)| (name, value.clone()));
    let headers: Table = kept.chain(foreign_headers(added)).collect();
    if stored.headers.is_some() || headers.iter().next().is_some() {
        stored.headers = Some(headers);
    }
    stored
}

/// The properties of a record that another protocol has written.
fn foreign_properties(record: &Record) -> Properties {
    Properties {
        headers: Some(foreign_headers(record.headers.iter()).collect()),
        delivery_mode: Some(PERSISTENT),
        priority: text_header(record, queue::PRIORITY).and_then(|text| text.parse().ok()),
        ..Properties::default()
    }
}

fn foreign_headers<'a>(
    headers: impl Iterator<Item = &'a RecordHeader>,
) -> impl Iterator<Item = (&'a str, Value)> {
    headers.map(|header| (&*header.name, header.value.clone().map_or(Value::Void, Value::String)))
}

/// Adds RabbitMQ's headers for a dead letter.
fn add_deaths(properties: &mut Properties, deaths: &[Death]) {
    let (Some(last), Some(first)) =
        (deaths.first(), deaths.iter().rev().min_by_key(|it| it.time_ms))
    else {
        return;
    };
    properties.expiration = None;
    let headers = properties.headers.get_or_insert_default();
    headers.insert("x-death", Value::Array(deaths.iter().map(death_entry).collect()));
    for (which, death) in [("first", first), ("last", last)] {
        for (field, value) in
            [("queue", &death.queue), ("reason", &death.reason), ("exchange", &death.exchange)]
        {
            headers.insert(&format!("x-{which}-death-{field}"), value.as_str());
        }
    }
}

fn death_entry(death: &Death) -> Value {
    let fields = [
        ("count", Value::I64(death.count.cast_signed())),
        ("reason", death.reason.as_str().into()),
        ("queue", death.queue.as_str().into()),
        ("time", Value::Timestamp(death.time_ms.unsigned_abs() / 1_000)),
        ("exchange", death.exchange.as_str().into()),
        ("routing-keys", Value::Array(vec![death.routing_key.as_str().into()])),
    ];
    let expiration = death.ttl_ms.map(|ms| ("original-expiration", ms.to_string().as_str().into()));
    Value::Table(fields.into_iter().chain(expiration).collect())
}
