//! A queue's leader pauses retention while it makes finished records unfinished again.

use futures_util::FutureExt;
use tidelog_raft::PartitionConfig;
use tidelog_state::queue::{QueueId, TableChange};
use tidelog_types::Offset;
use tokio::time::{Instant, timeout};

use crate::cluster::{Cluster, TIMEOUT};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_start_does_not_move_during_a_pause() {
    let retention_bytes = Some(4 * 1024);
    let config = PartitionConfig { segment_bytes: 4 * 1024, retention_bytes, ..<_>::default() };
    let cluster = Cluster::start(1, config).await;
    let leader = cluster.leader().await;
    let (node, partition) = (&cluster.running[&leader].node, cluster.partition(leader));
    let log_start = || partition.watermarks().progress.log_start;

    let pause = partition.pause_retention().await;
    let table = TableChange::Update {
        queue: QueueId::new(1),
        cursor: Offset::ZERO,
        retains: false,
        has_had_consumer: false,
        clears: false,
        entries: <_>::default(),
    };
    partition.change_queues(0, vec![table]).await.unwrap();
    for sequence in 0..20 {
        cluster.produce(sequence, &["x".repeat(1_000)]).await;
    }
    node.clean_now().await;
    assert_eq!(log_start(), Offset::ZERO);

    // The cleaner times out while its command waits for the disk. No pause may start until it applies.
    cluster.valve(leader).hold();
    drop(pause);
    let deadline = Instant::now() + TIMEOUT;
    while partition.pause_retention().now_or_never().is_some() {
        assert!(Instant::now() < deadline, "a pause can start while the command is in flight");
        node.clean_now().await;
    }
    cluster.valve(leader).release();
    let _pause = timeout(TIMEOUT, partition.pause_retention()).await.unwrap();
    assert!(log_start() > Offset::ZERO);
}
