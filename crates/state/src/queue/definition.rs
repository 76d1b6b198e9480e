//! What the cluster's metadata knows about a queue.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use tidelog_types::queue::{DELAY_MAX, LEASE_MAX, is_placeholder_name};
use tidelog_types::{BrokerId, GroupName, Timestamp, TopicId};

use super::DeathReason;

/// The longest name of a queue or an exchange, in bytes, as in AMQP.
pub const NAME_BYTES_MAX: usize = 255;

/// The namespace of a Kafka share group's queues is this prefix, followed by the group's id.
pub const SHARE_NAMESPACE_PREFIX: &str = "share:";

/// The longest deduplication window. A replica that rebuilds its index reads that much of the log.
const DEDUP_WINDOW_MS_MAX: u64 = 7 * 24 * 60 * 60 * 1_000;

/// The most bytes of all [`QueueSettings::attributes`] together.
const ATTRIBUTES_BYTES_MAX: usize = 32 << 10;

/// Identifies a queue. It is the index of the metadata entry that created the queue, so it is never
/// reused, and a broker can tell a deleted queue from one that it has not heard of yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueueId(pub u64);

impl QueueId {
    /// Wraps a number.
    #[must_use]
    pub const fn new(id: u64) -> Self {
        Self(id)
    }
}

/// The name of a queue or an exchange. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QualifiedName {
    /// Empty, except for AMQP's other virtual hosts and for Kafka's share groups.
    pub namespace: Arc<str>,
    /// The name within the namespace.
    pub name: Arc<str>,
}

impl QualifiedName {
    /// Creates a name.
    #[must_use]
    pub fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.into(), name: name.into() }
    }

    /// Returns `name` in the same namespace.
    #[must_use]
    pub fn sibling(&self, name: &str) -> Self {
        Self { namespace: Arc::clone(&self.namespace), name: name.into() }
    }
}

impl QualifiedName {
    /// Checks the length of the name. `what` says whose name it is.
    ///
    /// # Errors
    /// If it is empty or too long.
    pub fn check(&self, what: &str) -> Result<(), String> {
        check_name(what, &self.name)
    }

    /// Checks the namespace.
    ///
    /// # Errors
    /// Unless an AMQP client can reach it.
    pub fn check_namespace(&self) -> Result<(), String> {
        let is_host = |host: &str| host != "/" && host.len() <= NAME_BYTES_MAX;
        if self.namespace.is_empty() || self.namespace.strip_prefix("vhost:").is_some_and(is_host) {
            return Ok(());
        }
        Err("the namespace must be empty, or vhost:NAME for a virtual host other than /".to_owned())
    }
}

/// Checks the length of a name without a namespace. `what` says whose name it is.
///
/// # Errors
/// If it is empty or too long.
pub fn check_name(what: &str, name: &str) -> Result<(), String> {
    match name.len() {
        1..=NAME_BYTES_MAX => Ok(()),
        bytes => {
            Err(format!("the {what} name has {bytes} bytes, but must have 1 to {NAME_BYTES_MAX}"))
        }
    }
}

impl fmt::Display for QualifiedName {
    /// Quotes the name, because it comes from a client and may contain anything.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = |text: &str| format!("{:?}", format!("{text:.NAME_BYTES_MAX$}"));
        match &*self.namespace {
            "" => f.write_str(&quoted(&self.name)),
            namespace => write!(f, "{} in {}", quoted(&self.name), quoted(namespace)),
        }
    }
}

/// A queue. Only its settings and its permissions can change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Queue {
    /// The id, which the metadata assigns.
    pub id: QueueId,
    /// The name.
    pub name: QualifiedName,
    /// The topic that holds the records.
    pub topic: TopicId,
    /// The group that ACLs must name to let a client work on the queue.
    pub group: GroupName,
    /// Whether the topic was created for the queue. It is deleted with the queue, unless it is shared.
    pub owns_topic: bool,
    /// Whether something else has read the queue's own topic, which therefore outlives the queue.
    pub shares_topic: bool,
    /// Whether retention ignores this queue, because its creator could only read the topic. A reader
    /// must not be able to fill the disk.
    pub is_guest: bool,
    /// Whether the queue was created at the feature level `safe-defaults` or later. It then needs no
    /// `queue.protection`, and its own topic gets the default retention once that is shared. The
    /// metadata sets this, except for share groups and placeholders.
    pub has_safe_defaults: bool,
    /// For an imported or mirrored queue, the retention configs that its topic only inherited at the
    /// source. The move makes them the topic's own, although no user has set them for the topic.
    pub source_defaults: BTreeMap<String, u64>,
    /// The user on whose behalf dead letters are written, if one is known.
    pub delegator: Option<Delegator>,
    /// For an imported queue, the queues that its dead-letter exchange led to. They may be imported later.
    pub awaited_queues: Vec<String>,
    /// Where the queue starts in the partitions that its topic had when the queue was created.
    /// Partitions that are added later start at their first record.
    pub start: Start,
    /// The number of those partitions.
    pub initial_partitions: u32,
    /// The connection that alone may use the queue, if there is one.
    pub owner: Option<Owner>,
    /// When the queue was created.
    pub created: Timestamp,
    /// The settings.
    pub settings: QueueSettings,
}

