//! What a record says about its identity and its cause.

use tidelog_core::partition::headers::header;
use tidelog_core::{Error, invalid};
use tidelog_proto::v1::{self, Record};
use tidelog_types::event::{CAUSATION_ID, CAUSE, Envelope, RecordPosition};
use tidelog_types::{Offset, PartitionId, queue};

/// Texts are truncated to this many bytes.
const TEXT_BYTES_MAX: usize = 256;

/// An event of a causal graph.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) position: RecordPosition,
    pub(crate) time_ms: i64,
    pub(crate) key: String,
    pub(crate) event_type: String,
    pub(crate) id: Option<String>,
    pub(crate) correlation_id: Option<String>,
    pub(crate) causation_id: Option<String>,
    pub(crate) cause: Option<RecordPosition>,
    /// Why the record at `cause` was dead-lettered, if this is its dead letter.
    pub(crate) dead_letter: Option<String>,
}

impl Node {
    pub(crate) fn new(position: RecordPosition, record: &Record) -> Self {
        let headers = record.headers.iter().map(|it| (it.name.as_str(), it.value.as_deref()));
        let envelope = Envelope::read(headers, record.value.as_ref());
        let text = |name| header(record, name).and_then(|value| std::str::from_utf8(value).ok());
        let original = || {
            let (partition, offset) =
                (text(queue::DEAD_LETTER_PARTITION)?, text(queue::DEAD_LETTER_OFFSET)?);
            format!("{:.256}/{partition:.16}@{offset:.32}", text(queue::DEAD_LETTER_TOPIC)?)
                .parse()
                .ok()
        };
        let key = record.key.as_deref().unwrap_or_default();
        let node = Self {
            position,
            time_ms: record.time_ms.unwrap_or_default(),
            key: truncated(&String::from_utf8_lossy(&key[..key.len().min(TEXT_BYTES_MAX)])),
            event_type: truncated(envelope.get("type").unwrap_or_default()),
            id: envelope.id().map(truncated),
            correlation_id: envelope.correlation_id().map(truncated),
            causation_id: envelope.get(CAUSATION_ID).map(truncated),
            cause: text(CAUSE).and_then(|it| it.parse().ok()),
            dead_letter: None,
        };
        let Some(original) = original() else { return node };
        // A dead letter has the headers of its original, which is its real cause.
        let why = text(queue::DEAD_LETTER_ERROR)
            .filter(|it| !it.is_empty())
            .or(text(queue::DEAD_LETTER_REASON));
        let dead_letter = Some(truncated(why.unwrap_or_default()));
        Self { causation_id: node.id.clone(), cause: Some(original), dead_letter, ..node }
    }

    /// Whether `other`, the record at this event's `cause`, has the expected id. A position is wrong
    /// after its topic was re-created or copied.
    pub(crate) fn is_caused_by(&self, other: &Self) -> bool {
        self.causation_id.is_none() || self.causation_id == other.id
    }
}

pub(crate) fn truncated(text: &str) -> String {
    let end = (0..=text.len().min(TEXT_BYTES_MAX)).rfind(|end| text.is_char_boundary(*end));
    text[..end.unwrap_or_default()].to_owned()
}

pub(crate) fn position_from_wire(wire: &v1::RecordPosition) -> Result<RecordPosition, Error> {
    let topic = wire.topic.parse().map_err(|err| invalid(format!("{err}")))?;
    let offset =
        Offset::from_wire(wire.offset).ok_or_else(|| invalid("the offset must not be negative"))?;
    Ok(RecordPosition::new(topic, PartitionId(wire.partition), offset))
}
