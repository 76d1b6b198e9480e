//! Converts between SQS messages and records.
//!
//! The body is the record's value, the message group its key, and each attribute a header. The
//! types other than `String` are listed in one more header.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tidelog_proto::v1::{QueueDelivery, Receipt, Record};
use tidelog_queues::{Queue, QueueId, header, set_header, text_header};
use tidelog_types::{CollectTree, queue};

use crate::failure::Failure;
use crate::protocol::Protocol;
use crate::{ACCOUNT, arn};

const TYPES: &str = "sqs.types";
pub(crate) const TRACE: &str = "sqs.trace";
pub(crate) const DEDUPLICATION_ID: &str = "sqs.deduplication_id";

/// The headers that are not attributes.
const RESERVED_PREFIXES: [&str; 4] = ["amqp.", "dlq.", "sqs.", "tidelog-"];

const ATTRIBUTES_MAX: usize = 10;

/// The longest name of an attribute, and of its type.
const NAME_BYTES_MAX: usize = 256;

/// The most significant digits of a `Number`.
const DIGITS_MAX: usize = 38;

/// An attribute in a request.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct WireAttribute {
    data_type: String,
    string_value: Option<String>,
    binary_value: Option<String>,
    /// SDKs may send these empty. SQS itself does not implement them.
    #[serde(default)]
    string_list_values: Vec<Value>,
    #[serde(default)]
    binary_list_values: Vec<Value>,
}

/// The type and the value of each attribute, by name.
#[derive(Debug, Default)]
pub(crate) struct Attributes(BTreeMap<String, (String, Bytes)>);

impl Attributes {
    pub(crate) fn parse(given: BTreeMap<String, WireAttribute>) -> Result<Self, Failure> {
        if given.len() > ATTRIBUTES_MAX {
            return Err(Failure::invalid(format!(
                "a message may have at most {ATTRIBUTES_MAX} attributes"
            )));
        }
        let parse = |(name, attribute): (String, WireAttribute)| {
            let wrong = |problem: &str| {
                Failure::invalid(format!("attribute {:?} {problem}", format!("{name:.256}")))
            };
            check_name(&name).map_err(wrong)?;
            let value = attribute.value().map_err(wrong)?;
            Ok((name, (attribute.data_type, value)))
        };
        given.into_iter().map(parse).collect::<Result<_, _>>().map(Self)
    }

    /// Reads the attributes of a record from any protocol.
    fn of(record: &Record, protocol: Protocol) -> Self {
        let types: BTreeMap<String, String> = header(record, TYPES)
            .and_then(|json| serde_json::from_slice(json).ok())
            .unwrap_or_default();
        let attributes =
            record.headers.iter().filter(|it| !is_reserved(&it.name)).filter_map(|it| {
                let value = it.value.clone().filter(|value| !value.is_empty())?;
                let is_text = as_text(&value, protocol).is_some();
                let stored = types.get(&it.name).filter(|kind| is_text || is_binary(kind));
                let kind = stored.map_or(if is_text { "String" } else { "Binary" }, String::as_str);
                Some((printable(&it.name, protocol), (printable(kind, protocol), value)))
            });
        Self(attributes.collect_tree())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Bytes> {
        self.0.get(name).map(|(_, value)| value)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The bytes that count against the size of the message.
    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(|(name, (kind, value))| name.len() + kind.len() + value.len()).sum()
    }

    /// The digest that SDKs check, unless there are no attributes.
    pub(crate) fn digest(&self) -> Option<String> {
        let sized = |bytes: &[u8]| [&(bytes.len() as u32).to_be_bytes(), bytes].concat();
        let encoded = self.0.iter().flat_map(|(name, (kind, value))| {
            [
                sized(name.as_bytes()),
                sized(kind.as_bytes()),
                vec![1 + u8::from(is_binary(kind))],
                sized(value),
            ]
            .concat()
        });
        (!self.0.is_empty()).then(|| digest(&encoded.collect::<Vec<_>>()))
    }

    pub(crate) fn add_to(self, record: &mut Record) {
        let types: BTreeMap<_, _> = self
            .0
            .iter()
            .filter(|(_, it)| it.0 != "String")
            .map(|(name, it)| (name, &it.0))
            .collect_tree();
        if !types.is_empty() {
            set_header(record, TYPES, json!(types).to_string());
        }
        self.0.into_iter().for_each(|(name, (_, value))| set_header(record, &name, value));
    }

    fn to_json(&self) -> Value {
        let attribute = |(kind, value): &(String, Bytes)| match is_binary(kind) {
            true => json!({"DataType": kind, "BinaryValue": BASE64.encode(value)}),
            false => json!({"DataType": kind, "StringValue": String::from_utf8_lossy(value)}),
        };
        Value::Object(self.0.iter().map(|(name, it)| (name.clone(), attribute(it))).collect())
    }
}

impl WireAttribute {
    fn value(&self) -> Result<Bytes, &'static str> {
        if !self.string_list_values.is_empty() || !self.binary_list_values.is_empty() {
            return Err("has a list, which is not supported");
        } else if self.data_type.len() > NAME_BYTES_MAX || !self.data_type.chars().all(is_allowed) {
            return Err("has a type that is longer than 256 bytes, or has an invalid character");
        }
        let text = self.string_value.as_deref().unwrap_or_default();
        let value = match self.data_type.split('.').next() {
            Some("Binary") => BASE64
                .decode(self.binary_value.as_deref().unwrap_or_default())
                .map_err(|_| "is not base64")?,
            Some("Number") if !is_number(text) => {
                return Err("is not a number with at most 38 digits, from 1e-128 to 1e126");
            }
            Some("String") if !text.chars().all(is_allowed) => {
                return Err("has a character that SQS does not allow");
            }
            Some("String" | "Number") => text.into(),
            _ => return Err("must have the type String, Number or Binary"),
        };
        if value.is_empty() { Err("has no value") } else { Ok(value.into()) }
    }
}