inventory!(Queue {
    Queues: id, name, topic, group, owns_topic, is_guest, delegator, awaited_queues, start,
        initial_partitions, source_defaults;
    QueueLeases: owner;
    Brokers: created, shares_topic, has_safe_defaults;
} nested: settings);

impl Queue {
    /// Whether the queue has fields that need the feature level `protection`.
    pub const fn has_permissions(&self) -> bool {
        self.is_guest || self.delegator.is_some()
    }

    /// A queue that the metadata has not accepted yet.
    #[must_use]
    pub fn new(name: QualifiedName, topic: TopicId, group: GroupName) -> Self {
        Self {
            id: QueueId(0),
            name,
            topic,
            group,
            owns_topic: false,
            shares_topic: false,
            is_guest: false,
            has_safe_defaults: false,
            source_defaults: BTreeMap::new(),
            delegator: None,
            awaited_queues: Vec::new(),
            start: Start::Earliest,
            initial_partitions: 0,
            owner: None,
            created: Timestamp(0),
            settings: QueueSettings::default(),
        }
    }

    /// Whether `topic copy` has made the queue, to mark where the copied records end. It delivers nothing.
    #[must_use]
    pub fn is_placeholder(&self) -> bool {
        is_placeholder_name(&self.name.name)
    }

    /// Whether the queue belongs to a Kafka share group.
    #[must_use]
    pub fn is_of_share_group(&self) -> bool {
        self.name.namespace.starts_with(SHARE_NAMESPACE_PREFIX)
    }
}

/// The user who made a route, as ACLs saw that user at the time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delegator {
    /// The name that follows `User:` in the principal.
    pub user: String,
    /// The principals of the user's groups.
    pub groups: Vec<String>,
    /// The user's address.
    pub host: Option<IpAddr>,
}

/// The first record of an existing topic that a new queue delivers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Start {
    /// The oldest record.
    #[default]
    Earliest,
    /// The next record that is written.
    Latest,
    /// The first record with this timestamp or a later one.
    Time(Timestamp),
}

/// The client connection of an exclusive queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The broker that has the connection.
    pub broker: BrokerId,
    /// A random id of the connection.
    pub connection: u64,
}

impl Owner {
    /// Creates an owner.
    #[must_use]
    pub const fn new(broker: BrokerId, connection: u64) -> Self {
        Self { broker, connection }
    }
}

/// Where a queue sends the records that it gives up on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum DeadLetterTarget {
    /// Nowhere. The records stay in the topic until retention deletes them.
    #[default]
    Discard,
    /// A queue in the same namespace.
    Queue(String),
    /// An exchange in the same namespace, and a routing key that replaces the record's own.
    Exchange(String, Option<String>),
}

/// What a queue does when it is at its maximum length.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Overflow {
    /// Dead-letters the oldest ready record of the lowest priority.
    #[default]
    DropHead,
    /// Refuses new records.
    Reject,
}

/// The rules of a queue. By default, it has no limits and retries at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueSettings {
    /// The duration of a lease, unless the worker asks for another.
    pub lease_ms: u64,
    /// The number of failed deliveries after which a record is dead-lettered.
    pub delivery_limit: Option<u64>,
    /// The delay after the first failure. It doubles with each further one.
    pub backoff_min_ms: u64,
    /// The longest delay after a failure.
    pub backoff_max_ms: u64,
    /// Whether the records of each key are delivered in order. It cannot change.
    pub ordered: bool,
    /// The highest priority, which also stands for all higher ones. 0 turns priorities off. It
    /// cannot change.
    pub priority_max: u8,
    /// How long a record may wait for a worker, counted from when it is due.
    pub ttl_ms: Option<u64>,
    /// Whether expired records are discarded, even if the queue has a dead-letter target.
    pub discards_expired: bool,
    /// Where dead letters go.
    pub dead_letter: DeadLetterTarget,
    /// How long the queue recognizes the id of a record that is sent again.
    pub dedup_window_ms: Option<u64>,
    /// The most ready records in each partition.
    pub length_max: Option<u64>,
    /// The most bytes of values that the ready records of each partition may have. A limit cannot be
    /// added or removed.
    pub length_bytes_max: Option<u64>,
    /// What happens at either limit.
    pub overflow: Overflow,
    /// Whether only the longest-connected consumer gets records.
    pub single_active_consumer: bool,
    /// Whether the queue is deleted when its last consumer leaves.
    pub auto_delete: bool,
    /// How long the queue may be unused before it is deleted.
    pub expires_ms: Option<u64>,
    /// Whether the queue skips aborted transactions, and waits for open ones.
    pub read_committed: bool,
    /// Values that a protocol front end stores for its own use.
    pub attributes: BTreeMap<String, String>,
}

