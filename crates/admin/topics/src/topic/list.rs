//! `tidelog topic list`.

use std::collections::HashMap;
use std::process::ExitCode;
use std::time::Duration;

use futures_util::future::{join, join_all};
use indicatif::HumanBytes;
use serde::Serialize;
use tidelog_client::Client;
use tidelog_client::admin::{Admin, BrokerDescription};
use tidelog_client::remote::RemoteTopic;
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Column, Failure, Globals, or_dash, warn};
use tokio::time::timeout;

use super::args::ListArgs;
use super::load::describe_all;
use super::selector::Selector;
use super::view::TopicView;

/// How long a broker may take to report its replicas. A hung broker must not block the list.
const SIZES_TIMEOUT: Duration = Duration::from_secs(2);

const COLUMNS: &[Column] = &[
    Column::text("NAME"),
    Column::number("PARTITIONS"),
    Column::number("REPLICAS"),
    Column::number("UNDER-REPLICATED"),
    Column::number("SIZE").not_in_plain(),
    Column::number("REMOTE").not_in_plain(),
    Column::number("SIZE-OF-ALL-REPLICAS").only_wide(),
    Column::text("ID").only_wide(),
    Column::text("MODE").not_in_plain(),
];

/// The reported replica sizes in bytes, by topic name and partition.
type ReplicaSizes = HashMap<(String, u32), Vec<u64>>;

/// A topic with its size. The sizes are `None` if any partition's size is unknown, because none of
/// its replicas reported it.
#[derive(Debug, Serialize)]
struct Row {
    #[serde(flatten)]
    topic: TopicView,
    /// The topic's size without replication. It adds up the largest replica of each partition.
    size_bytes: Option<u64>,
    /// The total size of all the topic's replicas on live brokers.
    all_replicas_bytes: Option<u64>,
    /// The size in the object store, if the topic uses it and the caller may describe the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    remote_bytes: Option<u64>,
}

/// Lists the selected topics, or all.
pub async fn run(globals: &Globals, args: &ListArgs) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let mut topics = describe_all(&client).await?;
    for selector in &args.topics {
        if let Selector::Name(name) = selector
            && !topics.iter().any(|topic| selector.selects(&topic.name))
        {
            warn(globals.color(), &format!("topic {name} does not exist"));
        }
    }
    if !args.topics.is_empty() {
        topics.retain(|topic| args.topics.iter().any(|selector| selector.selects(&topic.name)));
    }
    let (sizes, remote) = if globals.output().is_plain() {
        (Ok(ReplicaSizes::new()), HashMap::new())
    } else {
        join(replica_sizes(&client.admin()), remote_sizes(&client)).await
    };
    let sizes = sizes?;
    let rows: Vec<Row> = topics
        .into_iter()
        .map(|topic| Row {
            remote_bytes: remote.get(&topic.name).copied(),
            ..Row::new(topic, &sizes)
        })
        .collect();
    globals.output().table("topic.list", &rows, COLUMNS, Row::cells)?;
    Ok(ExitCode::SUCCESS)
}

/// Asks all live brokers for the sizes of their replicas concurrently. A broker that fails is
/// skipped, because a partition's other replicas also report its size.
async fn replica_sizes(admin: &Admin) -> Result<ReplicaSizes, Failure> {
    let ask = async |broker: BrokerDescription| {
        let response = timeout(SIZES_TIMEOUT, admin.replica_sizes(&broker.address)).await;
        response.ok().and_then(Result::ok).unwrap_or_default()
    };
    let live = admin.cluster().await?.brokers.into_iter().filter(|broker| broker.alive);
    let mut sizes = ReplicaSizes::new();
    for (name, bytes) in join_all(live.map(ask)).await.into_iter().flatten() {
        sizes.entry((name.topic.to_string(), name.partition.0)).or_default().push(bytes);
    }
    Ok(sizes)
}

/// The sizes in the object store of the topics whose partitions all have a leader.
async fn remote_sizes(client: &Client) -> HashMap<String, u64> {
    let status =
        timeout(SIZES_TIMEOUT, client.remote().status(&[])).await.ok().and_then(Result::ok);
    let size = |topic: RemoteTopic| {
        let sizes = topic
            .partitions
            .iter()
            .map(|partition| partition.remote.as_ref().map(|_| partition.remote_bytes));
        Some((topic.name.to_string(), sizes.sum::<Option<u64>>()?))
    };
    status.into_iter().flat_map(|status| status.topics).filter_map(size).collect()
}

impl Row {
    fn new(topic: TopicView, sizes: &ReplicaSizes) -> Self {
        let partitions =
            || topic.partitions.iter().map(|one| sizes.get(&(topic.name.clone(), one.partition)));
        let size_bytes = partitions().map(|replicas| replicas?.iter().max().copied()).sum();
        let all_replicas_bytes =
            partitions().map(|replicas| Some(replicas?.iter().sum::<u64>())).sum();
        Self { topic, size_bytes, all_replicas_bytes, remote_bytes: None }
    }

    fn cells(&self) -> Vec<String> {
        let topic = &self.topic;
        let under_replicated = topic.partitions.iter().filter(|one| one.is_under_replicated);
        vec![
            topic.name.clone(),
            topic.partitions.len().to_string(),
            topic.replication_factor.to_string(),
            under_replicated.count().to_string(),
            or_dash(self.size_bytes.map(HumanBytes)),
            or_dash(self.remote_bytes.map(HumanBytes)),
            or_dash(self.all_replicas_bytes.map(HumanBytes)),
            topic.id.clone(),
            topic.mode.clone(),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topic::PartitionView;

    fn row(reported: &[&[u64]]) -> Row {
        let partition = |partition| PartitionView { partition, ..PartitionView::default() };
        let topic = TopicView {
            name: "orders".to_owned(),
            partitions: vec![partition(0), partition(1)],
            ..TopicView::default()
        };
        let entry =
            |(number, sizes): (u32, &&[u64])| (("orders".to_owned(), number), sizes.to_vec());
        Row::new(topic, &(0..).zip(reported).map(entry).collect())
    }

    #[test]
    fn the_size_counts_the_largest_replica_of_each_partition() {
        let row = row(&[&[1024, 1000, 1024], &[1024]]);
        assert_eq!((row.size_bytes, row.all_replicas_bytes), (Some(2048), Some(4072)));
        assert_eq!(row.cells()[4], "2.00 KiB");
    }

    #[test]
    fn the_size_is_unknown_while_a_partition_is_not_reported() {
        let row = row(&[&[1024]]);
        assert_eq!((row.size_bytes, row.cells()[4].as_str()), (None, "-"));
    }
}
