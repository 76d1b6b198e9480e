//! The metrics that a cluster exposes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use tidelog_proto::v1::group_service_client::GroupServiceClient;
use tidelog_proto::v1::trim_partitions_result::Result as Trimmed;
use tidelog_proto::v1::{SeekGroupRequest, SeekTarget, TrimPartitionsItem, TrimPartitionsRequest};

use crate::cluster::{Cluster, WAIT_MAX, eventually};
use crate::records::{Produce, batch, read_all};

/// A sample: labels and value.
type Sample = (BTreeMap<String, String>, f64);

/// A parsed metrics page: samples by name. Each series of a histogram has its own name.
#[derive(Debug, Default)]
struct Page(BTreeMap<String, Vec<Sample>>);

impl Page {
    /// Parses a page, and panics if it is not in the Prometheus text format.
    fn parse(text: &str) -> Self {
        let mut page = Self::default();
        let mut kinds = BTreeMap::new();
        for line in text.lines() {
            if let Some(kind) = line.strip_prefix("# TYPE ") {
                let (name, kind) = kind.split_once(' ').unwrap();
                assert_eq!(kinds.insert(name, kind), None, "{name} stands twice");
                continue;
            }
            if line.starts_with("# HELP ") {
                continue;
            }
            let (series, value) = line.rsplit_once(' ').unwrap_or_else(|| panic!("{line}"));
            let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
            let of_histogram = ["_bucket", "_sum", "_count"];
            let family = of_histogram.iter().find_map(|part| {
                name.strip_suffix(part).filter(|name| kinds.get(name) == Some(&"histogram"))
            });
            assert!(kinds.contains_key(family.unwrap_or(name)), "{line} has no type");
            let labels = labels.strip_suffix('}').unwrap_or_else(|| panic!("{line}"));
            // None of these tests has a label value with a comma.
            let labels = labels.split(',').filter(|pair| !pair.is_empty()).map(|pair| {
                let (label, value) = pair.split_once('=').unwrap();
                (label.to_owned(), value.trim_matches('"').to_owned())
            });
            let sample = (labels.collect(), value.parse().unwrap_or_else(|_| panic!("{line}")));
            page.0.entry(name.to_owned()).or_default().push(sample);
        }
        page
    }

    /// The values of the samples that have at least these labels.
    fn samples(&self, name: &str, labels: &[(&str, &str)]) -> Vec<f64> {
        let has = |(found, _): &&Sample| {
            labels.iter().all(|(label, value)| found.get(*label).is_some_and(|it| it == value))
        };
        let samples = self.0.get(name).into_iter().flatten();
        samples.filter(has).map(|(_, value)| *value).collect()
    }

    fn sum(&self, name: &str) -> f64 {
        self.samples(name, &[]).iter().sum()
    }
}

impl Cluster {
    async fn page(&self, id: u32) -> Page {
        Page::parse(&self.metrics(id).await)
    }

