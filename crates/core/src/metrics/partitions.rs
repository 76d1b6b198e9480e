//! Metrics of the hosted replicas: totals, and per-partition values up to a limit.

use tidelog_raft::{Progress, Role};
use tidelog_types::Term;

use super::catalogue as m;
use super::page::Page;
use crate::cluster::Cluster;
use crate::limits;
use crate::operations::placement::rack_dependents;

/// How many replicas are read before the task yields to the runtime.
const REPLICAS_PER_YIELD: usize = 256;

/// The per-partition values of one replica.
struct Row {
    topic: String,
    partition: String,
    bytes: u64,
    produced: u64,
    fetched: u64,
    /// The values that only the leader reports.
    led: Option<(Progress, Term)>,
}

pub(super) async fn show(page: &mut Page, cluster: &Cluster) {
    let replicas = cluster.hosted.all();
    let (machine, live) = (cluster.machine(), cluster.running_brokers());
    let lacks_leader = cluster.leaderless_check();
    let mut full = 0;
    let (mut led, mut out, mut leaderless, mut under, mut bytes) = (0, 0, 0, 0, 0);
    let (mut rows, mut unshown) = (Vec::new(), 0);
    for (n, replica) in replicas.iter().enumerate() {
        if n % REPLICAS_PER_YIELD == REPLICAS_PER_YIELD - 1 {
            tokio::task::yield_now().await;
        }
        let now = replica.leadership();
        let serves = now.filter(|now| now.role == Role::Leader && now.ready);
        out += u64::from(replica.is_out_of_service());
        let stored = machine.partition(replica.group);
        let replication = |stored| cluster.replication(&machine, &live, replica.group, stored);
        leaderless += u64::from(lacks_leader(replica));
        let log_bytes = replica.log_bytes();
        bytes += log_bytes;
        if serves.is_some() {
            led += 1;
            under +=
                u64::from(stored.is_some_and(|stored| replication(stored).is_under_replicated()));
            full += u64::from(replica.reached_size_limit().is_some());
        }
        let Some(partition) = replica.partition() else { continue };
        if rows.len() < limits::METRICS_REPLICAS_MAX {
            rows.push(Row {
                topic: replica.topic.to_string(),
                partition: replica.group.partition.to_string(),
                bytes: log_bytes,
                produced: replica.traffic.produced_bytes.value(),
                fetched: replica.traffic.fetched_bytes.value(),
                led: serves.map(|now| (partition.watermarks().progress, now.term)),
            });
        } else {
            unshown += 1;
        }
    }
    page.one(&m::REPLICAS, replicas.len());
    page.one(&m::REPLICAS_OUT, out);
    page.one(&m::PARTITIONS_LED, led);
    page.one(&m::UNDER_REPLICATED, under);
    let dependents =
        (cluster.controller() == Some(cluster.me)).then(|| rack_dependents(cluster, &machine));
    page.one(
        &m::RACK_DEPENDENT,
        dependents.unwrap_or_default().values().map(Vec::len).sum::<usize>(),
    );
    page.one(&m::LEADERLESS, leaderless);
    page.one(&m::PARTITIONS_FULL, full);
    page.one(&m::LOG_BYTES, bytes);
    page.one(&m::UNSHOWN, unshown);

    let each = |value: fn(&Row) -> u64| rows.iter().map(move |row| (row.labels(), value(row)));
    let led = |value: fn(&(Progress, Term)) -> u64| {
        rows.iter().filter_map(move |row| Some((row.labels(), value(row.led.as_ref()?))))
    };
    page.many(&m::PARTITION_HIGH_WATERMARK, led(|(progress, _)| progress.high_watermark.0));
    page.many(&m::PARTITION_LOG_START, led(|(progress, _)| progress.log_start.0));
    page.many(&m::PARTITION_EPOCH, led(|(_, epoch)| epoch.0));
    page.many(&m::PARTITION_LOG_BYTES, each(|row| row.bytes));
    page.many(&m::PARTITION_PRODUCED_BYTES, each(|row| row.produced));
    page.many(&m::PARTITION_FETCHED_BYTES, each(|row| row.fetched));
}

impl Row {
    fn labels(&self) -> [&str; 2] {
        [&self.topic, &self.partition]
    }
}
