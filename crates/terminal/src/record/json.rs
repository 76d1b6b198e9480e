//! A record as one line of JSON, the same for `consume --json` and `produce --json`.
//!
//! ```json
//! {"topic":"orders","partition":0,"offset":7,"timestamp":"2026-11-02T10:00:00.000Z",
//!  "key":"c42","value":{"base64":"/w=="},"headers":[{"name":"trace","value":"a1"}]}
//! ```
//! Valid UTF-8 is written as a string, and other bytes as `{"base64": …}`. A `null` key means no
//! key, and a `null` value is a tombstone. The format is lossless.
//!
//! This module's parser is strict and is used for backups. `produce` accepts more forms: see
//! [`super::parse`].

use std::{fmt, io};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::{self, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tidelog_types::{Offset, PartitionId, Timestamp, TopicName};

use super::{Consumed, Content, reason};
use crate::Zone;

/// Writes a record as one line of JSON.
///
/// # Errors
/// If writing to `out` fails.
pub fn write(out: &mut impl io::Write, record: &Consumed, zone: Zone) -> io::Result<()> {
    let content = &record.content;
    let line = JsonRecord {
        topic: record.topic.as_str(),
        partition: record.partition.0,
        offset: record.offset.0,
        timestamp: Time { timestamp: record.timestamp, zone },
        key: content.key.as_deref().map(Data),
        value: content.value.as_deref().map(Data),
        headers: &content.headers,
    };
    serde_json::to_writer(&mut *out, &line)?;
    out.write_all(b"\n")
}

/// Parses a line written by [`write()`]. All fields are required.
///
/// # Errors
/// If the line is not such a JSON object. The error has the column and the cause.
pub fn parse_consumed(line: &[u8]) -> Result<Consumed, String> {
    // Drop serde's line number, which is always 1 because it parses one line at a time.
    let line: ParsedRecord = serde_json::from_slice(line)
        .map_err(|error| format!("{} (column {})", reason(&error), error.column()))?;
    let headers = line.headers.into_iter().map(|header| (header.name, header.value.0));
    Ok(Consumed {
        topic: line.topic.0,
        partition: PartitionId(line.partition),
        offset: Offset(line.offset),
        timestamp: line.timestamp.0,
        content: Content { key: line.key.0, value: line.value.0, headers: headers.collect() },
    })
}

#[derive(Serialize)]
struct JsonRecord<'a> {
    topic: &'a str,
    partition: u32,
    offset: u64,
    timestamp: Time,
    key: Option<Data<'a>>,
    value: Option<Data<'a>>,
    #[serde(serialize_with = "write_headers")]
    headers: &'a [(String, Option<Bytes>)],
}

struct Data<'a>(&'a [u8]);

impl Serialize for Data<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match std::str::from_utf8(self.0) {
            Ok(text) => serializer.serialize_str(text),
            Err(_) => serializer.collect_map([("base64", STANDARD.encode(self.0))]),
        }
    }
}

/// A timestamp, serialized as RFC 3339, or as a number if its year is out of range.
struct Time {
    timestamp: Timestamp,
    zone: Zone,
}

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let text = self.zone.show(self.timestamp);
        match text.contains('T') {
            true => serializer.serialize_str(&text),
            false => serializer.serialize_i64(self.timestamp.0),
        }
    }
}

#[derive(Serialize)]
struct JsonHeader<'a> {
    name: &'a str,
    value: Option<Data<'a>>,
}

fn write_headers<S: Serializer>(
    headers: &&[(String, Option<Bytes>)],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(
        headers.iter().map(|(name, value)| JsonHeader { name, value: value.as_deref().map(Data) }),
    )
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ParsedRecord {
    topic: ParsedTopic,
    partition: u32,
    offset: u64,
    timestamp: ParsedTime,
    key: ParsedBytes,
    value: ParsedBytes,
    headers: Vec<ParsedHeader>,
}

struct ParsedTopic(TopicName);

impl<'de> Deserialize<'de> for ParsedTopic {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        TopicName::new(&name).map(Self).map_err(de::Error::custom)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ParsedHeader {
    name: String,
    value: ParsedBytes,
}

struct ParsedBytes(Option<Bytes>);

impl<'de> Deserialize<'de> for ParsedBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(BytesVisitor)
    }
}

struct BytesVisitor;

