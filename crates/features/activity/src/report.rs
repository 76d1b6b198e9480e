//! One broker's report of its activity.

use tidelog_core::Core;
use tidelog_core::cluster::Cluster;
use tidelog_core::features::Internals;
use tidelog_proto::v1::{
    ActivityOfGroup, ActivityOfQueue, ActivityOfReplica, LatencyBucket, ReportActivityResponse,
};
use tidelog_queues::QueueRuntime;

pub(crate) async fn of(core: &Core, cluster: &Cluster) -> ReportActivityResponse {
    let mut replicas = Vec::new();
    for replica in cluster.hosted.all() {
        let Some(partition) = replica.partition() else { continue };
        let progress = partition.watermarks().progress;
        replicas.push(ActivityOfReplica {
            topic: replica.topic.to_string(),
            partition: replica.group.partition.0,
            log_bytes: replica.log_bytes(),
            offsets: partition
                .write_state()
                .gaps
                .records_in(progress.log_start..progress.high_watermark),
            produced_bytes: replica.traffic.produced_bytes.value(),
            fetched_bytes: replica.traffic.fetched_bytes.value(),
        });
        tokio::task::consume_budget().await;
    }
    let (measured, now, latencies) =
        (core.lags().latest(), core.now(), core.counters.produce_times.now());
    let groups = measured.topics().map(|(group, lag)| ActivityOfGroup {
        group_id: group.to_string(),
        topic: lag.topic.clone(),
        lag_records: lag.of_all.records,
        lag_ms: lag.of_all.age(now).map(|age| age.as_millis() as u64),
    });
    let queues =
        core.runtime::<QueueRuntime>().progress.all().into_iter().map(|status| ActivityOfQueue {
            queue_id: status.queue.id.0,
            partition: status.partition.0,
            delivered: status.delivered,
            acked: status.acked,
        });
    let bucket = |(seconds, count)| LatencyBucket { seconds, count };
    ReportActivityResponse {
        produced_records: core.counters.produce_records.value(),
        produced_bytes: core.counters.produce_bytes.value(),
        fetched_bytes: core.counters.fetch_bytes.value(),
        acks: latencies.count,
        ack_latencies: latencies.buckets.into_iter().map(bucket).collect(),
        free_bytes: cluster.node.free_bytes(),
        replicas,
        groups: groups.collect(),
        queues: queues.collect(),
    }
}
