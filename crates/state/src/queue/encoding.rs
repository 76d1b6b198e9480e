//! The format of a queue's definition, in metadata commands and snapshots.

use super::legacy::OverflowByte;
use super::{
    DeadLetterTarget, Delegator, Overflow, Owner, QualifiedName, Queue, QueueId, QueueSettings,
    Start,
};
use crate::codec::{Keyed, TAGGED};

stored! {
    struct Queue {
        id, name, topic, group, owns_topic, start, initial_partitions, owner, created, settings,
        is_guest since TAGGED, delegator since TAGGED, awaited_queues since TAGGED;
        1 => has_safe_defaults needs SAFE_DEFAULTS, 2 => shares_topic needs SAFE_DEFAULTS,
        3 => source_defaults needs SAFE_DEFAULTS,
    };
    struct QueueId(_);
    struct QualifiedName { namespace, name };
    enum Start { 0 => Earliest, 1 => Latest, 2 => Time(time) };
    struct Owner { broker, connection };
    struct Delegator { user, groups, host };
    struct QueueSettings {
        lease_ms, delivery_limit, backoff_min_ms, backoff_max_ms, ordered, ttl_ms,
        discards_expired, dead_letter, dedup_window_ms, length_max,
        overflow & priority_max & length_bytes_max was OverflowByte, single_active_consumer,
        auto_delete, expires_ms, read_committed, attributes,
    };
    enum DeadLetterTarget { 0 => Discard, 1 => Queue(name), 2 => Exchange(name, routing_key) };
    enum Overflow { 0 => DropHead, 1 => Reject };
}

impl Keyed for Queue {
    type Key = QueueId;

    fn key(&self) -> QueueId {
        self.id
    }
}
