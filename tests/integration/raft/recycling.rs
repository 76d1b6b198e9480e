//! A node keeps recycled segments only while it is running and has free space.

use tidelog_types::NodeId;
use tokio::time::timeout;

use crate::cluster::{Cluster, TIMEOUT, until};

const ME: NodeId = NodeId::new(1, 1);
const FREE_MIN: u64 = 1 << 30;

fn has_spares(cluster: &Cluster) -> bool {
    let dir = cluster.data(ME).join(cluster.group.to_string());
    cluster.worlds[&ME].disk.list(&dir).unwrap().iter().any(|name| name.ends_with(".spare"))
}

/// Returns a node that has just recycled a segment, and runs no further cleaning round.
async fn with_spares() -> Cluster {
    let cluster = Cluster::alone_above(FREE_MIN).await;
    let keep = async {
        for sequence in 0.. {
            let offset = cluster.produce(sequence, &["x".repeat(3_000)]).await;
            cluster.partition(ME).trim(offset).await.unwrap();
            cluster.running[&ME].node.clean_now().await;
            if has_spares(&cluster) {
                return;
            }
        }
    };
    timeout(TIMEOUT, keep).await.expect("a file is kept");
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recycled_segments_are_deleted_when_the_disk_runs_low() {
    let cluster = with_spares().await;
    cluster.worlds[&ME].sim.as_ref().unwrap().limit(FREE_MIN);
    until("they are gone", || !has_spares(&cluster)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recycled_segments_are_deleted_on_a_clean_shutdown() {
    let cluster = with_spares().await;
    cluster.running[&ME].node.shutdown(TIMEOUT).await;
    assert!(!has_spares(&cluster));
}
