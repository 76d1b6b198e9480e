//! A CloudEvent, in the binary mode of the Kafka binding.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tidelog_types::event::{
    ATTRIBUTE_PREFIX, CAUSATION_ID, CAUSE, CONTENT_TYPE, CORRELATION_ID, Envelope, RecordPosition,
};

use super::CAUSE_RECORD;
use crate::keys::Append;
use crate::queue::Message;
use crate::{ReadRecord, Record};

const DATA_CONTENT_TYPE: &str = "datacontenttype";
const SAGA_INPUT: &str = "sagainput";
const SCHEMA_VERSION: &str = "schemaversion";

/// A CloudEvent. Its attributes become `ce_*` headers, and its data the record's value.
///
/// ```
/// use tidelog_client::Record;
/// use tidelog_client::events::Event;
///
/// let event = Event::new("/orders", "OrderPlaced").with_json(&["tea", "milk"])?;
/// let record = Record::to("orders").key("o42").event(event);
/// # Ok::<(), serde_json::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    attributes: BTreeMap<String, String>,
    data: Bytes,
    cause: Option<RecordPosition>,
}

impl Event {
    /// Creates an event with a random id and no data.
    ///
    /// In the handler of a runner or a queue worker, the event is [caused by](Event::caused_by) the
    /// handler's record. That does not extend to a task that the handler spawns, or to a batch.
    #[must_use]
    pub fn new(source: impl Into<String>, event_type: impl Into<String>) -> Self {
        let event = Self { attributes: BTreeMap::new(), data: Bytes::new(), cause: None }
            .with("specversion", "1.0")
            .with("id", format!("{:032x}", rand::random::<u128>()))
            .with("source", source)
            .with("type", event_type);
        CAUSE_RECORD.try_with(|cause| event.clone().caused_by(cause)).unwrap_or(event)
    }

    /// Sets an attribute, such as `id`, `subject` or `time`. Its name should have only lowercase letters
    /// and digits.
    #[must_use]
    pub fn with(mut self, attribute: impl Into<String>, value: impl Into<String>) -> Self {
        self.attributes.insert(attribute.into(), value.into());
        self
    }

    /// Sets the data and its media type.
    #[must_use]
    pub fn with_data(self, content_type: &str, data: impl Into<Bytes>) -> Self {
        Self { data: data.into(), ..self.with(DATA_CONTENT_TYPE, content_type) }
    }

    /// Sets the data to `value` as JSON.
    ///
    /// # Errors
    /// If the value cannot be serialized.
    pub fn with_json(self, value: &impl Serialize) -> Result<Self, serde_json::Error> {
        Ok(self.with_data("application/json", serde_json::to_vec(value)?))
    }

    /// Sets the version of the data's layout, by which a reader recognizes older events.
    #[must_use]
    pub fn with_schema_version(self, version: u32) -> Self {
        self.with(SCHEMA_VERSION, version.to_string())
    }

    /// Names the record that caused this event, and inherits its correlation id. The first event of a
    /// flow needs none, because its own id serves as one.
    #[must_use]
    pub fn caused_by(mut self, record: &ReadRecord) -> Self {
        let cause = envelope(record);
        for (attribute, value) in
            [(CAUSATION_ID, cause.id()), (CORRELATION_ID, cause.correlation_id().or(cause.id()))]
        {
            self.attributes.remove(attribute);
            self.attributes.extend(value.map(|value| (attribute.to_owned(), value.to_owned())));
        }
        Self { cause: Some(position(record)), ..self }
    }

    /// Returns an attribute.
    #[must_use]
    pub fn attribute(&self, name: &str) -> Option<&str> {
        self.attributes.get(name).map(String::as_str)
    }

    /// Returns the id.
    #[must_use]
    pub fn id(&self) -> &str {
        self.attribute("id").unwrap_or_default()
    }

    /// Returns the type.
    #[must_use]
    pub fn event_type(&self) -> &str {
        self.attribute("type").unwrap_or_default()
    }

    /// Returns the version of the data's layout. It is 1 unless the event names another.
    #[must_use]
    pub fn schema_version(&self) -> u32 {
        self.attribute(SCHEMA_VERSION).and_then(|it| it.parse().ok()).unwrap_or(1)
    }

    /// Returns the data, which may be empty.
    #[must_use]
    pub const fn data(&self) -> &Bytes {
        &self.data
    }

    /// Parses the data as JSON.
    ///
    /// # Errors
    /// If it is not JSON, or does not fit the type.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        serde_json::from_slice(&self.data)
    }

    /// Marks this event as a saga's reaction to `input`. Other events can have the same cause.
    pub(super) fn reacting_to(self, input: &ReadRecord) -> Self {
        self.caused_by(input).with(SAGA_INPUT, identity(input))
    }

    pub(super) fn reacts_to(&self, input: &ReadRecord) -> bool {
        self.attribute(SAGA_INPUT).is_some_and(|named| named == identity(input))
    }

    fn into_headers(self) -> impl Iterator<Item = (String, String)> {
        let headers = self.attributes.into_iter().map(|(name, value)| match name.as_str() {
            DATA_CONTENT_TYPE => (CONTENT_TYPE.to_owned(), value),
            _ => (format!("{ATTRIBUTE_PREFIX}{name}"), value),
        });
        headers.chain(self.cause.map(|cause| (CAUSE.to_owned(), cause.to_string())))
    }
}

impl ReadRecord {
    /// Returns the record as a CloudEvent, in binary or structured mode. Returns `None` if it lacks one
    /// of the four required attributes.
    #[must_use]
    pub fn event(&self) -> Option<Event> {
        let envelope = Some(envelope(self)).filter(|it| it.missing_attribute().is_none())?;
        let cause = self.header(CAUSE).and_then(|it| std::str::from_utf8(it).ok()?.parse().ok());
        Some(Event {
            attributes: envelope.attributes,
            data: envelope.data.unwrap_or_default(),
            cause,
        })
    }
}

impl Record {
    /// Sets the value to an event's data, and adds its attributes as headers.
    #[must_use]
    pub fn event(self, event: Event) -> Self {
        let record = self.value(event.data.clone());
        event.into_headers().fold(record, |record, (name, value)| record.header(name, value))
    }
}

impl Append {
    /// Adds an event as a record.
    pub fn event(self, key: impl Into<Bytes>, event: Event) -> Self {
        let append = self.put(key, event.data.clone());
        event.into_headers().fold(append, |append, (name, value)| append.header(name, value))
    }
}

impl From<Event> for Message {
    fn from(event: Event) -> Self {
        let message = Self::new(event.data.clone());
        event.into_headers().fold(message, |message, (name, value)| message.header(name, value))
    }
}

fn envelope(record: &ReadRecord) -> Envelope {
    let headers = record.headers.iter().map(|it| (it.name.as_str(), it.value.as_deref()));
    Envelope::read(headers, record.value.as_ref())
}

fn position(record: &ReadRecord) -> RecordPosition {
    RecordPosition::new(record.topic.clone(), record.partition, record.offset)
}

/// Names a record's event. An id is unique only within its source.
fn identity(record: &ReadRecord) -> String {
    let envelope = envelope(record);
    match envelope.id() {
        Some(id) => format!("{} {id}", envelope.get("source").unwrap_or(record.topic.as_str())),
        None => position(record).to_string(),
    }
}
