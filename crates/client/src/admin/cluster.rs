//! Describes the cluster and its brokers, and changes a broker's log level.

use tidelog_proto::v1;
use tidelog_types::{BrokerId, FeatureLevel, FeatureLevels};

use super::{Admin, admin};
use crate::Error;

/// A cluster and its brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterDescription {
    /// The cluster id.
    pub id: String,
    /// The broker that served this request.
    pub answered_by: BrokerId,
    /// The software version of the broker that served this request.
    pub version: String,
    /// The cluster's current feature level, which is like Kafka's `metadata.version`.
    pub feature_level: FeatureLevel,
    /// The highest feature level that all brokers support. [`Admin::finalize_upgrade`] can raise
    /// the cluster's level up to this one.
    pub feature_level_common: FeatureLevel,
    /// The controller (the leader of the metadata Raft group), if there is one.
    pub controller: Option<BrokerId>,
    /// The brokers, ordered by id.
    pub brokers: Vec<BrokerDescription>,
}

/// A broker in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerDescription {
    /// The broker id.
    pub id: BrokerId,
    /// A counter that increases each time the broker rejoins with an empty data directory.
    pub incarnation: u32,
    /// The broker's rack, if configured.
    pub rack: Option<String>,
    /// Whether the broker that served this request considers this broker alive.
    pub alive: bool,
    /// Whether the broker is draining: its replicas are moving away and it receives no new ones.
    pub draining: bool,
    /// The number of partitions with a replica on this broker. This includes internal partitions,
    /// and replicas that are still moving to another broker.
    pub replicas: u32,
    /// The software version and build that the broker reported when it last registered with the
    /// cluster. `None` if the broker is too old to report them.
    pub software: Option<BrokerSoftware>,
    /// The address that clients connect to.
    pub address: String,
    /// All of the broker's listeners.
    pub listeners: Vec<Listener>,
    /// The bytes in use on the broker's disk, also by other programs. `None` if the broker is down or
    /// too old to report them, or if the caller may not describe the cluster.
    pub disk_used_bytes: Option<u64>,
    /// The bytes that the broker may still write to its disk. `None` in the same cases.
    pub disk_free_bytes: Option<u64>,
    /// Whether the broker is a voter of the metadata Raft group, if that is known.
    pub is_voter: Option<bool>,
}

/// The software that a broker runs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerSoftware {
    /// The release version.
    pub version: String,
    /// The Git commit that the broker's binary was built from, or `unknown`.
    pub commit: String,
    /// The feature levels (like Kafka's `metadata.version`) that the broker's binary supports.
    pub levels: FeatureLevels,
}

/// A listener of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listener {
    /// The listener's name: `client`, `internal` or `http`.
    pub name: String,
    /// The advertised host.
    pub host: String,
    /// The advertised port.
    pub port: u16,
}

impl From<v1::DescribeClusterResponse> for ClusterDescription {
    fn from(cluster: v1::DescribeClusterResponse) -> Self {
        Self {
            id: cluster.cluster_id,
            answered_by: BrokerId(cluster.broker_id),
            version: cluster.version,
            feature_level: FeatureLevel(cluster.feature_level),
            feature_level_common: FeatureLevel(cluster.feature_level_common),
            controller: cluster.controller_id.map(BrokerId),
            brokers: cluster.brokers.into_iter().map(BrokerDescription::from).collect(),
        }
    }
}

impl From<v1::Broker> for BrokerDescription {
    fn from(broker: v1::Broker) -> Self {
        let listeners = broker.addresses.into_iter().map(|address| Listener {
            name: address.listener,
            host: address.host,
            port: u16::try_from(address.port).unwrap_or_default(),
        });
        Self {
            id: BrokerId(broker.id),
            incarnation: broker.incarnation,
            rack: Some(broker.rack).filter(|rack| !rack.is_empty()),
            alive: broker.alive,
            draining: broker.draining,
            replicas: broker.replicas,
            software: broker.software.map(BrokerSoftware::from),
            address: broker.address,
            listeners: listeners.collect(),
            disk_used_bytes: broker.disk_used_bytes,
            disk_free_bytes: broker.disk_free_bytes,
            is_voter: broker.is_voter,
        }
    }
}

impl From<v1::BrokerSoftware> for BrokerSoftware {
    fn from(software: v1::BrokerSoftware) -> Self {
        let (min, max) = (software.feature_level_min, software.feature_level_max);
        Self {
            version: software.version,
            commit: software.commit,
            levels: FeatureLevels { min: FeatureLevel(min), max: FeatureLevel(max) },
        }
    }
}

impl Admin {
    /// Describes the cluster, as seen by the first broker that responds.
    ///
    /// # Errors
    /// If no broker responds.
    pub async fn cluster(&self) -> Result<ClusterDescription, Error> {
        self.cluster.describe(self.cluster.request_timeout()).await.map(ClusterDescription::from)
    }

    /// Returns the effective configuration of the broker at `address` as TOML, with secrets
    /// redacted.
    ///
    /// # Errors
    /// If that broker does not respond, or is too old to support the request.
    pub async fn configuration_at(&self, address: &str) -> Result<String, Error> {
        let request = v1::DescribeConfigurationRequest {};
        let send = |channel| async move { admin(channel).describe_configuration(request).await };
        let response = self.cluster.request_at(address, send).await?;
        Ok(response.toml)
    }

    /// Sets the log filter of the broker at `address` until it restarts. Returns the previous
    /// filter.
    ///
    /// # Errors
    /// If the filter is malformed, or that broker does not respond.
    pub async fn set_log_level(&self, address: &str, filter: &str) -> Result<String, Error> {
        let request = v1::SetLogLevelRequest { filter: filter.to_owned() };
        let send = |channel| {
            let request = request.clone();
            async move { admin(channel).set_log_level(request).await }
        };
        let response = self.cluster.request_at(address, send).await?;
        Ok(response.previous_filter)
    }
}
