//! The cluster's metadata: brokers, topics, partition assignments, configs, producer ids, and the
//! [`SecurityTables`], [`QueueTables`], [`SchemaTables`] and [`MirrorTables`].
//!
//! One Raft group holds the metadata, like Kafka's KRaft quorum (KIP-500), and its leader is the
//! controller. Every broker replicates that log and applies it to a [`Machine`]. Each applied
//! [`Command`] produces a [`Reply`] for the proposer and a list of [`Change`]s. Brokers react to
//! the changes by creating or deleting replicas until they match the metadata.
//!
//! # What the controller doesn't decide
//!
//! Kafka's controller elects partition leaders and tracks the in-sync replicas. In Tidelog each
//! partition is a Raft group that elects its own leader and manages its own membership, so it stays
//! available while the controller is down. The metadata holds only the *target*: the brokers that
//! should have a replica. Partition leaders report their leadership and their voters, and the
//! metadata's copy of both can lag. Broker liveness is not replicated at all.
//!
//! # Brokers, incarnations and nodes
//!
//! Raft assumes that a voter never forgets its log or its vote, which is false for a broker that
//! has lost its disk. Such a broker gets a new *incarnation* ([`Command::RenewBroker`]). Raft
//! members are *nodes*, meaning a broker id plus an incarnation, so the broker returns as a new
//! node that has to be added to its Raft groups again.
//!
//! # The life of a partition
//!
//! 1. [`Command::CreateTopic`] chooses the replicas with [`place`], or a client lists them in
//!    [`Command::CreateAssigned`]. Each partition starts as [`PartitionState::Creating`], and its
//!    initial voters bootstrap the Raft group.
//! 2. The first leader's report makes it [`PartitionState::Active`]. From then on, a broker with no
//!    data for the partition must not bootstrap it again, because that could discard committed
//!    records.
//! 3. [`Command::MovePartitions`] assigns the partition to other brokers, and the partition's
//!    leader changes the Raft membership to match. An old replica is *leaving* while the Raft group
//!    may still need it, and *released* after that. Its broker deletes the data only once the
//!    replica is released. The planner in `plan` computes such moves.
//! 4. [`Command::DeleteTopic`] frees the name immediately. The topic stays [`TopicState::Deleting`]
//!    until every node has reported that its data is gone.
//!
//! # Feature levels
//!
//! The cluster has a finalized feature level, and each broker registers the range of levels that it
//! supports, as in KIP-584. Unlike Kafka, there is a single level for all features, and it can
//! never be lowered. New commands, configs and behaviour stay disabled until
//! [`Command::FinalizeUpgrade`] raises the level, which requires every broker to support it. Until
//! then, the brokers can be downgraded again.
//!
//! # Invariants
//!
//! The rules of `tidelog-state` apply: the machine is deterministic, and its formats keep opening. The
//! invariants of the state are listed on [`Machine`] and [`Partition`].

pub use address::Address;
pub use balancer::PartitionMove;
pub use config_rule::ConfigType;
pub use config_value::ConfigValue;

// The macros that declare stored types call each other, so all of them must be in scope.
#[macro_use]
extern crate tidelog_state;

mod address;
mod balancer;
mod broker;
mod change;
mod command;
mod command_encoding;
mod config;
mod config_key;
mod config_overrides;
mod config_rule;
mod config_spec;
mod config_spelling;
mod config_value;
mod differences;
mod event_config;
mod machine;
mod mirrors;
mod move_reports;
mod outcome;
mod placement;
pub mod plan;
mod queues;
mod schemas;
mod security;
mod software;
mod tiering;
mod topic;
mod topic_table;

pub use crate::machine::features::check_levels;
pub use crate::machine::snapshot::VERSION as SNAPSHOT_VERSION;
pub use balancer::{BalancerMode, ClusterSetting, MoveReason, PlannedMove};
pub use broker::{
    ADDRESS_BYTES_MAX, BROKER_ID_MAX, BROKERS_MAX, Broker, BrokerSpec, LISTENERS_MAX,
    RACK_BYTES_MAX,
};
pub use change::Change;
pub use command::{
    AssignmentTarget, Command, ConfigChange, ConfigScope, LeaderReport, MembersReport,
};
pub use config::{ConfigEntry, ConfigSource, ScopedConfig, TimestampPolicy, TopicConfig};
pub use config_key::{CONFIG_KEYS, ConfigKey, InvalidConfig};
pub use config_overrides::ConfigOverrides;
pub use config_spec::{ConfigSpec, IfOmitted};
pub use event_config::{ContentRules, KeyConfig, SchemaValidation};
pub use machine::{Applied, Machine, PRODUCER_IDS_PER_BLOCK};
pub use mirrors::{
    Ledger, MIRRORS_MAX, Mirror, MirrorChange, MirrorSettings, MirrorTables, Section, TopicMode,
};
pub use move_reports::MoveReport;
pub use outcome::{Outcome, Reply, decode_reply, encode_reply};
pub use placement::place;
pub use plan::{Load, RebuildForecast};
pub use queues::{
    AWAITED_QUEUES_MAX, Amendment, BINDINGS_MAX, Binding, Destination, EXCHANGE_BYTES_MAX,
    EXCHANGES_MAX, Exchange, ExchangeKind, HeaderMatch, Hop, NewQueueTopic, QUEUE_TOPIC_RETENTION,
    QUEUES_MAX, QueueChange, QueueTables, RouteId, RouteRef, RoutedHeader,
};
pub use schemas::{
    SCHEMA_NUMBER_MAX, SCHEMAS_BYTES_MAX, SUBJECTS_MAX, SchemaChange, SchemaTables, Setting,
    StoredReference, StoredSchema, Subject, SubjectSettings, SubjectVersion, VERSIONS_MAX,
};
pub use security::{
    ACLS_MAX, AclTable, QUOTAS_MAX, Requester, SCRAM_ITERATIONS, SecurityChange, SecurityTables,
    TOKENS_MAX, Token, USERS_MAX, User,
};
pub use software::Software;
pub use tiering::{
    Claims, Custody, DeletedTopic, RestorePlan, TierMode, TierPolicy, TieringChange, TieringTables,
};
pub use topic::{
    Leader, Leaving, PARTITIONS_PER_TOPIC_DEFAULT, PARTITIONS_PER_TOPIC_MAX, Partition,
    PartitionState, REPLICATION_FACTOR_DEFAULT_MAX, REPLICATION_FACTOR_MAX, Topic, TopicState,
};
