//! Feature levels, which make rolling upgrades safe (like Kafka's feature versions, KIP-584).
//!
//! A cluster has one level, and each build supports a range of levels. A feature that older brokers
//! would not understand stays off until the level is raised, so brokers can be upgraded one at a
//! time. The level is never lowered.

use std::fmt;

/// A feature level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// The level of clusters that were created before feature levels existed.
    pub const FIRST: Self = Self(1);

    /// Topics may be compacted.
    pub const COMPACTION: Self = Self(2);

    /// The cluster can assign ids to joining brokers.
    pub const IDS: Self = Self(3);

    /// Topics may acknowledge records once they are replicated, before they are synced.
    pub const REPLICATED: Self = Self(4);

    /// New replicas are placed only on reachable brokers.
    pub const PLACEMENT: Self = Self(5);

    /// Batches may be compressed with gzip or snappy.
    pub const CODECS: Self = Self(6);

    /// Kafka clients may use consumer groups, and topics may set all of Kafka's topic configs.
    pub const KAFKA: Self = Self(7);

    /// Removing a broker revokes its TLS certificates.
    pub const TLS: Self = Self(8);

    /// The metadata holds users, API tokens, ACLs and quotas, and brokers write the audit topic.
    pub const SECURITY: Self = Self(9);

    /// Brokers may acknowledge small writes once they are in the journal.
    pub const JOURNAL: Self = Self(10);

    /// Producers may use transactions.
    pub const TRANSACTIONS: Self = Self(11);

    /// Topics may have queues, and the metadata holds queues and exchanges.
    pub const QUEUES: Self = Self(12);

    /// Topics may be indexed by key and have versions.
    pub const KEYS: Self = Self(13);

    /// The metadata holds schemas, and topics may validate their records.
    pub const SCHEMAS: Self = Self(14);

    /// Topics may protect their queues and name their key hash, and queues store their drop
    /// counters.
    pub const PROTECTION: Self = Self(15);

    /// Queues may have priorities and a byte limit. Running consumer groups may change their
    /// protocol, and the offsets of abandoned groups may expire.
    pub const PRIORITIES: Self = Self(16);
    /// Consumers may read from followers, and topics may name the racks of their leaders.
    pub const ZONES: Self = Self(17);
    /// Topics may be read-only, or mirror those of another cluster.
    pub const MIRRORING: Self = Self(18);
    /// Topics may keep their records in an object store, and be restored from it.
    pub const TIERING: Self = Self(19);
    /// Topics may be protected from deletion.
    pub const DELETION_PROTECTION: Self = Self(20);
    /// A partition may have more than 10,000 recent producers.
    pub const PRODUCERS: Self = Self(21);
    /// Compaction may merge segments, whose records then belong to the Raft snapshot.
    pub const MERGING: Self = Self(22);
    /// Bindings and alternate exchanges record their user.
    pub const ROUTES: Self = Self(23);
    /// The cluster claims its object store, and records how far its backup reaches.
    pub const BACKUPS: Self = Self(24);
    /// Mirrors record what they have copied and left out, and a failover skips schema ids.
    pub const FAILOVERS: Self = Self(25);
    /// Commands and snapshots may have tagged fields, and the metadata snapshot has their layout.
    pub const TAGGED_FIELDS: Self = Self(26);
    /// The metadata holds the cluster's settings, and why each partition moves.
    pub const BALANCER: Self = Self(26);
    /// Leaders apply `compression.type`, and the metadata keeps a config as Kafka's tools set it.
    pub const KAFKA_CONFIGS: Self = Self(26);
    /// The metadata keeps the reports of restores and promotions. Accepted damage becomes a gap, and
    /// a mirror continues the copies that match its source.
    pub const REPORTS: Self = Self(26);
    /// The journal reuses its files, which have format 2.
    pub const JOURNAL_REUSE: Self = Self(26);
    /// Queues keep their unfinished records, key placement is enforced, and damage in the object
    /// store is replicated.
    pub const SAFE_DEFAULTS: Self = Self(27);

    /// The lowest level at which brokers serve. A cluster with older data is raised to it first.
    pub const SERVES_FROM: Self = Self(26);

    /// The feature that this level enables, or `None` if this build does not know the level.
    #[must_use]
    pub fn feature(self) -> Option<&'static Feature> {
        FEATURES.iter().find(|feature| feature.level == self)
    }
}