/// Makes message ids. An id is the message's position, written like a UUID, so a repeated message
/// gets the first id.
///
/// The cluster id is mixed in. Applications skip the ids that they have handled, and would
/// otherwise skip the first messages of a new cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MessageIds(u64);

impl MessageIds {
    pub(crate) fn new(cluster_id: &str) -> Self {
        Self(u128::from_be_bytes(md5::compute(cluster_id).0) as u64)
    }

    pub(crate) fn at(self, queue: QueueId, partition: u32, offset: i64) -> String {
        let digits = format!("{:012x}{partition:04x}{offset:016x}", (self.0 ^ queue.0) % (1 << 48));
        [0..8, 8..12, 12..16, 16..20, 20..32].map(|range| &digits[range]).join("-")
    }

    /// A dead letter keeps the id of its message.
    fn of_dead_letter(self, record: &Record) -> Option<String> {
        let queue = QueueId::new(text_header(record, queue::DEAD_LETTER_QUEUE_ID)?.parse().ok()?);
        let partition: u16 = text_header(record, queue::DEAD_LETTER_PARTITION)?.parse().ok()?;
        let offset = text_header(record, queue::DEAD_LETTER_OFFSET)?.parse().ok()?;
        Some(self.at(queue, partition.into(), offset))
    }
}

/// Builds a message of a `ReceiveMessage` response, with the attributes that the client selects.
pub(crate) fn to_message(
    queue: &Queue,
    ids: MessageIds,
    delivery: QueueDelivery,
    system: &[String],
    own: &[String],
    protocol: Protocol,
) -> Value {
    let (receipt, record) =
        (delivery.receipt.unwrap_or_default(), delivery.record.clone().unwrap_or_default());
    let mut attributes = Attributes::of(&record, protocol);
    attributes.0.retain(|name, _| own.iter().any(|pattern| selects(pattern, name)));
    let value = record.value.as_deref().unwrap_or_default();
    let body = as_text(value, protocol).map(str::to_owned).unwrap_or_else(|| {
        attributes.0.insert("tidelog-encoding".to_owned(), ("String".to_owned(), "base64".into()));
        BASE64.encode(value)
    });
    let Receipt { partition, offset, lease_id } = receipt;
    let id = ids.of_dead_letter(&record).unwrap_or_else(|| ids.at(queue.id, partition, offset));
    let mut message = json!({
        "MessageId": id,
        "ReceiptHandle": format!("{:x}-{partition:x}-{offset:x}-{lease_id:x}", queue.id.0),
        "MD5OfBody": digest(body.as_bytes()),
        "Body": body,
    });
    if let Some(digest) = attributes.digest() {
        (message["MD5OfMessageAttributes"], message["MessageAttributes"]) =
            (digest.into(), attributes.to_json());
    }
    let mut system_attributes = system_attributes(queue, &delivery, &record);
    system_attributes.retain(|name, _| system.iter().any(|it| it == name || it == "All"));
    if !system_attributes.is_empty() {
        message["Attributes"] = system_attributes.into();
    }
    message
}

