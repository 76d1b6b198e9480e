//! Reads the routing keys that a publisher adds with RabbitMQ's headers `CC` and `BCC`.

use tidelog_amqp_wire::{Properties, Value};
use tidelog_listener::limits::{EXTRA_KEY_WORDS_MAX, EXTRA_KEYS_MAX};
use tidelog_proto::v1::{Record, RecordHeader};

use crate::fault::Fault;
use crate::header_frame::SHORT_STRING_BYTES_MAX;

const CC: &str = "CC";
const BCC: &str = "BCC";

/// A message's routing keys other than the one in `basic.publish`.
#[derive(Debug)]
pub(crate) struct ExtraKeys {
    copies: Vec<String>,
    /// The keys of `BCC`, if the message had that header. No reader of a queue's topic may see them.
    pub(crate) blind: Option<Vec<String>>,
}

impl ExtraKeys {
    /// Reads both headers, and removes `BCC`.
    pub(crate) fn take(properties: &mut Properties) -> Result<Self, Fault> {
        let copies = keys_in(properties, CC)?.unwrap_or_default();
        let blind = keys_in(properties, BCC)?;
        let count = copies.len() + blind.as_ref().map_or(0, Vec::len);
        if count > EXTRA_KEYS_MAX {
            return Err(Fault::precondition(format!(
                "CC and BCC have {count} routing keys, but at most {EXTRA_KEYS_MAX} are allowed"
            )));
        }
        let keys = copies.iter().chain(blind.iter().flatten());
        let words: usize = keys.map(|key| key.split('.').count()).sum();
        if words > EXTRA_KEY_WORDS_MAX {
            return Err(Fault::precondition(format!(
                "the routing keys in CC and BCC have {words} words, but at most \
                 {EXTRA_KEY_WORDS_MAX} are allowed"
            )));
        }
        properties.headers.iter_mut().for_each(|headers| headers.remove(BCC));
        Ok(Self { copies, blind })
    }

    /// Stores the keys of `CC`, which also route the record as a dead letter.
    pub(crate) fn store_in(&self, record: &mut Record) {
        record.headers.extend(self.copies.iter().map(|key| RecordHeader {
            name: tidelog_queues::CC.to_owned(),
            value: Some(key.clone().into()),
        }));
    }
}

/// As in RabbitMQ, the header must be an array, and only its strings count.
fn keys_in(properties: &Properties, name: &str) -> Result<Option<Vec<String>>, Fault> {
    let invalid = || {
        Fault::precondition(format!(
            "header {name} must be an array of routing keys, each at most \
             {SHORT_STRING_BYTES_MAX} bytes of UTF-8"
        ))
    };
    let values = match properties.headers.as_ref().and_then(|headers| headers.get(name)) {
        None => return Ok(None),
        Some(Value::Array(values)) => values,
        Some(_) => return Err(invalid()),
    };
    let keys = values.iter().filter(|value| matches!(value, Value::String(_))).map(|value| {
        let key = value.as_text().filter(|key| key.len() <= SHORT_STRING_BYTES_MAX);
        key.map(str::to_owned).ok_or_else(invalid)
    });
    keys.collect::<Result<_, _>>().map(Some)
}
