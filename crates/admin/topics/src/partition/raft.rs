//! `tidelog partition raft`: shows the Raft state of each replica of a partition.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use futures_util::future::join_all;
use serde::Serialize;
use tidelog_client::admin::{Admin, RaftDescription, ReplicaDescription};
use tidelog_client::{BrokerId, Client, Error};
use tidelog_terminal::connection::{broker_addresses, connect, replicas};
use tidelog_terminal::{Column, Failure, Globals, Page, or_dash, with_sources};
use tidelog_types::{LogIndex, TopicPartition};
use tokio::time::timeout;

use super::args::RaftArgs;

/// The timeout per replica, so that a dead broker does not block the output.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of partitions whose Raft state is fetched from a broker in one request.
const PARTITIONS_PER_CALL: usize = 1_000;

/// A partition's Raft group, as reported by its replicas.
#[derive(Debug, Serialize)]
pub struct RaftGroupView {
    topic: String,
    partition: u32,
    leader: Option<u32>,
    term: Option<u64>,
    log_start: Option<u64>,
    high_watermark: Option<u64>,
    replicas: Vec<ReplicaView>,
}

/// A replica's own state, and the leader's view of its replication progress.
#[derive(Debug, Serialize)]
struct ReplicaView {
    broker: u32,
    role: &'static str,
    term: Option<u64>,
    last_index: Option<u64>,
    committed_index: Option<u64>,
    applied_index: Option<u64>,
    purged_index: Option<u64>,
    matched_index: Option<u64>,
    lag_entries: Option<u64>,
    problem: Option<String>,
}

const COLUMNS: &[Column] = &[
    Column::number("BROKER"),
    Column::text("ROLE"),
    Column::number("TERM"),
    Column::number("LAST"),
    Column::number("COMMITTED"),
    Column::number("APPLIED"),
    Column::number("PURGED").only_wide(),
    Column::number("MATCHED"),
    Column::number("LAG"),
    Column::text("PROBLEM"),
];

pub(super) async fn run(globals: &Globals, args: &RaftArgs) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let admin = client.admin();
    let name = &args.partition;
    let replicas = replicas(&admin, name).await?;
    let addresses = broker_addresses(&admin).await?;
    let partitions = std::slice::from_ref(name);
    let requests =
        replicas.iter().map(|id| describe_on_broker(&admin, *id, addresses.get(id), partitions));
    let responses: Vec<_> =
        join_all(requests).await.into_iter().flatten().map(|(_, it)| it).collect();
    let group = RaftGroupView::new(name, &responses);
    globals.output().item("partition.raft", &group, |_| group.page())?;
    Ok(ExitCode::SUCCESS)
}

/// Describes the Raft groups of all partitions, batching the requests to each broker.
pub async fn describe_all(client: &Client) -> Result<Vec<RaftGroupView>, Failure> {
    let admin = client.admin();
    let names = admin.list_topics().await?.into_iter().map(|topic| topic.name);
    let mut on: BTreeMap<BrokerId, Vec<TopicPartition>> = BTreeMap::new();
    for (name, topic) in admin.describe_topics(names).await? {
        // Skip a topic that was just deleted or cannot be described. `debug bundle`, the only
        // caller, reports that error in cluster/topics.json.
        for info in topic.iter().flat_map(|topic| &topic.partitions) {
            for replica in &info.replicas {
                let partition = TopicPartition { topic: name.clone(), partition: info.partition };
                on.entry(*replica).or_default().push(partition);
            }
        }
    }
    let addresses = broker_addresses(&admin).await?;
    let requests = on
        .iter()
        .map(|(id, partitions)| describe_on_broker(&admin, *id, addresses.get(id), partitions));
    let mut responses: BTreeMap<TopicPartition, Vec<Response>> = BTreeMap::new();
    for (partition, response) in join_all(requests).await.into_iter().flatten() {
        responses.entry(partition).or_default().push(response);
    }
    Ok(responses.iter().map(|(name, responses)| RaftGroupView::new(name, responses)).collect())
}

