//! Fetches topic descriptions and offsets from the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_client::admin::{
    Admin, BrokerDescription, ConfigEntry, ConfigSource, ListedOffset, OffsetAt,
    PartitionDescription, PerItem, TopicDescription,
};
use tidelog_client::{BrokerId, Client};
use tidelog_terminal::Failure;
use tidelog_types::{CollectTree, Gaps, PartitionId, TopicName, TopicPartition};
use tokio::time::timeout;

use super::view::{ConfigView, PartitionView, TopicView};

/// The timeout for fetching offsets from one broker. Offsets that arrive later are omitted, so that
/// an offline partition does not block the output.
const OFFSETS_TIMEOUT: Duration = Duration::from_secs(2);

/// One description or error per topic name.
pub(crate) type Described = Vec<(TopicName, Result<TopicView, Failure>)>;

/// Describes the given topics, or all topics if `names` is empty, without their offsets.
pub async fn describe(client: &Client, names: &[TopicName]) -> Result<Described, Failure> {
    let admin = client.admin();
    // For a single topic, use `describe_topic`, which tries several brokers. A broker with stale
    // metadata may not know a newly created topic.
    if let [name] = names {
        let topic = admin.describe_topic(name).await;
        return Ok(vec![(name.clone(), topic.map(TopicView::from).map_err(Failure::from))]);
    }
    let names = match names {
        [] => admin.list_topics().await?.into_iter().map(|topic| topic.name).collect(),
        names => names.to_vec(),
    };
    if names.is_empty() {
        return Ok(Vec::new());
    }
    Ok(views(admin.describe_topics(names).await?))
}

/// Converts the cluster's descriptions into what the commands show.
pub(super) fn views(described: PerItem<TopicName, TopicDescription>) -> Described {
    let view =
        |topic: Result<TopicDescription, _>| topic.map(TopicView::from).map_err(Failure::from);
    described.into_iter().map(|(name, topic)| (name, view(topic))).collect()
}

/// Describes all topics, without their offsets. Skips a topic that is deleted meanwhile.
pub(super) async fn describe_all(client: &Client) -> Result<Vec<TopicView>, Failure> {
    let topics = describe(client, &[]).await?.into_iter().map(|(_, topic)| topic);
    topics.filter(|topic| !topic.as_ref().is_err_and(Failure::is_unknown_topic)).collect()
}

/// Like [`describe`], but also fetches each partition's offsets from its leader.
pub async fn describe_with_offsets(
    client: &Client,
    names: &[TopicName],
) -> Result<Described, Failure> {
    let mut described = describe(client, names).await?;
    let mut by_leader: BTreeMap<u32, Vec<TopicPartition>> = BTreeMap::new();
    for (name, topic) in &described {
        for partition in topic.iter().flat_map(|topic| &topic.partitions) {
            if let Some(leader) = partition.leader {
                by_leader.entry(leader).or_default().push(partition.named(name));
            }
        }
    }
    let admin = client.admin();
    let (earliest, latest, out) = tokio::join!(
        offsets(&admin, &by_leader, OffsetAt::Earliest),
        offsets(&admin, &by_leader, OffsetAt::Latest),
        out_of_service(&admin),
    );
    for (name, topic) in &mut described {
        for partition in topic.iter_mut().flat_map(|topic| &mut topic.partitions) {
            let name = partition.named(name);
            let is_out = |id: &u32| out.contains(&(*id, name.clone()));
            partition.out_of_service = partition.replicas.iter().copied().filter(is_out).collect();
            partition.live_replicas.retain(|id| !is_out(id));
            // The replica's own broker knows it a heartbeat sooner.
            partition.is_under_replicated |=
                partition.out_of_service.iter().any(|id| !partition.joining.contains(id));
            partition.log_start = earliest.get(&name).map(|listed| listed.offset.0);
            partition.gaps = latest.get(&name).map(|listed| listed.gaps).unwrap_or_default();
            partition.high_watermark = latest.get(&name).map(|listed| listed.offset.0);
        }
    }
    Ok(described)
}

/// Fetches offsets from all leaders concurrently, omitting those that fail or time out.
async fn offsets(
    admin: &Admin,
    by_leader: &BTreeMap<u32, Vec<TopicPartition>>,
    at: OffsetAt,
) -> BTreeMap<TopicPartition, ListedOffset> {
    let ask = |partitions: &Vec<TopicPartition>| {
        let items: Vec<_> = partitions.iter().map(|partition| (partition.clone(), at)).collect();
        timeout(OFFSETS_TIMEOUT, admin.list_offsets(items))
    };
    // Ignore errors and timeouts. The affected partitions are shown without offsets, and the user
    // can find the cause with `cluster health`.
    let responses = join_all(by_leader.values().map(ask)).await.into_iter().flatten().flatten();
    responses.filter_map(|(name, listed)| Some((name, listed.ok()?))).collect_tree()
}

/// Returns the replicas that live brokers have taken out of service because of corruption or a disk
/// failure. Skips brokers that don't respond in time.
async fn out_of_service(admin: &Admin) -> BTreeSet<(u32, TopicPartition)> {
    let Ok(Ok(cluster)) = timeout(OFFSETS_TIMEOUT, admin.cluster()).await else {
        return BTreeSet::new();
    };
    let ask = async |broker: BrokerDescription| {
        let responses = timeout(OFFSETS_TIMEOUT, admin.out_of_service(&broker.address)).await;
        let out = responses.into_iter().flatten().flatten();
        out.map(|partition| (broker.id.0, partition)).collect::<Vec<_>>()
    };
    let live = cluster.brokers.into_iter().filter(|broker| broker.alive);
    join_all(live.map(ask)).await.into_iter().flatten().collect_tree()
}

impl PartitionView {
    pub(crate) fn named(&self, topic: &TopicName) -> TopicPartition {
        TopicPartition { topic: topic.clone(), partition: PartitionId(self.partition) }
    }
}

impl From<TopicDescription> for TopicView {
    fn from(topic: TopicDescription) -> Self {
        Self {
            name: topic.name.to_string(),
            id: topic.id.to_string(),
            created_ms: topic.created.0,
            replication_factor: topic.replication_factor(),
            mode: topic.write_restriction.unwrap_or_else(|| "writable".to_owned()),
            partitions: topic.partitions.into_iter().map(PartitionView::from).collect(),
            configs: topic.configs.into_iter().map(ConfigView::from).collect(),
        }
    }
}

impl From<PartitionDescription> for PartitionView {
    fn from(partition: PartitionDescription) -> Self {
        let ids = |brokers: Vec<BrokerId>| brokers.into_iter().map(|broker| broker.0).collect();
        Self {
            partition: partition.partition.0,
            leader: partition.leader.as_ref().map(|leader| leader.broker.0),
            leader_epoch: partition.leader.map(|leader| leader.epoch),
            replicas: ids(partition.replicas),
            live_replicas: ids(partition.alive_replicas),
            out_of_service: Vec::new(),
            is_under_replicated: partition.is_under_replicated,
            out_of_sync: ids(partition.out_of_sync_replicas),
            joining: ids(partition.joining_replicas),
            leaving: ids(partition.leaving_replicas),
            log_start: None,
            high_watermark: None,
            gaps: Gaps::default(),
        }
    }
}

impl From<ConfigEntry> for ConfigView {
    fn from(config: ConfigEntry) -> Self {
        let source = match config.source {
            ConfigSource::Default => "default",
            ConfigSource::Cluster => "cluster",
            ConfigSource::Topic => "topic",
            _ => "unknown",
        };
        Self { key: config.name, value: config.value, source }
    }
}
