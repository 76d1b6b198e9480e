//! Reads the attributes and data of a CloudEvent from a record, in binary or structured mode.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde_json::value::RawValue;

use super::{
    AMQP_CORRELATION_ID, AMQP_MESSAGE_ID, ATTRIBUTE_PREFIX, CONTENT_TYPE, CORRELATION_ID,
    REQUIRED_ATTRIBUTES,
};

const STRUCTURED: &str = "application/cloudevents+json";

/// The largest value that is read in structured mode.
const STRUCTURED_BYTES_MAX: usize = 1 << 20;

/// The attributes and the data of a record. A record that is no event has no attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Envelope {
    /// The attributes, by name.
    pub attributes: BTreeMap<String, String>,
    /// The event's data.
    pub data: Option<Bytes>,
    /// The id and the correlation id that other conventions give the record.
    fallbacks: [Option<String>; 2],
}

impl Envelope {
    /// Reads a record, given the names and values of its headers. Of repeated headers, the last counts.
    pub fn read<'a>(
        headers: impl IntoIterator<Item = (&'a str, Option<&'a [u8]>)>,
        value: Option<&Bytes>,
    ) -> Self {
        let mut envelope = Self { data: value.cloned(), ..Self::default() };
        let mut trace_id = None;
        for (name, value) in headers {
            let Some(text) = value.and_then(|it| std::str::from_utf8(it).ok()) else { continue };
            match name {
                AMQP_MESSAGE_ID => envelope.fallbacks[0] = Some(text.to_owned()),
                AMQP_CORRELATION_ID => envelope.fallbacks[1] = Some(text.to_owned()),
                "traceparent" => trace_id = text.split('-').nth(1),
                CONTENT_TYPE => envelope.set("datacontenttype", text),
                _ => {
                    if let Some(attribute) = name.strip_prefix(ATTRIBUTE_PREFIX) {
                        envelope.set(attribute, text);
                    }
                }
            }
        }
        if envelope.fallbacks[1].is_none() {
            envelope.fallbacks[1] = trace_id.map(str::to_owned);
        }
        if envelope.get("datacontenttype").is_some_and(is_structured) {
            envelope.unwrap_json(value.map_or(&[], |value| value));
        }
        envelope
    }

    /// The value of an attribute, unless it is missing or empty.
    #[must_use]
    pub fn get(&self, attribute: &str) -> Option<&str> {
        self.attributes.get(attribute).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The first required attribute that the record lacks.
    #[must_use]
    pub fn missing_attribute(&self) -> Option<&'static str> {
        REQUIRED_ATTRIBUTES.into_iter().find(|name| self.get(name).is_none())
    }

    /// The event's id, or else the id of the AMQP message.
    #[must_use]
    pub fn id(&self) -> Option<&str> {
        self.get("id").or(self.fallbacks[0].as_deref())
    }

    /// The event's correlation id, or else that of the AMQP message, or else the W3C trace id.
    #[must_use]
    pub fn correlation_id(&self) -> Option<&str> {
        self.get(CORRELATION_ID).or(self.fallbacks[1].as_deref())
    }

    fn set(&mut self, attribute: &str, value: &str) {
        self.attributes.insert(attribute.to_owned(), value.to_owned());
    }

    /// Takes the attributes and the data from an event in the JSON format. Ignores anything else.
    fn unwrap_json(&mut self, json: &[u8]) {
        let fits = json.len() <= STRUCTURED_BYTES_MAX;
        let parse = || serde_json::from_slice::<BTreeMap<String, &RawValue>>(json).ok();
        let Some(mut members) = fits.then(parse).flatten() else { return };
        let text = |raw: &RawValue| {
            serde_json::from_str::<String>(raw.get()).unwrap_or_else(|_| raw.get().to_owned())
        };
        members.retain(|_, raw| raw.get() != "null");
        let (data, base64) = (members.remove("data"), members.remove("data_base64"));
        self.attributes = members.into_iter().map(|(name, raw)| (name, text(raw))).collect();
        let has_json = self.get("datacontenttype").is_none_or(is_json);
        let data = data.map(|raw| if has_json { raw.get().to_owned() } else { text(raw) });
        let binary = base64.and_then(|raw| BASE64_STANDARD.decode(text(raw)).ok());
        self.data = binary.or(data.map(String::into_bytes)).map(Bytes::from);
    }
}

/// Media types match in any case (RFC 2045, section 5.1).
fn is_structured(media_type: &str) -> bool {
    let start = media_type.trim_start().get(..STRUCTURED.len());
    start.is_some_and(|start| start.eq_ignore_ascii_case(STRUCTURED))
}

fn is_json(media_type: &str) -> bool {
    media_type.to_ascii_lowercase().contains("json")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(headers: &[(&str, &str)], value: &'static str) -> Envelope {
        let headers = headers.iter().map(|(name, value)| (*name, Some(value.as_bytes())));
        Envelope::read(headers, Some(&value.into()))
    }

    #[test]
    fn both_modes_give_the_same_event() {
        let headers =
            [("ce_specversion", "1.0"), ("ce_id", "7"), ("ce_source", "/s"), ("ce_type", "t")];
        let json =
            r#"{"specversion":"1.0","id":"7","source":"/s","type":"t","x":null,"data":{"a":1}}"#;
        let structured =
            read(&[(CONTENT_TYPE, "application/cloudevents+json; charset=UTF-8")], json);
        assert_eq!(structured, read(&headers, r#"{"a":1}"#));
        assert_eq!(structured.missing_attribute(), None);
        assert_eq!(read(&headers[..2], "").missing_attribute(), Some("source"));
    }

    #[test]
    fn structured_data_may_be_text_or_base64() {
        let data = |json| read(&[(CONTENT_TYPE, STRUCTURED)], json).data.unwrap();
        assert_eq!(data(r#"{"datacontenttype":"text/plain","data":"hi"}"#), "hi");
        assert_eq!(data(r#"{"data":"hi"}"#), "\"hi\"");
        assert_eq!(data(r#"{"data_base64":"aGk="}"#), "hi");
        assert_eq!(data("not JSON"), "not JSON");
    }

    #[test]
    fn media_types_match_in_any_case() {
        let json = r#"{"id":"7","datacontenttype":"Application/JSON","data":"hi"}"#;
        let event = read(&[(CONTENT_TYPE, "Application/CloudEvents+JSON; Charset=utf-8")], json);
        assert_eq!(event.id(), Some("7"));
        assert_eq!(event.data.unwrap(), "\"hi\"");
    }

    #[test]
    fn other_conventions_are_fallbacks() {
        let traced = read(&[("traceparent", "00-abc-def-01"), (AMQP_MESSAGE_ID, "m")], "");
        assert_eq!((traced.id(), traced.correlation_id()), (Some("m"), Some("abc")));
        let both = read(&[("ce_correlationid", "c"), (AMQP_CORRELATION_ID, "a")], "");
        assert_eq!(both.correlation_id(), Some("c"));
    }
}