inventory!(QueueSettings {
    Queues: lease_ms, delivery_limit, backoff_min_ms, backoff_max_ms, ordered, priority_max, ttl_ms,
        discards_expired, dead_letter, dedup_window_ms, length_max, length_bytes_max, overflow,
        single_active_consumer, auto_delete, expires_ms, read_committed, attributes;
});

impl Default for QueueSettings {
    fn default() -> Self {
        Self {
            lease_ms: 30_000,
            delivery_limit: None,
            backoff_min_ms: 0,
            backoff_max_ms: 0,
            ordered: false,
            priority_max: 0,
            ttl_ms: None,
            discards_expired: false,
            dead_letter: DeadLetterTarget::Discard,
            dedup_window_ms: None,
            length_max: None,
            length_bytes_max: None,
            overflow: Overflow::DropHead,
            single_active_consumer: false,
            auto_delete: false,
            expires_ms: None,
            read_committed: true,
            attributes: BTreeMap::new(),
        }
    }
}

impl QueueSettings {
    /// Checks the ranges of the values. The proposer does this, so that a later version can accept
    /// more values.
    ///
    /// # Errors
    /// A message that names the first invalid setting.
    pub fn check(&self) -> Result<(), String> {
        let within = |what: &str, value: Option<u64>, min: u64, max: u64| match value {
            Some(value) if !(min..=max).contains(&value) => {
                Err(format!("{what} is {value}, but must be from {min} to {max}"))
            }
            _ => Ok(()),
        };
        if self.ordered && self.has_lanes() {
            return Err("an ordered queue cannot have priorities or a byte limit".to_owned());
        }
        let delay_max = DELAY_MAX.as_millis() as u64;
        within("the lease time in ms", Some(self.lease_ms), 0, LEASE_MAX.as_millis() as u64)?;
        within("the delivery limit", self.delivery_limit, 1, u32::MAX.into())?;
        within("the maximum backoff in ms", Some(self.backoff_max_ms), 0, delay_max)?;
        within("the minimum backoff in ms", Some(self.backoff_min_ms), 0, self.backoff_max_ms)?;
        within("the TTL in ms", self.ttl_ms, 0, i64::MAX as u64)?;
        within("the deduplication window in ms", self.dedup_window_ms, 1, DEDUP_WINDOW_MS_MAX)?;
        within("the expiry in ms", self.expires_ms, 1, i64::MAX as u64)?;
        let (target, key) = match &self.dead_letter {
            DeadLetterTarget::Discard => (None, None),
            DeadLetterTarget::Queue(name) => (Some(name), None),
            DeadLetterTarget::Exchange(name, key) => (Some(name), key.as_ref()),
        };
        let length = |text: Option<&String>| text.map(|text| text.len() as u64);
        within("the length of the dead-letter target", length(target), 0, NAME_BYTES_MAX as u64)?;
        within("the length of the dead-letter routing key", length(key), 0, NAME_BYTES_MAX as u64)?;
        let bytes = self.attributes_bytes() as u64;
        within("the size of the attributes", Some(bytes), 0, ATTRIBUTES_BYTES_MAX as u64)
    }

    /// Whether the settings that limit each other fit together. Two valid changes can violate this.
    pub fn is_consistent(&self) -> bool {
        self.backoff_min_ms <= self.backoff_max_ms
            && self.attributes_bytes() <= ATTRIBUTES_BYTES_MAX
    }

    fn attributes_bytes(&self) -> usize {
        self.attributes.iter().map(|(name, value)| name.len() + value.len()).sum()
    }

    /// Whether a record that dies for `reason` is dropped instead of dead-lettered.
    #[must_use]
    pub fn discards(&self, reason: DeathReason) -> bool {
        self.dead_letter == DeadLetterTarget::Discard
            || (reason == DeathReason::Expired && self.discards_expired)
    }

    /// Whether the queue keeps its backlog in [`Lane`](super::Lane)s. That needs the feature level
    /// `priorities`.
    #[must_use]
    pub const fn has_lanes(&self) -> bool {
        self.priority_max > 0 || self.length_bytes_max.is_some()
    }

    /// Whether lanes that were filled under these settings mean the same under `other`.
    #[must_use]
    pub const fn has_same_lanes(&self, other: &Self) -> bool {
        self.priority_max == other.priority_max
            && self.length_bytes_max.is_some() == other.length_bytes_max.is_some()
            && (!self.has_lanes() || self.read_committed == other.read_committed)
    }

    /// The delay before the retry that follows `failures` failed deliveries.
    pub(super) fn backoff_ms(&self, failures: u32) -> u64 {
        let factor = 1_u64 << failures.saturating_sub(1).min(31);
        self.backoff_min_ms.saturating_mul(factor).min(self.backoff_max_ms)
    }
}