    /// Waits until a broker's page satisfies `wanted`.
    async fn until(&self, id: u32, wanted: impl Fn(&Page) -> bool) {
        let begun = std::time::Instant::now();
        loop {
            let page = self.page(id).await;
            if wanted(&page) {
                return;
            }
            assert!(begun.elapsed() < WAIT_MAX, "{page:#?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits until the pages of all brokers satisfy `wanted`, and returns them.
    async fn pages(&self, wanted: impl Fn(&[Page]) -> bool) -> Vec<Page> {
        let begun = std::time::Instant::now();
        loop {
            let pages = [self.page(1).await, self.page(2).await, self.page(3).await];
            if wanted(&pages) {
                return pages.into();
            }
            assert!(begun.elapsed() < WAIT_MAX, "{pages:#?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Samples of all brokers.
fn all(pages: &[Page], name: &str, labels: &[(&str, &str)]) -> Vec<f64> {
    pages.iter().flat_map(|page| page.samples(name, labels)).collect()
}

/// Sets a group's offsets, which creates the group.
async fn place(cluster: &Cluster, group: &str, targets: &[(u32, i64)]) {
    let target = |(partition, offset): &(u32, i64)| SeekTarget {
        topic: "orders".to_owned(),
        partition: *partition,
        offset: *offset,
    };
    let request = SeekGroupRequest {
        group_id: group.to_owned(),
        targets: targets.iter().map(target).collect(),
        ..SeekGroupRequest::default()
    };
    let mut groups = GroupServiceClient::new(cluster.channel(1).await);
    eventually("the seek succeeds", async || groups.seek_group(request.clone()).await.is_ok())
        .await;
}

/// The metrics listed in `docs/metrics.md`, except the process metrics.
fn documented() -> BTreeSet<String> {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/metrics.md");
    let page = std::fs::read_to_string(page).unwrap();
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `"));
    rows.map(|row| row.split_once('`').unwrap().0.to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_tell_what_happened_and_each_that_is_documented_is_there() {
    let mut cluster = Cluster::start(3).await;
    cluster.create_topic(1, "orders", 2, 3).await;
    let leader = cluster.leader(1, "orders", 0).await;
    let other = leader % 3 + 1;
    let mut produce = Produce::open(cluster.log(leader).await).await;
    for _ in 0..5 {
        produce.put("orders", 0, batch(&["a", "b"], None)).await.unwrap();
    }
    assert_eq!(read_all(cluster.log(leader).await, "orders", 0).await.unwrap().len(), 10);
    let mut elsewhere = Produce::open(cluster.log(other).await).await;
    elsewhere.put("orders", 0, batch(&["a"], None)).await.unwrap_err();
    read_all(cluster.log(other).await, "orders", 0).await.unwrap_err();
    place(&cluster, "billing", &[(0, 4), (1, 0)]).await;
    place(&cluster, "mail", &[(0, 10)]).await;

    let billing = [("group", "billing"), ("topic", "orders")];
    let mail = [("group", "mail"), ("topic", "orders")];
    let records = "tidelog_group_lag_records";
    // Brokers count leader changes periodically and the coordinators are new, so wait.
    let settled = |pages: &[Page]| {
        let sum = |name| all(pages, name, &[]).iter().sum::<f64>();
        all(pages, records, &billing) == [6.0]
            && sum("tidelog_elections_won_total") >= 2.0
            && sum("tidelog_partitions_leaderless") == 0.0
    };
    let pages = cluster.pages(settled).await;
    assert_eq!(all(&pages, records, &mail), [0.0]);
    let seconds = all(&pages, "tidelog_group_lag_seconds", &billing);
    assert!(matches!(seconds[..], [age] if age > 0.0 && age < 60.0), "{seconds:?}");
    assert_eq!(all(&pages, "tidelog_group_lag_seconds", &mail), [0.0]);
    assert_eq!(all(&pages, "tidelog_group_members", &[("group", "mail")]), [0.0]);
    assert_eq!(all(&pages, "tidelog_group_partitions_unknown", &[]), [0.0; 3]);
    assert_eq!(all(&pages, "tidelog_group_partitions_overrun", &billing), [0.0]);
    assert_eq!(all(&pages, "tidelog_consumer_groups", &[]).iter().sum::<f64>(), 2.0);

    // Only the leader reports partition metrics, but every replica reports its log.
    let first = [("topic", "orders"), ("partition", "0")];
    assert_eq!(all(&pages, "tidelog_partition_high_watermark", &first), [10.0]);
    assert_eq!(all(&pages, "tidelog_partition_log_start", &first), [0.0]);
    assert_eq!(all(&pages, "tidelog_partition_leader_epoch", &first).len(), 1);
    let bytes = all(&pages, "tidelog_partition_log_bytes", &first);
    assert!(bytes.len() == 3 && bytes.iter().all(|bytes| *bytes > 0.0), "{bytes:?}");

    let led = &pages[leader as usize - 1];
    let produced = led.samples("tidelog_partition_produced_bytes_total", &first);
    let fetched = led.samples("tidelog_partition_fetched_bytes_total", &first);
    assert!(produced[0] > 0.0);
    assert_eq!((produced.len(), &produced), (1, &fetched));
    assert_eq!(led.sum("tidelog_produce_records_total"), 10.0);
    assert_eq!(led.sum("tidelog_produce_seconds_count"), 5.0);
    assert_eq!(led.samples("tidelog_produce_seconds_bucket", &[("le", "+Inf")]), [5.0]);
    assert!(led.sum("tidelog_fetch_read_seconds_count") >= 1.0);
    let refused = &pages[other as usize - 1];
    let code = [("code", "NOT_LEADER_OR_FOLLOWER")];
    assert_eq!(refused.samples("tidelog_produce_errors_total", &code), [1.0]);
    assert_eq!(refused.samples("tidelog_fetch_errors_total", &code), [1.0]);
    let sum = |name| all(&pages, name, &[]).iter().sum::<f64>();
    assert!(sum("tidelog_leader_changes_total") >= sum("tidelog_elections_won_total"));
    assert_eq!(sum("tidelog_controller"), 1.0);
    assert_eq!(all(&pages, "tidelog_brokers_known", &[]), [3.0; 3]);
    for page in &pages {
        assert!(page.sum("tidelog_fdatasync_seconds_count") > 0.0);
        assert!(page.sum("tidelog_disk_free_bytes") > 0.0);
    }

    let shown: BTreeSet<_> = pages.iter().flat_map(|page| page.0.keys()).cloned().collect();
    let is_shown =
        |name: &&String| !shown.contains(*name) && !shown.contains(&format!("{name}_count"));
    let mut documented = documented();
    // This one has a sample only after a Kafka request. `kafka::wire` checks it.
    assert!(documented.remove("tidelog_kafka_requests_total"));
    // The same for AMQP and SQS. `tests/compat/scale` checks them.
    assert!(documented.remove("tidelog_amqp_requests_total"));
    assert!(documented.remove("tidelog_sqs_requests_total"));
    // This one has a sample only during a transaction. The end-to-end tests check it.
    assert!(documented.remove("tidelog_partition_open_transaction_seconds"));
    // This one has a sample only after a route was suspended. `tests/compat/routes` checks it.
    assert!(documented.remove("tidelog_queue_missed_messages"));
    // This one has a sample only during a wait. The end-to-end tests of torn tails check it.
    assert!(documented.remove("tidelog_replica_waiting"));
    // These have a sample for each queue. The end-to-end tests check them.
    documented.retain(|name| {
        !(name.starts_with("tidelog_queue_")
            && ["_records", "_seconds", "_drops"].iter().any(|end| name.ends_with(end)))
    });
    // These have a sample for each mirror. `tests/compat/mirror` checks them.
    documented.retain(|name| !name.starts_with("tidelog_mirror_") || name.ends_with("_total"));
    // These have samples only with TLS. `tls` checks them.
    documented.retain(|name| !name.starts_with("tidelog_tls_"));
    assert!(documented.len() > 50);
    assert_eq!(documented.iter().filter(is_shown).collect::<Vec<_>>(), Vec::<&String>::new());

    // Records deleted before they were consumed are reported, and the lag in seconds stays
    // available.
    let item = TrimPartitionsItem { topic: "orders".to_owned(), partition: 0, before_offset: 6 };
    let trim = TrimPartitionsRequest { items: vec![item], ..Default::default() };
    let trimmed = cluster.admin(leader).await.trim_partitions(trim).await.unwrap().into_inner();
    assert_eq!(trimmed.results[0].result, Some(Trimmed::LogStart(6)));
    let overrun = "tidelog_group_partitions_overrun";
    let pages = cluster.pages(|pages| all(pages, overrun, &billing) == [1.0]).await;
    assert_eq!(all(&pages, overrun, &mail), [0.0]);
    assert_eq!(all(&pages, records, &billing), [4.0], "deleted records are not lag");
    assert_eq!(all(&pages, "tidelog_group_lag_seconds", &billing).len(), 1);

    // Leaders report under-replication when a follower is down.
    let under = |page: &Page| page.sum("tidelog_partitions_under_replicated") > 0.0;
    cluster.stop(other).await;
    cluster.until(leader, under).await;
    // A leader without a quorum keeps its Raft role but cannot serve, so it counts as leaderless.
    cluster.stop(other % 3 + 1).await;
    let is_alone = |page: &Page| {
        page.sum("tidelog_partitions_leaderless") == page.sum("tidelog_replicas")
            && page.sum("tidelog_partitions_led") + page.sum("tidelog_controller") == 0.0
            && page.samples("tidelog_partition_high_watermark", &[]).is_empty()
    };
    cluster.until(leader, is_alone).await;
    cluster.stop_all().await;
}

/// The last broker cannot win a pre-vote, so its term and its known leaders never change.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_of_a_dead_leader_count_as_leaderless() {
    let mut cluster = Cluster::start(3).await;
    cluster.create_topic(1, "orders", 3, 3).await;
    cluster.until(1, |page| page.sum("tidelog_partitions_leaderless") == 0.0).await;
    let brokers = [2, 3].map(|id| cluster.seat(id).broker.take().unwrap());
    futures_util::future::join_all(brokers.map(tidelog_broker::Broker::abandon)).await;
    let is_offline =
        |page: &Page| page.sum("tidelog_partitions_leaderless") == page.sum("tidelog_replicas");
    cluster.until(1, is_offline).await;
}