impl Default for FeatureLevel {
    fn default() -> Self {
        Self::FIRST
    }
}

/// The feature that a level enables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Feature {
    /// The lowest level at which the feature is available.
    pub level: FeatureLevel,
    /// The feature's one-word name.
    pub name: &'static str,
    /// A one-line description of what the feature allows.
    pub allows: &'static str,
}

/// All levels that this build knows, without gaps. To add a feature, append it here and make its
/// code check the cluster's level in the metadata.
pub const FEATURES: [Feature; 27] = [
    Feature {
        level: FeatureLevel::FIRST,
        name: "base",
        allows: "all features that predate feature levels",
    },
    Feature {
        level: FeatureLevel::COMPACTION,
        name: "compaction",
        allows: "topics whose cleanup.policy is compact: they keep the newest record of each key",
    },
    Feature {
        level: FeatureLevel::IDS,
        name: "ids",
        allows: "brokers that join without a broker_id: the cluster assigns one",
    },
    Feature {
        level: FeatureLevel::REPLICATED,
        name: "replicated",
        allows: "topics whose durability is replicated: acks that do not wait for fsync",
    },
    Feature {
        level: FeatureLevel::PLACEMENT,
        name: "placement",
        allows: "placement of new partitions that avoids unreachable brokers",
    },
    Feature {
        level: FeatureLevel::CODECS,
        name: "codecs",
        allows: "batches compressed with gzip or snappy",
    },
    Feature {
        level: FeatureLevel::KAFKA,
        name: "kafka",
        allows: "consumer groups of Kafka clients, all Kafka topic configs, and explicit replica assignments",
    },
    Feature {
        level: FeatureLevel::TLS,
        name: "tls",
        allows: "revoking a broker's TLS certificates when the broker is removed",
    },
    Feature {
        level: FeatureLevel::SECURITY,
        name: "security",
        allows: "users, API tokens, ACLs, quotas and the audit topic",
    },
    Feature {
        level: FeatureLevel::JOURNAL,
        name: "journal",
        allows: "one fsync for the small writes of many partitions",
    },
    Feature {
        level: FeatureLevel::TRANSACTIONS,
        name: "transactions",
        allows: "atomic writes to several partitions and consumer groups",
    },
    Feature {
        level: FeatureLevel::QUEUES,
        name: "queues",
        allows: "queues, for gRPC, AMQP and SQS clients and for Kafka share groups",
    },
    Feature {
        level: FeatureLevel::KEYS,
        name: "keys",
        allows: "conditional appends, and reading by key",
    },
    Feature {
        level: FeatureLevel::SCHEMAS,
        name: "schemas",
        allows: "the schema registry, and topics that validate their records",
    },
    Feature {
        level: FeatureLevel::PROTECTION,
        name: "protection",
        allows: "the topic configs queue.protection and key.hash, and durable drop counters for queues",
    },
    Feature {
        level: FeatureLevel::PRIORITIES,
        name: "priorities",
        allows: "queues with priorities or a byte limit, changing the protocol of a running group, and offset expiry",
    },
    Feature {
        level: FeatureLevel::ZONES,
        name: "zones",
        allows: "reading from a follower in the consumer's rack, and the topic config leader.racks",
    },
    Feature {
        level: FeatureLevel::MIRRORING,
        name: "mirroring",
        allows: "mirrors of other clusters, and read-only topics",
    },
    Feature {
        level: FeatureLevel::TIERING,
        name: "tiering",
        allows: "tiered storage, and restoring from it",
    },
    Feature {
        level: FeatureLevel::DELETION_PROTECTION,
        name: "deletion-protection",
        allows: "topics that cannot be deleted",
    },
    Feature {
        level: FeatureLevel::PRODUCERS,
        name: "producers",
        allows: "more than 10,000 recent producers in a partition",
    },
    Feature {
        level: FeatureLevel::MERGING,
        name: "merging",
        allows: "merged segments, with which a compacted topic stays as small as its keys",
    },
    Feature {
        level: FeatureLevel::ROUTES,
        name: "routes",
        allows: "bindings that end with the rights of their user",
    },
    Feature {
        level: FeatureLevel::BACKUPS,
        name: "backups",
        allows: "guards against a wrong object store and older disks, and restores that detect missing uploads",
    },
    Feature {
        level: FeatureLevel::FAILOVERS,
        name: "failovers",
        allows: "mirrors that remember what they copied and left out, and failovers that skip schema ids and rewind groups",
    },
    Feature {
        level: FeatureLevel::BALANCER,
        name: "balancer",
        allows: "cluster settings, a controller that balances and heals the cluster, the topic configs partition.max.bytes and compression.type, stored reports of restores and promotions, gaps for accepted damage, and mirrors that exclude topics and continue existing copies",
    },
    Feature {
        level: FeatureLevel::SAFE_DEFAULTS,
        name: "safe-defaults",
        allows: "queues that keep their unfinished records on any topic, enforced key placement, and a replicated record of damaged objects",
    },
];