async fn describe_on_broker(
    admin: &Admin,
    id: BrokerId,
    address: Option<&String>,
    partitions: &[TopicPartition],
) -> Vec<(TopicPartition, Response)> {
    let mut reported = Vec::with_capacity(partitions.len());
    for some in partitions.chunks(PARTITIONS_PER_CALL) {
        let problem = match address {
            None => "the broker's address is unknown".to_owned(),
            Some(address) => {
                let call = admin.describe_rafts_at(address, some.to_vec());
                match timeout(REPLICA_TIMEOUT, call).await {
                    Ok(Ok(responses)) => {
                        let response = |(partition, info): (_, Result<_, Error>)| {
                            (partition, (id, info.map_err(|error| with_sources(&error))))
                        };
                        reported.extend(responses.into_iter().map(response));
                        continue;
                    }
                    Ok(Err(error)) => with_sources(&error),
                    Err(_) => format!("no response within {} s", REPLICA_TIMEOUT.as_secs()),
                }
            }
        };
        reported
            .extend(some.iter().map(|partition| (partition.clone(), (id, Err(problem.clone())))));
    }
    reported
}

/// A replica's Raft state, or the reason why it could not be fetched.
type Response = (BrokerId, Result<RaftDescription, String>);

impl RaftGroupView {
    fn new(name: &TopicPartition, responses: &[Response]) -> Self {
        let reported = || responses.iter().filter_map(|(_, reported)| reported.as_ref().ok());
        // If two replicas claim to be leader, the one with the higher term is the current one.
        let leader = reported().filter(|info| info.leads).max_by_key(|info| info.term);
        let newest = leader.or_else(|| reported().max_by_key(|info| info.term));
        let replica = |(id, reported): &Response| {
            let known = leader.and_then(|info| info.replicas.iter().find(|r| r.broker == *id));
            ReplicaView::new(*id, reported, known, leader.map(|info| info.answered_by))
        };
        Self {
            topic: name.topic.to_string(),
            partition: name.partition.0,
            leader: newest.and_then(|info| info.leader).map(|broker| broker.0),
            term: newest.map(|info| info.term.0),
            log_start: newest.map(|info| info.log_start.0),
            high_watermark: newest.map(|info| info.high_watermark.0),
            replicas: responses.iter().map(replica).collect(),
        }
    }

    fn page(&self) -> Page {
        Page::new()
            .properties([
                ("partition", format!("{}/{}", self.topic, self.partition)),
                ("leader", or_dash(self.leader)),
                ("term", or_dash(self.term)),
                ("log start", or_dash(self.log_start)),
                ("high watermark", or_dash(self.high_watermark)),
            ])
            .table(COLUMNS, self.replicas.iter().map(ReplicaView::cells))
    }
}

impl ReplicaView {
    fn new(
        id: BrokerId,
        reported: &Result<RaftDescription, String>,
        known: Option<&ReplicaDescription>,
        leader: Option<BrokerId>,
    ) -> Self {
        let own = reported.as_ref().ok();
        let index =
            |of: fn(&RaftDescription) -> Option<LogIndex>| own.and_then(of).map(|index| index.0);
        let role = match (leader == Some(id), known.is_none_or(|replica| replica.voter)) {
            (true, _) => "leader",
            (false, true) => "follower",
            (false, false) => "learner",
        };
        Self {
            broker: id.0,
            role,
            term: own.map(|info| info.term.0),
            last_index: index(|info| info.last_log),
            committed_index: index(|info| info.committed),
            applied_index: index(|info| info.applied),
            purged_index: index(|info| info.purged),
            matched_index: known.and_then(|replica| replica.matched).map(|index| index.0),
            lag_entries: known.and_then(|replica| replica.lag_entries),
            problem: match reported {
                Ok(info) => info.quarantined.as_ref().map(|why| format!("quarantined: {why}")),
                Err(problem) => Some(problem.clone()),
            },
        }
    }

    fn cells(&self) -> Vec<String> {
        vec![
            self.broker.to_string(),
            self.role.to_owned(),
            or_dash(self.term),
            or_dash(self.last_index),
            or_dash(self.committed_index),
            or_dash(self.applied_index),
            or_dash(self.purged_index),
            or_dash(self.matched_index),
            or_dash(self.lag_entries),
            self.problem.clone().unwrap_or_default(),
        ]
    }
}
