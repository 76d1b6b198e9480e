//! The topic of a produce or fetch request, which newer versions name by id (KIP-516).

use tidelog_kafka_wire::Uuid;
use tidelog_listener::{Error, PartitionRef, Session};
use tidelog_types::transaction::Isolation;
use tidelog_types::{ErrorCode, TopicId};

/// The first version of both `Produce` and `Fetch` that names topics by id.
const BY_ID_FROM: i16 = 13;

/// A topic that a request names.
#[derive(Debug)]
pub(crate) struct Topic {
    /// The topic's name, or `None` if the request gave an id that no topic has.
    name: Option<String>,
    /// The topic id as text, or empty if the request identified the topic by name.
    id: String,
}

impl Topic {
    pub(crate) fn resolve(session: &Session, version: i16, name: &str, Uuid(id): Uuid) -> Self {
        if !names_by_id(version) {
            return Self { name: Some(name.to_owned()), id: String::new() };
        }
        let name = session.topic_name(TopicId(id)).map(|name| name.to_string());
        Self { name, id: TopicId(id).to_string() }
    }

    /// Returns a reference to partition `index` of this topic.
    ///
    /// # Errors
    /// If the topic's id is unknown or `index` is negative.
    pub(crate) fn partition(&self, index: i32) -> Result<PartitionRef<'_>, Error> {
        let unknown =
            || Error::new(ErrorCode::UnknownTopicId, format!("no topic has id {}", self.id));
        partition(self.name.as_deref().ok_or_else(unknown)?, index, &self.id)
    }
}

/// Whether this version of `Produce` or `Fetch` names topics by id.
pub(crate) const fn names_by_id(version: i16) -> bool {
    version >= BY_ID_FROM
}

/// Builds a partition reference from a topic name, Kafka's signed partition index and a topic id.
///
/// # Errors
/// If `index` is negative.
pub(crate) fn partition<'a>(
    topic: &'a str,
    index: i32,
    id: &'a str,
) -> Result<PartitionRef<'a>, Error> {
    let negative = |_| {
        Error::new(ErrorCode::UnknownTopicOrPartition, format!("partition {index} is negative"))
    };
    Ok(PartitionRef::new(topic, u32::try_from(index).map_err(negative)?, id))
}

/// Converts a leader epoch from a request. A negative epoch means that the client doesn't know it.
pub(crate) fn leader_epoch(epoch: i32) -> Option<i32> {
    (epoch >= 0).then_some(epoch)
}

/// Converts a request's `isolation_level`.
pub(crate) const fn isolation(level: i8) -> Isolation {
    if level == 0 { Isolation::ReadUncommitted } else { Isolation::ReadCommitted }
}
