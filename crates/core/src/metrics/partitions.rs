//! Metrics of the hosted replicas: totals, and per-partition values up to a limit.

use tidelog_raft::{Leadership, Partition, Role, Watermarks};
use tidelog_types::{Offset, Term};

use super::catalogue as m;
use super::page::Page;
use crate::api::cluster::health::is_under_replicated;
use crate::cluster::Cluster;
use crate::limits;
use crate::replicas::hosted::Replica;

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
    led: Option<Led>,
}

struct Led {
    log_start: Offset,
    high_watermark: Offset,
    epoch: Term,
}

pub(super) async fn show(page: &mut Page, cluster: &Cluster) {
    let replicas = cluster.hosted.all();
    let (machine, live) = (cluster.machine(), cluster.live_brokers());
    let (mut led, mut out, mut leaderless, mut under, mut bytes) = (0, 0, 0, 0, 0);
    let (mut rows, mut unshown) = (Vec::new(), 0);
    for (n, replica) in replicas.iter().enumerate() {
        if n % REPLICAS_PER_YIELD == REPLICAS_PER_YIELD - 1 {
            tokio::task::yield_now().await;
        }
        let now = replica.leadership();
        let leads = now.filter(|now| now.role == Role::Leader);
        // A leader that loses its quorum does not step down, but it stops serving. Count it as
        // leaderless.
        let serves = leads.filter(|now| now.ready);
        leaderless += u64::from(match now {
            Some(now) => now.leader.is_none() || leads.is_some() && serves.is_none(),
            None => false,
        });
        out += u64::from(replica.is_out_of_service());
        let log_bytes = replica.log_bytes();
        bytes += log_bytes;
        if serves.is_some() {
            led += 1;
            let partition = machine.partition(replica.group);
            under += u64::from(partition.is_some_and(|partition| {
                is_under_replicated(cluster, &live, replica.group, partition)
            }));
        }
        let Some(partition) = replica.partition() else { continue };
        if rows.len() < limits::METRICS_REPLICAS_MAX {
            rows.push(row(replica, partition, log_bytes, serves));
        } else {
            unshown += 1;
        }
    }
    page.one(&m::REPLICAS, replicas.len());
    page.one(&m::REPLICAS_OUT, out);
    page.one(&m::PARTITIONS_LED, led);
    page.one(&m::UNDER_REPLICATED, under);
    page.one(&m::LEADERLESS, leaderless);
    page.one(&m::LOG_BYTES, bytes);
    page.one(&m::UNSHOWN, unshown);

    let each = |value: fn(&Row) -> u64| rows.iter().map(move |row| (row.labels(), value(row)));
    let led = |value: fn(&Led) -> u64| {
        rows.iter().filter_map(move |row| Some((row.labels(), value(row.led.as_ref()?))))
    };
    page.many(&m::PARTITION_HIGH_WATERMARK, led(|led| led.high_watermark.0));
    page.many(&m::PARTITION_LOG_START, led(|led| led.log_start.0));
    page.many(&m::PARTITION_EPOCH, led(|led| led.epoch.0));
    page.many(&m::PARTITION_LOG_BYTES, each(|row| row.bytes));
    page.many(&m::PARTITION_PRODUCED_BYTES, each(|row| row.produced));
    page.many(&m::PARTITION_FETCHED_BYTES, each(|row| row.fetched));
}

impl Row {
    fn labels(&self) -> [&str; 2] {
        [&self.topic, &self.partition]
    }
}

fn row(replica: &Replica, partition: &Partition, bytes: u64, serves: Option<Leadership>) -> Row {
    let led = serves.map(|Leadership { term, .. }| {
        let Watermarks { progress, .. } = partition.watermarks();
        Led { log_start: progress.log_start, high_watermark: progress.high_watermark, epoch: term }
    });
    Row {
        topic: replica.topic.to_string(),
        partition: replica.group.partition.to_string(),
        bytes,
        produced: replica.traffic.produced_bytes.value(),
        fetched: replica.traffic.fetched_bytes.value(),
        led,
    }
}
