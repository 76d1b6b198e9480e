//! What the cluster's metadata knows about a queue.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use tidelog_types::queue::is_placeholder_name;
use tidelog_types::{BrokerId, GroupName, Timestamp, TopicId};

use super::QueueSettings;

/// The longest name of a queue or an exchange, in bytes, as in AMQP.
pub const NAME_BYTES_MAX: usize = 255;

/// The namespace of a Kafka share group's queues is this prefix, followed by the group's id.
pub const SHARE_NAMESPACE_PREFIX: &str = "share:";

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
