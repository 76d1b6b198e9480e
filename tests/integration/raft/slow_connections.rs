//! Connections that take longer to open than a probe may take, as with TLS on a long link.

use std::time::Duration;

use tidelog_raft::{PeerIdentity, handshake};
use tidelog_types::{BrokerId, FeatureLevels, Offset};

use crate::cluster::Cluster;
use crate::world::Dialer;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_connect_although_that_takes_longer_than_the_failure_timeout() {
    let mut cluster = Cluster::reserved(3).await;
    cluster.detects_silence = true;
    cluster.wires.connect_time = Duration::from_millis(1_200);
    cluster.start_all().await;
    assert_eq!(cluster.produce(0, &["record 0".to_owned()]).await, Offset(0));

    let dialer = Dialer { from: String::new(), open: <_>::default(), wires: cluster.wires.clone() };
    let me = PeerIdentity {
        broker: BrokerId(4),
        incarnation: None,
        cluster_id: None,
        initial_brokers: Vec::new(),
        known_brokers: Vec::new(),
        removed: false,
        levels: FeatureLevels::SUPPORTED,
        feature_level: None,
    };
    let address = cluster.address(cluster.leader().await).replace("http://", "");
    handshake(&dialer, &address, None, &me).await.unwrap();
}
