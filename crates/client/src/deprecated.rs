//! The former names of public types, kept so that existing code still compiles.

use crate::admin;

/// The former name of [`admin::BrokerDescription`].
#[deprecated(note = "renamed to `BrokerDescription`")]
pub type BrokerFacts = admin::BrokerDescription;

/// The former name of [`admin::ClusterDescription`].
#[deprecated(note = "renamed to `ClusterDescription`")]
pub type ClusterFacts = admin::ClusterDescription;

/// The former name of [`admin::ConfigEntry`].
#[deprecated(note = "renamed to `ConfigEntry`")]
pub type ConfigFacts = admin::ConfigEntry;

/// The former name of [`admin::FeatureDescription`].
#[deprecated(note = "renamed to `FeatureDescription`")]
pub type FeatureFacts = admin::FeatureDescription;

/// The former name of [`admin::GroupDescription`].
#[deprecated(note = "renamed to `GroupDescription`")]
pub type GroupFacts = admin::GroupDescription;

/// The former name of [`admin::OwnedPartition`].
#[deprecated(note = "renamed to `OwnedPartition`")]
pub type HoldingFacts = admin::OwnedPartition;

/// The former name of [`admin::LeaderInfo`].
#[deprecated(note = "renamed to `LeaderInfo`")]
pub type LeaderFacts = admin::LeaderInfo;

/// The former name of [`admin::MemberDescription`].
#[deprecated(note = "renamed to `MemberDescription`")]
pub type MemberFacts = admin::MemberDescription;

/// The former name of [`admin::BrokerOutage`].
#[deprecated(note = "renamed to `BrokerOutage`")]
pub type OutageFacts = admin::BrokerOutage;

/// The former name of [`admin::PartitionDescription`].
#[deprecated(note = "renamed to `PartitionDescription`")]
pub type PartitionFacts = admin::PartitionDescription;

/// The former name of [`admin::RaftDescription`].
#[deprecated(note = "renamed to `RaftDescription`")]
pub type RaftFacts = admin::RaftDescription;

/// The former name of [`admin::ReplicaDescription`].
#[deprecated(note = "renamed to `ReplicaDescription`")]
pub type ReplicaFacts = admin::ReplicaDescription;

/// The former name of [`admin::ScrubReport`].
#[deprecated(note = "renamed to `ScrubReport`")]
pub type ScrubFacts = admin::ScrubReport;

/// The former name of [`admin::BrokerSoftware`].
#[deprecated(note = "renamed to `BrokerSoftware`")]
pub type SoftwareFacts = admin::BrokerSoftware;

/// The former name of [`admin::OffsetChange`].
#[deprecated(note = "renamed to `OffsetChange`")]
pub type Sought = admin::OffsetChange;

/// The former name of [`admin::TopicDescription`].
#[deprecated(note = "renamed to `TopicDescription`")]
pub type TopicFacts = admin::TopicDescription;

/// The former name of [`crate::ListenerFuture`].
#[deprecated(note = "renamed to `ListenerFuture`")]
pub type Listening<'a> = crate::ListenerFuture<'a>;
