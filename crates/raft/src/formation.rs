//! The handshake in which brokers exchange identities. It runs before the Raft node exists, so it
//! uses a connection of its own.

use std::io;
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_proto::v1::raft_service_client::RaftServiceClient;
use tidelog_types::{BrokerId, FeatureLevel, FeatureLevels, Incarnation};
use tokio::time::timeout;

use crate::link::connector::{self, Connector};

/// How long a broker may take to respond.
const PATIENCE: Duration = Duration::from_secs(1);

/// The identity that a broker reports in the handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Introduction {
    /// The broker's id.
    pub broker: BrokerId,
    /// The broker's incarnation, or `None` if it has none yet.
    pub incarnation: Option<Incarnation>,
    /// The broker's cluster, or `None` if it has not joined one.
    pub cluster_id: Option<String>,
    /// The broker's configured initial brokers, as `id@address`.
    pub initial_brokers: Vec<String>,
    /// The brokers that are registered in its cluster.
    pub known_brokers: Vec<BrokerId>,
    /// Whether its cluster has removed the calling broker or knows a later incarnation of the
    /// caller.
    pub removed: bool,
    /// The feature levels that the broker supports.
    pub levels: FeatureLevels,
    /// The feature level of its cluster, or `None` if the broker may not know the current one.
    pub feature_level: Option<FeatureLevel>,
}

/// Sends our identity to the broker at `address` and returns that broker's identity.
///
/// # Errors
/// The broker is unreachable or does not respond within a second.
pub async fn introduce(
    connector: &dyn Connector,
    address: &str,
    me: &Introduction,
) -> io::Result<Introduction> {
    let request = v1::IntroduceRequest {
        broker_id: me.broker.0,
        cluster_id: me.cluster_id.clone().unwrap_or_default(),
        initial_brokers: me.initial_brokers.clone(),
        incarnation: me.incarnation.map_or(0, |incarnation| incarnation.0),
    };
    let ask = async {
        let channel = connector::channel(connector, address).await?;
        let answer = RaftServiceClient::new(channel).introduce(request).await;
        answer.map(tonic::Response::into_inner).map_err(io::Error::other)
    };
    let answer = timeout(PATIENCE, ask).await.map_err(|_| {
        io::Error::new(io::ErrorKind::TimedOut, "the broker did not respond within 1 s")
    })??;
    Ok(Introduction {
        broker: BrokerId(answer.broker_id),
        incarnation: (answer.incarnation > 0).then_some(Incarnation(answer.incarnation)),
        cluster_id: (!answer.cluster_id.is_empty()).then_some(answer.cluster_id),
        initial_brokers: answer.initial_brokers,
        known_brokers: answer.known_brokers.into_iter().map(BrokerId).collect(),
        removed: answer.removed,
        // A version that reports neither bound predates feature levels.
        levels: FeatureLevels {
            min: level(answer.feature_level_min).unwrap_or_default(),
            max: level(answer.feature_level_max).unwrap_or_default(),
        },
        feature_level: level(answer.feature_level),
    })
}

fn level(said: u32) -> Option<FeatureLevel> {
    (said > 0).then_some(FeatureLevel(said))
}