/// The inverse of a message's `ReceiptHandle`.
pub(crate) fn parse_receipt(handle: &str, queue: &Queue) -> Result<Receipt, Failure> {
    let numbers: Option<Vec<_>> =
        handle.splitn(5, '-').map(|part| u64::from_str_radix(part, 16).ok()).collect();
    let receipt = match numbers.as_deref() {
        Some(&[id, partition, offset, lease_id]) if id == queue.id.0 => {
            let position = partition.try_into().ok().zip(offset.try_into().ok());
            position.map(|(partition, offset)| Receipt { partition, offset, lease_id })
        }
        _ => None,
    };
    receipt.ok_or_else(|| {
        Failure::new("ReceiptHandleIsInvalid", "the receipt handle is not one of this queue")
    })
}

pub(crate) fn digest(bytes: &[u8]) -> String {
    format!("{:x}", md5::compute(bytes))
}

fn system_attributes(
    queue: &Queue,
    delivery: &QueueDelivery,
    record: &Record,
) -> Map<String, Value> {
    let offset = delivery.receipt.unwrap_or_default().offset;
    let attributes = [
        ("SenderId", Some(ACCOUNT.to_owned())),
        ("SentTimestamp", record.time_ms.map(|time| time.to_string())),
        ("ApproximateReceiveCount", Some(delivery.delivery_count.to_string())),
        ("ApproximateFirstReceiveTimestamp", Some(delivery.first_delivery_time_ms.to_string())),
        ("MessageGroupId", record.key.as_ref().map(|key| String::from_utf8_lossy(key).into())),
        ("MessageDeduplicationId", text_header(record, DEDUPLICATION_ID).map(str::to_owned)),
        ("SequenceNumber", queue.settings.ordered.then(|| sequence_number(offset))),
        ("AWSTraceHeader", text_header(record, TRACE).map(str::to_owned)),
        ("DeadLetterQueueSourceArn", text_header(record, queue::DEAD_LETTER_QUEUE).map(arn)),
    ];
    attributes
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value?.into())))
        .collect()
}

/// It has a fixed width, so that it also sorts as text.
pub(crate) fn sequence_number(offset: i64) -> String {
    format!("1{offset:019}")
}

fn selects(pattern: &str, name: &str) -> bool {
    let prefix = pattern.strip_suffix(".*").or_else(|| pattern.strip_suffix('*'));
    pattern == "All" || prefix.map_or(pattern == name, |prefix| name.starts_with(prefix))
}

/// SQS allows the characters of XML in bodies and attributes.
pub(crate) const fn is_allowed(character: char) -> bool {
    matches!(character, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..)
}

/// The text of bytes from any protocol, if a response can carry it. XML lacks most control characters.
fn as_text(bytes: &[u8], protocol: Protocol) -> Option<&str> {
    let text = std::str::from_utf8(bytes).ok()?;
    (protocol == Protocol::Json || text.chars().all(is_allowed)).then_some(text)
}

/// A name as the response will have it, so that the digest of the attributes matches.
fn printable(name: &str, protocol: Protocol) -> String {
    name.replace(|character| protocol == Protocol::Query && !is_allowed(character), "\u{fffd}")
}

fn check_name(name: &str) -> Result<(), &'static str> {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_amazons = |(first, _): (&str, &str)| {
        first.eq_ignore_ascii_case("aws") || first.eq_ignore_ascii_case("amazon")
    };
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_valid) {
        Err("needs a name of 1 to 256 letters, digits, hyphens, underscores or periods")
    } else if name.split('.').any(str::is_empty) {
        Err("has a name with a period at its start, at its end, or after another period")
    } else if is_reserved(name) || name.split_once('.').is_some_and(is_amazons) {
        Err("has a name with a reserved prefix")
    } else {
        Ok(())
    }
}

fn is_number(text: &str) -> bool {
    let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
    let significant = mantissa.trim_matches(['+', '-', '.', '0']);
    let digits = significant.bytes().filter(u8::is_ascii_digit).count();
    let is_in_range =
        |number: f64| significant.is_empty() || (1e-128..=1e126).contains(&number.abs());
    digits <= DIGITS_MAX && text.parse().is_ok_and(is_in_range)
}

fn is_binary(kind: &str) -> bool {
    kind.starts_with("Binary")
}

fn is_reserved(name: &str) -> bool {
    RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}
