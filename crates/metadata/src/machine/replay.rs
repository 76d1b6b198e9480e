//! The ways in which the metadata behaved differently below [`FeatureLevel::SERVES_FROM`].
//!
//! No broker serves at such a level. But a restart replays each command at the level that the cluster
//! had then, and a restore reads a backup of any level. These predicates decide ids, placements and
//! configs in that replay, so **their results must never change**. The same holds for the level that
//! each command and config needs ([`Machine::permits`]), and for the migrations in `features`.

use tidelog_types::FeatureLevel;

use crate::Machine;

impl Machine {
    /// New replicas avoid the brokers that have not registered yet.
    pub(crate) fn skips_joining_brokers(&self) -> bool {
        self.feature_level >= FeatureLevel::IDS
    }

    /// New replicas avoid the unreachable brokers.
    pub(crate) fn avoids_unreachable_brokers(&self) -> bool {
        self.feature_level >= FeatureLevel::PLACEMENT
    }

    /// Removing a broker records the time, which revokes its certificates.
    pub(crate) fn records_removal_times(&self) -> bool {
        self.feature_level >= FeatureLevel::TLS
    }

    /// A topic that is created for a queue gets `queue.protection`, and a restored queue owns its
    /// topic.
    pub(crate) fn protects_queue_topics(&self) -> bool {
        self.feature_level >= FeatureLevel::PROTECTION
    }

    /// Stored values of `remote.storage.enable` have an effect.
    pub(crate) fn applies_tier_configs(&self) -> bool {
        self.feature_level >= FeatureLevel::TIERING
    }

    /// Brokers vouch for the routing keys of the records that they write.
    pub(crate) fn vouches_for_routes(&self) -> bool {
        self.feature_level >= FeatureLevel::ROUTES
    }

    /// A deleted topic remembers whether it was read-only.
    pub(crate) fn records_modes_of_deleted_topics(&self) -> bool {
        self.feature_level >= FeatureLevel::BACKUPS
    }

    /// Mirrors have ledgers, hand them over, skip schema ids, and end their placeholder queues.
    pub(crate) fn keeps_mirror_ledgers(&self) -> bool {
        self.feature_level >= FeatureLevel::FAILOVERS
    }

    /// Clusters that mirror each other take different schema ids.
    pub(crate) fn avoids_ids_of_peers(&self) -> bool {
        self.feature_level >= FeatureLevel::REPORTS
    }

    /// The metadata records why each partition has moved.
    pub(crate) fn records_moves(&self) -> bool {
        self.feature_level >= FeatureLevel::BALANCER
    }

    /// Stored values of `compression.type` have an effect.
    pub(crate) fn applies_compression_type(&self) -> bool {
        self.feature_level >= FeatureLevel::KAFKA_CONFIGS
    }
}
