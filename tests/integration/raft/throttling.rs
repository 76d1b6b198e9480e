//! Background work is throttled in favor of foreground writes.

use std::time::Duration;

use futures_util::future::try_join_all;
use tidelog_raft::{Bootstrap, Partition, PartitionConfig, PendingAppend, ReadPause};
use tidelog_state::partition::FirstSequence;
use tidelog_types::batch::Info;
use tidelog_types::{NodeId, Offset, PartitionId, RaftGroupId};
use tokio::time::{Instant, timeout};

use crate::cluster::{Cluster, TIMEOUT, Timings, batch, until};

const NODE: NodeId = NodeId::new(1, 1);

/// How long a foreground write throttles background work. If the machine stalls for longer, the
/// test cannot observe the throttling.
const LIGHT_FOR: Duration = Duration::from_secs(1);

/// Two of these records fill an entry and reach a throttled partition's in-flight limit.
fn heavy() -> [String; 1] {
    ["x".repeat(300 * 1024)]
}

fn enqueue(partition: &Partition, sequence: i32, records: &[String]) -> PendingAppend {
    let batch = batch(sequence, records);
    partition.enqueue(batch.clone(), Info::read(&batch).unwrap(), FirstSequence::Zero, ()).unwrap()
}

fn entries(partition: &Partition) -> u64 {
    partition.raft_status().last.unwrap().index.0
}

/// Opens another partition that the node leads.
async fn neighbour(cluster: &Cluster) -> Partition {
    let (node, group) =
        (&cluster.running[&NODE].node, RaftGroupId::new(cluster.group.topic, PartitionId(1)));
    let opened = node.open_partition(group, &[NODE], PartitionConfig::default(), Bootstrap::Leads);
    let partition = opened.await.unwrap();
    until("it leads", || partition.leadership().borrow().ready).await;
    partition
}

/// Makes a foreground write and returns when it is in the log, without waiting for the disk.
async fn write_lightly(partition: &Partition, sequence: i32) {
    let before = entries(partition);
    drop(enqueue(partition, sequence, &["light".to_owned()]));
    until("it is in the log", || entries(partition) > before).await;
}

#[tokio::test]
async fn a_throttled_partition_has_one_entry_in_flight_and_loses_nothing() {
    let cluster = Cluster::simulated(1, Timings::Patient).await;
    cluster.produce(0, &heavy()).await;
    let (hot, quiet) = (cluster.partition(NODE), neighbour(&cluster).await);
    let before = entries(hot);
    cluster.valve(NODE).hold();
    let alone: Vec<_> = (1..9).map(|sequence| enqueue(hot, sequence, &heavy())).collect();
    until("all are on their way", || entries(hot) == before + 4).await;
    cluster.valve(NODE).release();
    timeout(TIMEOUT, try_join_all(alone)).await.unwrap().unwrap();

    cluster.valve(NODE).hold();
    let began = Instant::now();
    write_lightly(&quiet, 0).await;
    let beside: Vec<_> = (9..17).map(|sequence| enqueue(hot, sequence, &heavy())).collect();
    until("the first is on its way", || entries(hot) > before + 4).await;
    // On a single thread, unthrottled batches would have been appended before this write.
    write_lightly(&quiet, 1).await;
    assert!(entries(hot) == before + 5 || began.elapsed() >= LIGHT_FOR);
    cluster.valve(NODE).release();
    let appended = timeout(TIMEOUT, try_join_all(beside)).await.unwrap().unwrap();
    assert!(appended.iter().map(|it| it.base_offset.0).eq(9..17));
}

#[tokio::test]
async fn disk_reads_are_throttled_during_foreground_writes() {
    let mut cluster = Cluster::simulated(1, Timings::Usual).await;
    for sequence in 0..6 {
        cluster.produce(sequence, &heavy()).await;
    }
    // Restart to empty the cache.
    cluster.kill(NODE).await;
    cluster.restart(NODE).await;
    let stored = cluster.partition(cluster.leader().await);
    let read = async |from| {
        let mut pause = ReadPause::default();
        let read = stored.read_shared(&mut pause, Offset(from), 1 << 20).await.unwrap();
        (read.len(), pause != ReadPause::default())
    };
    assert_eq!(read(0).await, (3, false));

    let (quiet, began) = (neighbour(&cluster).await, Instant::now());
    write_lightly(&quiet, 0).await;
    assert_eq!(read(0).await, (3, false), "the cache has kept the first read");
    assert!(read(3).await == (1, true) || began.elapsed() >= LIGHT_FOR);
}

/// Otherwise a busy partition on slow disks would never be trimmed.
#[tokio::test]
async fn a_trim_overtakes_the_batches_that_are_held_back() {
    let cluster = Cluster::simulated(1, Timings::Patient).await;
    cluster.produce(0, &heavy()).await;
    let (hot, quiet) = (cluster.partition(NODE), neighbour(&cluster).await);
    let before = entries(hot);
    cluster.valve(NODE).hold();
    let began = Instant::now();
    write_lightly(&quiet, 0).await;
    let held: Vec<_> = (1..9).map(|sequence| enqueue(hot, sequence, &heavy())).collect();
    until("the first is on its way", || entries(hot) > before).await;
    let trim = tokio::spawn({
        let hot = hot.clone();
        async move { hot.trim(Offset(1)).await }
    });
    until("the trim is on its way", || entries(hot) > before + 1).await;
    write_lightly(&quiet, 1).await;
    let is_alone = entries(hot) == before + 2;
    assert!(is_alone || began.elapsed() >= LIGHT_FOR, "batches have slipped in behind the trim");
    cluster.valve(NODE).release();
    timeout(TIMEOUT, trim).await.unwrap().unwrap().unwrap();
    timeout(TIMEOUT, try_join_all(held)).await.unwrap().unwrap();
    assert_eq!(hot.watermarks().progress.log_start, Offset(1));
}

/// The partitions of a topic reach `segment.ms` together, and each roll takes several fsyncs.
#[tokio::test]
async fn rolls_by_age_are_spread_over_time() {
    const PARTITIONS: u32 = 10;
    let cluster = Cluster::simulated(1, Timings::Patient).await;
    let node = &cluster.running[&NODE].node;
    let config = PartitionConfig { segment_age: Duration::ZERO, ..PartitionConfig::default() };
    let mut partitions = Vec::new();
    for number in 1..=PARTITIONS {
        let group = RaftGroupId::new(cluster.group.topic, PartitionId(number));
        let partition =
            node.open_partition(group, &[NODE], config, Bootstrap::Leads).await.unwrap();
        until("it leads", || partition.leadership().borrow().ready).await;
        enqueue(&partition, 0, &["first".to_owned()]).await.unwrap();
        partitions.push(partition);
    }
    let began = Instant::now();
    node.clean_now().await;
    assert!(began.elapsed() >= PARTITIONS * Duration::from_millis(50));
    for partition in &partitions {
        enqueue(partition, 1, &["second".to_owned()]).await.unwrap();
        let dir = cluster.data(NODE).join(partition.group().to_string());
        let files = cluster.worlds[&NODE].disk.list(&dir).unwrap();
        assert_eq!(files.iter().filter(|name| name.ends_with(".log")).count(), 2);
    }
}
