//! Notifications of metadata changes, which brokers use to update their replicas.

use tidelog_types::{BrokerId, RaftGroupId, TopicId};

/// Identifies something that a command changed. Read the new state from the
/// [`Machine`](crate::Machine).
///
/// Changes are only hints. A broker misses some of them when it restarts or installs a snapshot,
/// and must then check all of the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// The cluster was bootstrapped.
    Formed,
    /// A broker was added or removed, rejoined with an empty disk, changed its registration, or
    /// started or stopped draining.
    Broker(BrokerId),
    /// The cluster's feature level was raised.
    FeatureLevel,
    /// A cluster-wide topic default changed, which can affect every topic.
    ClusterConfig,
    /// A topic and its partitions were created.
    TopicCreated(TopicId),
    /// A config of the topic changed.
    TopicConfig(TopicId),
    /// The topic was deleted. Its replicas must delete their data and report that they have.
    TopicDeleting(TopicId),
    /// All replicas of a deleted topic are gone, and the topic has been removed from the metadata.
    TopicGone(TopicId),
    /// A partition was added, or its state, assigned replicas, reported leader or reported voters
    /// changed.
    Partition(RaftGroupId),
}
