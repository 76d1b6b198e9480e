//! The steps of the partitions benchmark.

use std::path::Path;
use std::time::Duration;

use tidelog_client::{Client, PartitionId, Producer, Record};
use tidelog_terminal::{Failure, Globals};
use tokio::time::{Instant, sleep};

use super::usage::{Usage, idle, resident_mib};
use super::{PartitionsArgs, Report};
use crate::bench::latency::{Latencies, Percentiles};
use crate::bench::nodes;
use crate::bench::nodes::READY_TIMEOUT;
use crate::bench::source::failed;
use crate::bench::topic::{REPLICAS, Topic};
use crate::local::{LocalCluster, Setup};

/// How long to wait for all partitions to elect leaders, or for a broker to catch up.
const TIMEOUT: Duration = Duration::from_secs(900);
/// The maximum number of idle partitions on which the latency of a first write is measured.
const FIRST_WRITES: u32 = 100;

/// Runs the whole measurement below `dir`.
pub(super) async fn measure(
    globals: &Globals,
    args: &PartitionsArgs,
    dir: &Path,
) -> Result<Report, Failure> {
    let (empty_ready_ms, empty_rss_mib) = empty_broker(&dir.join("empty")).await?;
    eprintln!("starting {} brokers in {}", args.nodes, dir.display());
    let mut cluster = nodes::start(&dir.join("cluster"), args.nodes, toml::Table::new()).await?;
    let client = nodes::connect(globals, &cluster).await?;
    let writer = Writer::new(&client, args.nodes).await?;
    let before = Usage::of(&cluster)?;

    let topic = Topic::new("many", args.count);
    let begun = Instant::now();
    for (_, created) in client.admin().create_topics([topic.request()]).await? {
        created?;
    }
    let create_ms = ms(begun);
    nodes::serving(globals, &cluster, &topic, None, TIMEOUT).await?;
    let ready_ms = ms(begun);
    eprintln!("{} partitions are ready after {ready_ms:.0} ms", args.count);
    sleep(Duration::from_secs(args.settle.into())).await;
    let brokers = idle(&cluster, Duration::from_secs(args.idle.into())).await?;
    let replicas = u64::from(args.count) * u64::from(REPLICAS);
    let (disk_bytes_per_replica, open_files_per_replica) =
        Usage::of(&cluster)?.per_replica(&before, replicas);

    let first_writes = args.count.min(FIRST_WRITES);
    let first_write = writer.first_writes(&topic, first_writes).await?;
    eprintln!("measured the first write to each of {first_writes} idle partitions");
    let lost = lose_broker(globals, &mut cluster, &client, &topic).await?;
    Ok(Report {
        nodes: args.nodes,
        partitions: args.count,
        replicas_per_partition: REPLICAS,
        settle_s: args.settle,
        idle_s: args.idle,
        empty_ready_ms,
        empty_rss_mib,
        create_ms,
        ready_ms,
        brokers,
        disk_bytes_per_replica,
        open_files_per_replica,
        first_writes,
        first_write,
        killed_broker: lost.broker,
        leaders_lost: lost.leaders,
        leaders_again_ms: lost.leaders_again_ms,
        in_sync_ms: lost.in_sync_ms,
    })
}

/// Starts a single empty broker, and returns its startup time in ms and its memory in MiB.
async fn empty_broker(dir: &Path) -> Result<(f64, f64), Failure> {
    let setup = Setup::new(dir, 1).map_err(nodes::local)?;
    let mut cluster = LocalCluster::create(&setup).map_err(nodes::local)?;
    let begun = Instant::now();
    cluster.start_all().map_err(nodes::local)?;
    cluster.ready(READY_TIMEOUT).await.map_err(nodes::local)?;
    let ready_ms = ms(begun);
    let rss_mib = resident_mib(cluster.broker(1))?;
    cluster.stop_all(READY_TIMEOUT).await.map_err(nodes::local)?;
    Ok((ready_ms, rss_mib))
}

/// A producer that sends one record at a time and measures how long its ack takes.
struct Writer(Producer);

impl Writer {
    /// Creates a producer and warms up its connections by writing to one partition per broker.
    async fn new(client: &Client, nodes: u32) -> Result<Self, Failure> {
        let topic = Topic::create(client, "awake", nodes).await?;
        let writer = Self(client.producer().linger(Duration::ZERO).build().await?);
        for partition in 0..nodes {
            writer.write(&topic, partition).await?;
        }
        Ok(writer)
    }

    /// Writes one record to each of `count` idle partitions, chosen evenly from across the topic,
    /// and returns the latency percentiles of those writes.
    async fn first_writes(&self, topic: &Topic, count: u32) -> Result<Percentiles, Failure> {
        self.0.warm_up(&topic.name).await.map_err(failed)?;
        let mut latencies = Latencies::new();
        for number in 0..count {
            let partition = spread(number, count, topic.partitions);
            latencies.record(self.write(topic, partition).await?);
        }
        Ok(latencies.percentiles())
    }

    async fn write(&self, topic: &Topic, partition: u32) -> Result<Duration, Failure> {
        let record = Record::to(topic.name.clone()).value("first");
        let begun = Instant::now();
        self.0.send(record.partition(PartitionId(partition))).await.map_err(failed)?;
        Ok(begun.elapsed())
    }
}

/// Picks `count` evenly spaced indexes from `0..whole`, and returns the one at position `number`.
fn spread(number: u32, count: u32, whole: u32) -> u32 {
    (u64::from(number) * u64::from(whole) / u64::from(count)) as u32
}

struct Lost {
    broker: u32,
    leaders: u32,
    leaders_again_ms: f64,
    in_sync_ms: f64,
}

/// Kills the broker that leads the first partition. Restarts that broker once every partition that
/// it led has a new leader.
async fn lose_broker(
    globals: &Globals,
    cluster: &mut LocalCluster,
    client: &Client,
    topic: &Topic,
) -> Result<Lost, Failure> {
    let broker = nodes::leader(client, topic, 0, TIMEOUT, |_| true).await?;
    let info = client.admin().describe_topic(&topic.name).await?;
    let leaders = info.partitions.iter().filter_map(|partition| partition.leader.as_ref());
    let leaders = leaders.filter(|leader| leader.broker.0 == broker).count() as u32;
    let begun = Instant::now();
    cluster.broker_mut(broker).kill().map_err(nodes::local)?;
    nodes::serving(globals, cluster, topic, Some(broker), TIMEOUT).await?;
    let leaders_again_ms = ms(begun);
    let begun = Instant::now();
    let back = cluster.broker_mut(broker);
    back.start().map_err(nodes::local)?;
    back.ready(READY_TIMEOUT).await.map_err(nodes::local)?;
    nodes::caught_up(client, topic, back, TIMEOUT).await?;
    nodes::in_sync(client, topic, 0, TIMEOUT).await?;
    Ok(Lost { broker, leaders, leaders_again_ms, in_sync_ms: ms(begun) })
}

fn ms(begun: Instant) -> f64 {
    begun.elapsed().as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use super::spread;

    #[test]
    fn samples_are_distinct_and_all_over() {
        for (count, whole) in [(100, 1_000), (8, 8), (100, 101), (3, 10_000)] {
            let mut all = (0..count).map(|number| spread(number, count, whole)).collect::<Vec<_>>();
            assert!(all.iter().all(|partition| *partition < whole));
            all.dedup();
            assert_eq!(all.len(), count as usize);
        }
        assert_eq!(spread(50, 100, 1_000), 500);
    }
}
