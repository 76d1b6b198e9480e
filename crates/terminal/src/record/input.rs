//! Parses a record for `produce --json`. It accepts the output of `consume --json`, hand-written
//! JSON, and the output of rpk and kcat.
//!
//! ```json
//! {"key":"u1","value":{"type":"OrderCreated"},"headers":{"trace":"a1"},"timestamp":1798311220}
//! {"topic":"t","key":"k","value":"v","headers":[{"key":"a","value":"b"}],"timestamp":1798311220529,…}
//! {"topic":"t","tstype":"create","ts":1798311220529,"headers":["a","b"],"key":"k","payload":"v",…}
//! ```
//! The second line is rpk's format and the third is kcat's. Unknown fields are rejected, so a typo
//! cannot drop data silently.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::{self, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use tidelog_text::positions::epoch;
use tidelog_types::{PartitionId, Timestamp};

use super::splitter::Strings;
use super::{Content, Input};

/// Parses one JSON object.
///
/// # Errors
/// When it is not a record. The message names the cause.
pub fn parse(json: &[u8]) -> Result<Input, String> {
    let json = std::str::from_utf8(json).map_err(|_| {
        "the JSON is not valid UTF-8: save it as UTF-8, or write bytes as {\"base64\": \"...\"}"
    })?;
    if !json.starts_with(['{', '[']) {
        let start: String = json.chars().take(20).collect();
        return Err(format!("expected a JSON object, found {start:?}"));
    }
    let fields: Fields<'_> = serde_json::from_str(json).map_err(|error| match error.line() {
        0 | 1 => format!("{} (column {})", reason(&error), error.column()),
        line => format!("{} (line {line} of the record)", reason(&error)),
    })?;
    let (value, timestamp) = (fields.value()?, fields.timestamp()?);
    let key = fields.key.map(bytes).transpose()?.flatten();
    let headers = fields.headers.map(|headers| headers.0).unwrap_or_default();
    let partition = fields.partition.map(partition).transpose()?;
    Ok(Input { content: Content { key, value, headers }, partition, timestamp })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a JSON object with the field \"value\"")]
struct Fields<'a> {
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    #[serde(borrow, default, alias = "payload", deserialize_with = "present")]
    value: Option<&'a RawValue>,
    headers: Option<Headers>,
    #[serde(borrow, alias = "ts")]
    timestamp: Option<&'a RawValue>,
    #[serde(borrow)]
    partition: Option<&'a RawValue>,
    // Consumers print these fields to show where a record came from. They are accepted, but are not
    // copied to the produced record.
    topic: Option<IgnoredAny>,
    offset: Option<IgnoredAny>,
    #[serde(rename = "tstype")]
    _timestamp_type: Option<IgnoredAny>,
    #[serde(rename = "broker")]
    _broker: Option<IgnoredAny>,
}

/// Distinguishes a field that is `null` from one that is missing.
fn present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(field).map(Some)
}

impl Fields<'_> {
    /// Returns the numeric timestamp of a record that was printed by a consumer such as rpk or
    /// kcat. Such records are recognized by their `offset` field. Their timestamps are always in
    /// milliseconds, so the unit must not be guessed from the number of digits.
    fn consumed_ms(&self) -> Option<i64> {
        self.offset.and(self.timestamp)?.get().parse().ok()
    }

    fn value(&self) -> Result<Option<Bytes>, String> {
        // A missing `value` is normally an error. But rpk (Redpanda's CLI) omits `value` when it
        // prints a tombstone. So treat the record as a tombstone if it has the other fields that
        // rpk prints.
        let from_rpk = || self.topic.and(self.partition).and(self.consumed_ms()).is_some();
        match self.value {
            Some(value) => bytes(value),
            None if from_rpk() => Ok(None),
            None => Err("missing field `value`; for a tombstone, write \"value\": null".to_owned()),
        }
    }

    fn timestamp(&self) -> Result<Option<Timestamp>, String> {
        let Some(json) = self.timestamp.map(RawValue::get) else { return Ok(None) };
        if let Some(ms) = self.consumed_ms().or(json.parse().ok().filter(|ms| *ms < 0)) {
            return Ok(Some(Timestamp(ms)));
        }
        let text = serde_json::from_str(json).unwrap_or_else(|_| json.to_owned());
        // Require a time zone. Without one, the same input would produce different timestamps on
        // machines in different zones.
        let rfc_3339 = || {
            let time = text.parse::<jiff::Timestamp>().map_err(|_| {
                format!(
                    "timestamp {json} is neither Unix time nor RFC 3339 with a zone, such as \
                     2026-11-02T10:00:00Z"
                )
            })?;
            Ok(Timestamp(time.as_millisecond()))
        };
        epoch::parse(&text).unwrap_or_else(rfc_3339).map(Some)
    }
}

