//! The handshake in which brokers exchange identities. It runs before the Raft node exists, so it
//! uses a connection of its own.

use std::io;
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_proto::v1::raft_service_client::RaftServiceClient;
use tidelog_types::{BrokerId, FeatureLevel, FeatureLevels, Incarnation};
use tokio::time::timeout;

use super::{CONNECT_TIMEOUT, channel};
use crate::environment::connector::Connector;

/// How long a broker may take to respond, once it is connected.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The identity that a broker reports in the handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerIdentity {
    /// The broker's id.
    pub broker: BrokerId,
    /// The broker's incarnation, a number that increases each time the broker rejoins with an empty
    /// disk. `None` if it has not been assigned one yet.
    pub incarnation: Option<Incarnation>,
    /// The broker's cluster, or `None` if it has not joined one.
    pub cluster_id: Option<String>,
    /// The broker's configured initial brokers, as `id@address`.
    pub initial_brokers: Vec<String>,
    /// The brokers that are registered in its cluster.
    pub known_brokers: Vec<BrokerId>,
    /// Whether the responding broker's cluster has removed the calling broker, or knows that the
    /// caller has since rejoined with a new disk (a later incarnation).
    pub removed: bool,
    /// The range of feature levels (like Kafka's `metadata.version`) that the broker supports.
    pub levels: FeatureLevels,
    /// The feature level of its cluster, or `None` if the broker may not know the current one.
    pub feature_level: Option<FeatureLevel>,
}

/// Sends our identity to the broker at `address` and returns that broker's identity.
///
/// If `connector` authenticates brokers, only `expected` may respond.
///
/// # Errors
/// The broker is unreachable, is another one, or does not respond within a second.
pub async fn handshake(
    connector: &dyn Connector,
    address: &str,
    expected: Option<BrokerId>,
    me: &PeerIdentity,
) -> io::Result<PeerIdentity> {
    let request = v1::IntroduceRequest {
        broker_id: me.broker.0,
        cluster_id: me.cluster_id.clone().unwrap_or_default(),
        initial_brokers: me.initial_brokers.clone(),
        incarnation: me.incarnation.map_or(0, |incarnation| incarnation.0),
    };
    let timed_out = |what: String| io::Error::new(io::ErrorKind::TimedOut, what);
    let channel = timeout(CONNECT_TIMEOUT, channel::open(connector, address, expected))
        .await
        .map_err(|_| timed_out(format!("cannot connect within {CONNECT_TIMEOUT:?}")))??;
    let response = timeout(TIMEOUT, RaftServiceClient::new(channel).introduce(request))
        .await
        .map_err(|_| timed_out("the broker did not respond within 1 s".to_owned()))?
        .map_err(|status| io::Error::other(status.message().to_owned()))?
        .into_inner();
    Ok(PeerIdentity {
        broker: BrokerId(response.broker_id),
        incarnation: (response.incarnation > 0).then_some(Incarnation(response.incarnation)),
        cluster_id: (!response.cluster_id.is_empty()).then_some(response.cluster_id),
        initial_brokers: response.initial_brokers,
        known_brokers: response.known_brokers.into_iter().map(BrokerId).collect(),
        removed: response.removed,
        // A broker that reports no minimum and no maximum level runs a version from before feature
        // levels existed.
        levels: FeatureLevels {
            min: level(response.feature_level_min).unwrap_or_default(),
            max: level(response.feature_level_max).unwrap_or_default(),
        },
        feature_level: level(response.feature_level),
    })
}

fn level(reported: u32) -> Option<FeatureLevel> {
    (reported > 0).then_some(FeatureLevel(reported))
}