impl<'de> Visitor<'de> for BytesVisitor {
    type Value = ParsedBytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string, {\"base64\": \"…\"} or null")
    }

    fn visit_unit<E: de::Error>(self) -> Result<ParsedBytes, E> {
        Ok(ParsedBytes(None))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<ParsedBytes, E> {
        Ok(ParsedBytes(Some(Bytes::copy_from_slice(text.as_bytes()))))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<ParsedBytes, A::Error> {
        let wrong = || de::Error::custom("expected only the field \"base64\" in an object");
        if map.next_key::<String>()?.as_deref() != Some("base64") {
            return Err(wrong());
        }
        let text: String = map.next_value()?;
        if map.next_key::<de::IgnoredAny>()?.is_some() {
            return Err(wrong());
        }
        let bytes = STANDARD.decode(text).map_err(de::Error::custom)?;
        Ok(ParsedBytes(Some(bytes.into())))
    }
}

struct ParsedTime(Timestamp);

impl<'de> Deserialize<'de> for ParsedTime {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TimeVisitor)
    }
}

struct TimeVisitor;

impl Visitor<'_> for TimeVisitor {
    type Value = ParsedTime;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an RFC 3339 time or milliseconds since 1970")
    }

    fn visit_i64<E: de::Error>(self, ms: i64) -> Result<ParsedTime, E> {
        Ok(ParsedTime(Timestamp(ms)))
    }

    fn visit_u64<E: de::Error>(self, ms: u64) -> Result<ParsedTime, E> {
        i64::try_from(ms).map(|ms| ParsedTime(Timestamp(ms))).map_err(E::custom)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<ParsedTime, E> {
        match text.parse::<jiff::Timestamp>() {
            // This parser requires a time zone, so the timestamp does not depend on the zone of the
            // machine that reads it.
            Ok(time) => Ok(ParsedTime(Timestamp(time.as_millisecond()))),
            _ => Err(E::custom(format!("{text:?} is not an RFC 3339 time with a zone"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::parse;
    use proptest::prelude::*;

    fn consumed(content: Content, timestamp: i64) -> Consumed {
        Consumed {
            topic: TopicName::new("orders").unwrap(),
            partition: PartitionId(3),
            offset: Offset(7),
            timestamp: Timestamp(timestamp),
            content,
        }
    }

    fn written(content: Content, timestamp: i64) -> String {
        let mut line = Vec::new();
        write(&mut line, &consumed(content, timestamp), Zone::Utc).unwrap();
        String::from_utf8(line).unwrap()
    }

    #[test]
    fn a_line_has_a_stable_shape() {
        let content = Content {
            key: Some("c42".into()),
            value: Some(vec![0xff].into()),
            headers: vec![("a".into(), Some("1".into())), ("a".into(), None)],
        };
        let expected = concat!(
            r#"{"topic":"orders","partition":3,"offset":7,"timestamp":"1970-01-01T00:00:00.001Z","#,
            r#""key":"c42","value":{"base64":"/w=="},"#,
            r#""headers":[{"name":"a","value":"1"},{"name":"a","value":null}]}"#,
            "\n"
        );
        assert_eq!(written(content, 1), expected);
    }

    #[test]
    fn a_null_key_is_not_the_empty_one() {
        let parsed = |line: &str| parse(line.as_bytes()).unwrap().content;
        assert_eq!(parsed(r#"{"value":"v"}"#).key, None);
        assert_eq!(parsed(r#"{"key":null,"value":"v"}"#).key, None);
        assert_eq!(parsed(r#"{"key":"","value":"v"}"#).key, Some(Bytes::new()));
        assert_eq!(parsed(r#"{"value":null}"#).value, None);
        assert_eq!(parsed(r#"{"value":""}"#).value, Some(Bytes::new()));
    }

    fn bytes() -> impl Strategy<Value = Bytes> {
        prop_oneof![
            proptest::collection::vec(any::<u8>(), 0..40).prop_map(Bytes::from),
            "\\PC{0,10}".prop_map(Bytes::from),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn every_record_comes_back_byte_for_byte(
            key in proptest::option::of(bytes()),
            value in proptest::option::of(bytes()),
            headers in proptest::collection::vec(
                ("\\PC{0,5}|a", proptest::option::of(bytes())), 0..4),
            timestamp in prop_oneof![any::<i64>(), 0..4_102_444_800_000_i64],
        ) {
            let content = Content { key, value, headers };
            let line = written(content.clone(), timestamp);
            prop_assert_eq!(line.matches('\n').count(), 1);
            let input = parse(line.as_bytes()).unwrap();
            prop_assert_eq!(&input.content, &content);
            prop_assert_eq!(input.timestamp, Some(Timestamp(timestamp)));
            prop_assert_eq!(input.partition, Some(PartitionId(3)));
            let whole = parse_consumed(line.as_bytes()).unwrap();
            prop_assert_eq!(whole, consumed(content, timestamp));
            prop_assert_eq!(written(input.content, timestamp), line);
        }
    }
}