/// A partition number. Spreadsheets and data frames also write it as `"3"` or `3.0`.
fn partition(json: &RawValue) -> Result<PartitionId, String> {
    let text = json.get().trim_matches('"');
    let number = text.strip_suffix(".0").unwrap_or(text).parse();
    number.map(PartitionId).map_err(|_| format!("partition {json} is not a partition number"))
}

/// Converts the JSON of a key or value to bytes. A string yields its text, `{"base64": …}` yields
/// the decoded bytes, `null` yields `None`, and anything else yields its own JSON text.
fn bytes(json: &RawValue) -> Result<Option<Bytes>, String> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Encoded {
        base64: String,
    }
    let json = json.get();
    let bytes = if json == "null" {
        return Ok(None);
    } else if json.starts_with('"') {
        serde_json::from_str::<String>(json).map_err(|error| reason(&error))?.into_bytes()
    } else if json.starts_with('{')
        && let Ok(Encoded { base64 }) = serde_json::from_str(json)
    {
        STANDARD.decode(base64).map_err(|error| format!("invalid base64: {error}"))?
    } else {
        // Compact the JSON by removing whitespace outside strings. Parsing and serializing it again
        // would reorder fields and round large numbers.
        let mut strings = Strings::default();
        json.bytes().filter(|byte| strings.contain(*byte) || !byte.is_ascii_whitespace()).collect()
    };
    Ok(Some(bytes.into()))
}

/// Returns the message of a JSON parse error without the trailing line and column numbers.
pub fn reason(error: &serde_json::Error) -> String {
    let message = error.to_string();
    message.rsplit_once(" at line ").map_or(&*message, |(reason, _)| reason).to_owned()
}

/// A record's headers, in input order. The JSON may give them as a map, as a list of objects, or as
/// kcat's flat list of alternating names and values.
struct Headers(Vec<(String, Option<Bytes>)>);

impl<'de> Deserialize<'de> for Headers {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(HeadersVisitor)
    }
}

struct HeadersVisitor;

