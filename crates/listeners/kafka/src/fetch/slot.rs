//! One partition of a fetch request.

use std::sync::Arc;

use tidelog_kafka_wire::Uuid;
use tidelog_kafka_wire::messages::fetch::{FetchPartition, FetchTopic};
use tidelog_listener::config::AuthorizationMode;
use tidelog_listener::{Error, Reader};
use tidelog_types::batch::SharedBatch;
use tidelog_types::transaction::{AbortedSet, Isolation};
use tidelog_types::{BrokerId, ErrorCode, Offset};

use super::size;
use crate::Context;
use crate::topic::{Topic, leader_epoch};

/// One partition of a fetch request, with the batches read from it so far.
pub(super) struct Slot {
    pub(super) key: PartitionKey,
    pub(super) reader: Result<Reader, Error>,
    /// The follower that the client should read from instead (KIP-392).
    pub(super) read_replica: Option<BrokerId>,
    pub(super) batches: Vec<SharedBatch>,
    pub(super) aborted: AbortedSet,
    /// How many more bytes may be read before reaching the request's `partition_max_bytes`.
    pub(super) bytes_left: usize,
}

/// A topic as the client names it. The request's version decides which field is set.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TopicKey {
    pub(super) name: Arc<str>,
    pub(super) id: Uuid,
}

/// A partition as the client names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PartitionKey {
    pub(super) topic: TopicKey,
    pub(super) index: i32,
}

/// The offsets that a response gives for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Watermarks {
    pub(super) log_start: Offset,
    pub(super) last_stable: Offset,
    pub(super) high: Offset,
}

impl Slot {
    /// Opens a reader at the `requested` offset. `topic` is the topic of `key`.
    pub(super) async fn open(
        cx: &Context,
        topic: &Topic,
        key: PartitionKey,
        requested: &FetchPartition,
        isolation: Isolation,
        rack: Option<&Arc<str>>,
    ) -> Self {
        let offset = requested.fetch_offset;
        let epoch = leader_epoch(requested.current_leader_epoch);
        let reader = match topic.partition(key.index) {
            Ok(at) => match (cx.session.polling_reader(at, offset, epoch, isolation).await, rack) {
                (Err(error), Some(rack)) if error.error_code() == Ok(ErrorCode::NotLeader) => {
                    cx.session.polling_follower_reader(at, rack, offset, isolation)
                }
                (opened, _) => opened,
            },
            Err(error) => Err(error),
        };
        let bytes_left = size(requested.partition_max_bytes);
        let read_replica = rack.and_then(|rack| Some(reader.as_ref().ok()?.read_replica(rack)?.0));
        Self {
            key,
            reader,
            read_replica,
            batches: Vec::new(),
            aborted: AbortedSet::default(),
            bytes_left,
        }
    }

    /// Whether the client must act on this partition's response, which therefore does not wait.
    pub(super) fn needs_action(&self) -> bool {
        self.reader.is_err() || self.read_replica.is_some()
    }

    /// Whether the client has not shown that it may read the partition. No ACL covers an unknown topic id.
    pub(super) fn is_denied(&self, cx: &Context) -> bool {
        match self.reader.as_ref().map_err(Error::error_code) {
            Err(Ok(ErrorCode::TopicAuthorizationFailed)) => true,
            Err(Ok(ErrorCode::UnknownTopicId)) => {
                cx.core.authorization() == AuthorizationMode::Enforce
            }
            _ => false,
        }
    }

    /// The partition's offsets as of the last read, or `None` after an error.
    pub(super) fn watermarks(&self) -> Option<Watermarks> {
        self.reader.as_ref().ok().map(Watermarks::of)
    }
}

impl Watermarks {
    pub(super) fn of(reader: &Reader) -> Self {
        Self {
            log_start: reader.retained().start,
            last_stable: reader.last_stable_offset(),
            high: reader.high_watermark(),
        }
    }
}

impl TopicKey {
    pub(super) fn new(name: &str, id: Uuid) -> Self {
        Self { name: name.into(), id }
    }

    /// Like `==`, but skips the comparison of the names if both keys point to the same string.
    /// Otherwise a very long topic name would be compared once for each of its partitions.
    pub(super) fn is(&self, other: &Self) -> bool {
        self.id == other.id && (Arc::ptr_eq(&self.name, &other.name) || self.name == other.name)
    }

    pub(super) fn partition(&self, index: i32) -> PartitionKey {
        PartitionKey { topic: self.clone(), index }
    }
}

impl PartitionKey {
    /// Lists the partitions of a request, in its order.
    pub(super) fn all_of(topics: &[FetchTopic]) -> Vec<(Self, FetchPartition)> {
        let mut all = Vec::new();
        for FetchTopic { topic, topic_id, partitions } in topics {
            let topic = TopicKey::new(topic, *topic_id);
            for requested in partitions {
                all.push((topic.partition(requested.partition), requested.clone()));
            }
        }
        all
    }
}
