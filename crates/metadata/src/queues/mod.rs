//! The definitions of queues, and the exchanges that route records to them.
//!
//! `change` has the commands, `amendment` merges concurrent changes of settings, `exchange` and
//! `routing` route, `routes` records who made each route, `limits` checks a change, and `encoding` has
//! the formats. The rules that involve topics are in `machine`.

mod amendment;
pub(crate) mod change;
mod encoding;
mod exchange;
mod legacy;
pub(crate) mod limits;
mod routes;
mod routing;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use tidelog_state::Rejection;
use tidelog_state::queue::{QualifiedName, Queue, QueueId, SHARE_NAMESPACE_PREFIX};
use tidelog_types::{ErrorCode, GroupName, Timestamp, TopicId};

pub use self::amendment::Amendment;
pub use self::change::{NewQueueTopic, QueueChange};
pub use self::exchange::{
    Binding, Destination, Exchange, ExchangeKind, HeaderMatch, Hop, RoutedHeader,
};
pub use self::limits::{AWAITED_QUEUES_MAX, EXCHANGE_BYTES_MAX};
pub use self::routes::{RouteId, RouteRef};
pub(crate) use crate::config_spec::QUEUE_PROTECTION;
use crate::differences::differing;
pub use crate::queues::limits::QUEUE_TOPIC_RETENTION;

/// The most queues in a cluster.
pub const QUEUES_MAX: usize = 100_000;

/// The most exchanges in a cluster. It also limits the share groups that have configs.
pub const EXCHANGES_MAX: usize = 10_000;

/// The most bindings in a cluster.
pub const BINDINGS_MAX: usize = 100_000;

/// All queues, exchanges and share group configs.
///
/// Invariants:
/// - `names` and `topics` index exactly the queues.
/// - The topic of each queue is live, and the destination of each binding exists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueTables {
    pub(crate) queues: OrdMap<QueueId, Arc<Queue>>,
    names: OrdMap<QualifiedName, QueueId>,
    topics: OrdSet<(TopicId, QueueId)>,
    exchanges: BTreeMap<QualifiedName, Arc<Exchange>>,
    share_groups: BTreeMap<GroupName, BTreeMap<String, String>>,
    /// The protected topics that have outlived a queue, which may have finished their records.
    pub(crate) used_topics: BTreeSet<TopicId>,
    /// See [`Machine::predates_vouching`](crate::Machine::predates_vouching).
    pub(crate) vouching_since: Option<Timestamp>,
}

inventory!(QueueTables {
    Queues: names, topics, share_groups, used_topics;
    Exchanges: vouching_since;
} nested: queues, exchanges);

impl QueueTables {
    /// Whether nothing is defined.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty() && self.exchanges.is_empty() && self.share_groups.is_empty()
    }

    /// Looks up a queue by id.
    #[must_use]
    pub fn get(&self, id: QueueId) -> Option<&Arc<Queue>> {
        self.queues.get(&id)
    }

    /// Looks up a queue by name.
    #[must_use]
    pub fn named(&self, name: &QualifiedName) -> Option<&Arc<Queue>> {
        self.names.get(name).map(|id| &self.queues[id])
    }

    /// The queues from `first` on, sorted by namespace and name.
    pub fn from_name(&self, first: &QualifiedName) -> impl Iterator<Item = &Arc<Queue>> + use<'_> {
        self.names.range(first.clone()..).map(|(_, id)| &self.queues[id])
    }

    /// All queues, oldest first.
    pub fn all(&self) -> impl ExactSizeIterator<Item = &Arc<Queue>> {
        self.queues.values()
    }

    /// The queues on a topic, oldest first.
    pub fn on_topic(&self, topic: TopicId) -> impl Iterator<Item = &Arc<Queue>> {
        let all = (topic, QueueId(0))..=(topic, QueueId(u64::MAX));
        self.topics.range(all).map(|(_, id)| &self.queues[id])
    }

    /// The stored exchanges of a namespace. Built-in ones are stored only while they have bindings.
    pub fn exchanges_in<'a>(
        &'a self,
        namespace: &'a str,
    ) -> impl Iterator<Item = (&'a QualifiedName, &'a Arc<Exchange>)> {
        let from = self.exchanges.range(QualifiedName::new(namespace, "")..);
        from.take_while(move |(name, _)| *name.namespace == *namespace)
    }

    /// The stored exchanges from `first` on, sorted by namespace and name.
    pub fn exchanges_from(
        &self,
        first: QualifiedName,
    ) -> impl Iterator<Item = (&QualifiedName, &Arc<Exchange>)> {
        self.exchanges.range(first..)
    }

    /// Whether a Kafka share group with this id has a queue.
    #[must_use]
    pub fn has_share_group(&self, id: &str) -> bool {
        let first = QualifiedName::new(&format!("{SHARE_NAMESPACE_PREFIX}{id}"), "");
        self.from_name(&first).next().is_some_and(|queue| queue.name.namespace == first.namespace)
    }

    /// The configs that are set for a Kafka share group.
    #[must_use]
    pub fn share_group_configs(&self, group: &str) -> Option<&BTreeMap<String, String>> {
        self.share_groups.get(group)
    }

    /// The Kafka share groups that have configs, sorted by name.
    pub fn configured_share_groups(&self) -> impl Iterator<Item = &GroupName> {
        self.share_groups.keys()
    }

    pub(crate) fn topics_changed_since<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = TopicId> + 'a {
        differing(&before.queues, &self.queues).map(|queue| queue.topic)
    }

    pub(crate) fn insert(&mut self, queue: Queue) {
        self.names.insert(queue.name.clone(), queue.id);
        self.topics.insert((queue.topic, queue.id));
        self.queues.insert(queue.id, Arc::new(queue));
    }

    pub(crate) fn remove(&mut self, id: QueueId) {
        let Some(queue) = self.queues.remove(&id) else { return };
        self.names.remove(&queue.name);
        self.topics.remove(&(queue.topic, id));
        self.remove_bindings_to(&queue.name.namespace, &Destination::Queue(id));
    }
}

pub(super) fn not_found(message: &str) -> Rejection {
    Rejection::new(ErrorCode::ResourceNotFound, message)
}