/// The inclusive range of levels that a build supports. Displayed as `1 to 5`, or `1` alone.
///
/// Invariant: `min <= max`. A range decoded from a peer may violate this, and is then empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeatureLevels {
    /// The lowest supported level.
    pub min: FeatureLevel,
    /// The highest supported level.
    pub max: FeatureLevel,
}

impl FeatureLevels {
    /// The levels that this build supports.
    pub const SUPPORTED: Self =
        Self { min: FEATURES[0].level, max: FEATURES[FEATURES.len() - 1].level };

    /// The levels assumed for a broker that reports none, because it predates feature levels.
    pub const UNREPORTED: Self = Self { min: FeatureLevel::FIRST, max: FeatureLevel::FIRST };

    /// Whether a broker that supports these levels can join a cluster at `level`.
    #[must_use]
    pub fn contains(self, level: FeatureLevel) -> bool {
        (self.min..=self.max).contains(&level)
    }

    /// Whether these are the levels of release 0.2.0 or an earlier one. Such a broker also serves
    /// below [`FeatureLevel::SERVES_FROM`], where later ones wait for the level to be raised.
    #[must_use]
    pub fn is_older_release(self) -> bool {
        self.max <= FeatureLevel::SERVES_FROM
    }
}

impl fmt::Display for FeatureLevels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.min == self.max {
            true => write!(f, "{}", self.max),
            false => write!(f, "{} to {}", self.min, self.max),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_every_supported_level_once_and_in_order() {
        let levels: Vec<u32> = FEATURES.iter().map(|feature| feature.level.0).collect();
        let FeatureLevels { min, max } = FeatureLevels::SUPPORTED;
        assert_eq!(levels, (min.0..=max.0).collect::<Vec<_>>());
        assert_eq!(
            FeatureLevel::COMPACTION.feature().map(|feature| feature.name),
            Some("compaction")
        );
        assert_eq!(FeatureLevel(max.0 + 1).feature(), None);
    }

    #[test]
    fn a_range_holds_both_of_its_ends_and_reads_as_one() {
        let levels = FeatureLevels { min: FeatureLevel(2), max: FeatureLevel(4) };
        let held: Vec<u32> = (0..7).filter(|n| levels.contains(FeatureLevel(*n))).collect();
        assert_eq!(held, [2, 3, 4]);
        assert_eq!(levels.to_string(), "2 to 4");
        assert_eq!(FeatureLevels::UNREPORTED.to_string(), "1");
    }
}
