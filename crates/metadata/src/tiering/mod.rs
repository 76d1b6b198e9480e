//! What the metadata knows about the object store: whose objects a topic uses, which deleted topics
//! can be restored, and which restores are running.
//!
//! `policy` names the topic configs, `change` has the commands, and `encoding` has the formats.
//! `claims` identifies the store, and `plan` says what a restore must bring back.

pub(crate) mod change;
mod claims;
mod encoding;
mod legacy;
mod plan;
pub(crate) mod policy;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidelog_state::ClusterId;
use tidelog_state::archive::Origin;
use tidelog_types::{Timestamp, TopicId, TopicName};

pub use self::change::TieringChange;
pub use self::claims::{Claims, Custody};
pub use self::plan::RestorePlan;
pub use self::policy::{TierMode, TierPolicy};
use crate::ConfigOverrides;

/// The tables.
///
/// Invariant: an origin belongs to at most one topic, which is either live or deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TieringTables {
    /// The live topics that may have objects whatever their configs say, each with the topics that it
    /// was restored from, newest first.
    pub(crate) ancestors: BTreeMap<TopicId, Vec<Origin>>,
    pub(crate) deleted: BTreeMap<TopicId, Arc<DeletedTopic>>,
    pub(crate) restoring: BTreeSet<TopicId>,
    /// The clusters whose objects this cluster may delete.
    pub(crate) taken_over: BTreeSet<ClusterId>,
    /// The cluster that this one was restored from, followed by those that it had taken over.
    pub(crate) predecessors: Vec<ClusterId>,
    pub(crate) is_restoring_cluster: bool,
    pub(crate) queue_id_base: u64,
    /// The token and the parts of a backup that is too large for one command.
    pub(crate) staged: (u64, Vec<Arc<[u8]>>),
    pub(crate) claims: Claims,
    /// The ends of all running restores, and the rest of the cluster's restore.
    pub(crate) plan: Arc<RestorePlan>,
}

inventory!(TieringTables {
    Records: ancestors, taken_over, predecessors;
    Queues: queue_id_base;
    Brokers: restoring, is_restoring_cluster, staged, claims, plan;
} nested: deleted);

/// A deleted topic whose objects may still exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedTopic {
    /// Its name.
    pub name: TopicName,
    /// When it was deleted.
    pub time: Timestamp,
    /// The number of its partitions.
    pub partitions: u32,
    /// Where its objects are. The first origin has its manifests.
    pub origins: Vec<Origin>,
    /// Whether its objects are being deleted, so that it cannot be restored.
    pub is_expired: bool,
    pub(crate) is_read_only: bool,
    pub(crate) replication_factor: u32,
    pub(crate) configs: ConfigOverrides,
}

inventory!(DeletedTopic {
    DeletedTopics: name, time, is_expired;
    Partitions: partitions, replication_factor;
    Records: origins;
    WriteModes: is_read_only;
    TopicConfigs: configs;
});

impl TieringTables {
    /// The claims on the object store.
    #[must_use]
    pub const fn claims(&self) -> &Claims {
        &self.claims
    }

    /// What the restores must bring back. It is empty below the feature level `backups`.
    #[must_use]
    pub fn plan(&self) -> &RestorePlan {
        &self.plan
    }

    /// The topics that `topic` was restored from, newest first.
    #[must_use]
    pub fn ancestors(&self, topic: TopicId) -> &[Origin] {
        self.ancestors.get(&topic).map_or(&[], Vec::as_slice)
    }

    /// The deleted topics whose objects may still exist.
    #[must_use]
    pub const fn deleted(&self) -> &BTreeMap<TopicId, Arc<DeletedTopic>> {
        &self.deleted
    }

    /// The topics that serve no client until their restore has finished.
    #[must_use]
    pub const fn restoring(&self) -> &BTreeSet<TopicId> {
        &self.restoring
    }

    /// Whether the whole cluster is being restored. Its coordinators serve no client meanwhile.
    #[must_use]
    pub const fn is_restoring_cluster(&self) -> bool {
        self.is_restoring_cluster
    }

    /// The cluster that this one was restored from.
    #[must_use]
    pub fn restored_from(&self) -> Option<ClusterId> {
        self.predecessors.first().copied()
    }

    /// The other clusters whose objects this cluster may delete.
    #[must_use]
    pub const fn taken_over(&self) -> &BTreeSet<ClusterId> {
        &self.taken_over
    }

    /// A new queue's id is the index of its command plus this number, which keeps it apart from the
    /// restored ids.
    #[must_use]
    pub const fn queue_id_base(&self) -> u64 {
        self.queue_id_base
    }
}