impl<'de> Visitor<'de> for HeadersVisitor {
    type Value = Headers;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("headers as a map, or as a list of {\"name\": ..., \"value\": ...}")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Headers, A::Error> {
        let mut headers = Vec::new();
        while let Some((name, json)) = map.next_entry::<String, &RawValue>()? {
            // An array of values means that the header occurs once per value, as kcat prints it.
            let values = serde_json::from_str(json.get()).unwrap_or_else(|_| vec![json]);
            for value in values {
                headers.push((name.clone(), bytes(value).map_err(de::Error::custom)?));
            }
        }
        Ok(Headers(headers))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Headers, A::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields, expecting = "a header with a name and a value")]
        struct Header<'a> {
            #[serde(alias = "key")]
            name: String,
            #[serde(borrow)]
            value: &'a RawValue,
        }
        let mut headers = Vec::new();
        while let Some(json) = list.next_element::<&RawValue>()? {
            let Header { name, value } = match serde_json::from_str::<String>(json.get()) {
                Ok(name) => {
                    let missing = || de::Error::custom(format!("header {name:?} has no value"));
                    Header { value: list.next_element()?.ok_or_else(missing)?, name }
                }
                Err(_) => serde_json::from_str(json.get())
                    .map_err(|error| de::Error::custom(reason(&error)))?,
            };
            headers.push((name, bytes(value).map_err(de::Error::custom)?));
        }
        Ok(Headers(headers))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(json: &str) -> Input {
        parse(json.as_bytes()).unwrap()
    }

    #[test]
    fn other_json_is_stored_with_its_field_order_and_digits() {
        for (json, stored) in [
            (
                r#"{ "z": "a \" b", "a": [1.10, 123456789012345678901] }"#,
                r#"{"z":"a \" b","a":[1.10,123456789012345678901]}"#,
            ),
            (r#"{"base64":"AA==","x":1}"#, r#"{"base64":"AA==","x":1}"#),
            (r#"["AA=="]"#, r#"["AA=="]"#),
            ("42", "42"),
        ] {
            let content = parsed(&format!(r#"{{"key":{json},"value":{json}}}"#)).content;
            assert_eq!((content.key, content.value), (Some(stored.into()), Some(stored.into())));
        }
    }

    #[test]
    fn every_form_of_headers_keeps_order_and_repeats() {
        let header =
            |name: &str, value: Option<&'static str>| (name.to_owned(), value.map(Bytes::from));
        let expected = [header("z", Some("1")), header("z", Some("2")), header("a", None)];
        for headers in [
            r#"[{"name":"z","value":"1"},{"name":"z","value":"2"},{"name":"a","value":null}]"#,
            r#"[{"key":"z","value":"1"},{"key":"z","value":"2"},{"key":"a","value":null}]"#,
            r#"["z","1","z","2","a",null]"#,
            r#"{"z":1,"z":"2","a":null}"#,
            r#"{"z":["1","2"],"a":null}"#,
        ] {
            let input = parsed(&format!(r#"{{"value":"v","headers":{headers}}}"#));
            assert_eq!(input.content.headers, expected, "{headers}");
        }
    }

    #[test]
    fn rpk_and_kcat_records_equal_ours() {
        let ours = r#"{"key":"k","value":"v","partition":1,"timestamp":"2026-11-02T10:00:00Z"}"#;
        let rpk = r#"{"topic":"t","key":"k","value":"v","timestamp":1793613600000,"partition":1,"offset":0}"#;
        let kcat = r#"{"topic":"t","partition":1,"offset":0,"tstype":"create","ts":1793613600000,"broker":1,"key":"k","payload":"v"}"#;
        assert_eq!(parsed(rpk), parsed(ours));
        assert_eq!(parsed(kcat), parsed(ours));
        assert_eq!(parsed(&rpk.replace(r#""value":"v","#, "")).content.value, None);
    }

    #[test]
    fn a_partition_may_be_text_or_a_whole_float() {
        for number in ["3", "3.0", r#""3""#] {
            let input = parsed(&format!(r#"{{"value":"v","partition":{number}}}"#));
            assert_eq!(input.partition, Some(PartitionId(3)), "{number}");
        }
    }

    #[test]
    fn seconds_are_converted_unless_a_consumer_printed_the_number() {
        for (fields, ms) in [
            (r#""timestamp":1798311220"#, 1_798_311_220_000),
            (r#""timestamp":1798311220.5"#, 1_798_311_220_500),
            (r#""timestamp":"1798311220ms""#, 1_798_311_220),
            (r#""timestamp":-1"#, -1),
            (r#""timestamp":1798311220,"offset":0"#, 1_798_311_220),
            (r#""timestamp":1798311220529417,"offset":0"#, 1_798_311_220_529_417),
        ] {
            let input = parsed(&format!(r#"{{"value":"v",{fields}}}"#));
            assert_eq!(input.timestamp, Some(Timestamp(ms)), "{fields}");
        }
    }

    #[test]
    fn an_invalid_record_is_rejected_with_the_cause() {
        for (json, cause) in [
            (&b"{}"[..], "missing field `value`"),
            (br#"{"vlaue":"x"}"#, "unknown field `vlaue`"),
            (br#"{"value":{"base64":"?"}}"#, "invalid base64"),
            (br#"{"value":"x","payload":"y"}"#, "duplicate field"),
            (br#"{"value":"x","headers":["a"]}"#, "header \"a\" has no value"),
            (br#"{"value":"x","timestamp":"2026-01-01T00:00"}"#, "RFC 3339 with a zone"),
            (br#"{"value":"x","timestamp":1798311220529417}"#, "microseconds"),
            (br#"{"value":"x","partition":-1}"#, "not a partition number"),
            (b"{\"value\":\"Gr\xf6\xdfe\"}", "not valid UTF-8"),
            (b"value", "expected a JSON object"),
            (br#"{"value":}"#, "expected value (column 10)"),
        ] {
            let message = parse(json).unwrap_err();
            assert!(message.contains(cause) && !message.contains("line 1"), "{message}");
        }
    }
}
