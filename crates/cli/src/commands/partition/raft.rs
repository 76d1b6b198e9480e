//! `tidelog partition raft`: shows the Raft state of each replica of a partition.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use futures_util::future::join_all;
use serde::Serialize;
use tidelog_client::admin::{Admin, RaftFacts, ReplicaFacts};
use tidelog_client::{BrokerId, Client, Error};
use tidelog_types::{LogIndex, TopicPartition};
use tokio::time::timeout;

use super::args::RaftArgs;
use crate::connection::{connect, replicas};
use crate::terminal::{Column, Failure, Globals, Page, chain, or_dash};

/// The timeout per replica, so that a dead broker does not block the output.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of partitions in one request.
const PARTITIONS_PER_CALL: usize = 1_000;

/// A partition's Raft group, as reported by its replicas.
#[derive(Debug, Serialize)]
pub(crate) struct GroupView {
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
    let brokers = admin.cluster().await?.brokers;
    let address = |id: &BrokerId| {
        brokers.iter().find(|broker| broker.id == *id).map(|broker| broker.address.clone())
    };
    let partitions = std::slice::from_ref(name);
    let asked = replicas.iter().map(|id| ask_for_many(&admin, *id, address(id), partitions));
    let answers: Vec<_> = join_all(asked).await.into_iter().flatten().map(|(_, it)| it).collect();
    let group = GroupView::new(name, &answers);
    globals.output().item("partition.raft", &group, |_| group.page())?;
    Ok(ExitCode::SUCCESS)
}

/// Describes the Raft groups of all partitions, batching the requests to each broker.
pub(crate) async fn look_at_all(client: &Client) -> Result<Vec<GroupView>, Failure> {
    let admin = client.admin();
    let names = admin.list_topics().await?.into_iter().map(|topic| topic.name);
    let mut on: BTreeMap<BrokerId, Vec<TopicPartition>> = BTreeMap::new();
    for (name, topic) in admin.describe_topics(names).await? {
        // Skip a topic that was just deleted or cannot be described: the bundle's topic section
        // reports it.
        for facts in topic.iter().flat_map(|topic| &topic.partitions) {
            for replica in &facts.replicas {
                let partition = TopicPartition { topic: name.clone(), partition: facts.partition };
                on.entry(*replica).or_default().push(partition);
            }
        }
    }
    let brokers = admin.cluster().await?.brokers;
    let address = |id: BrokerId| {
        brokers.iter().find(|broker| broker.id == id).map(|broker| broker.address.clone())
    };
    let asked =
        on.iter().map(|(id, partitions)| ask_for_many(&admin, *id, address(*id), partitions));
    let mut answers: BTreeMap<TopicPartition, Vec<Answer>> = BTreeMap::new();
    for (partition, answer) in join_all(asked).await.into_iter().flatten() {
        answers.entry(partition).or_default().push(answer);
    }
    Ok(answers.iter().map(|(name, answers)| GroupView::new(name, answers)).collect())
}

async fn ask_for_many(
    admin: &Admin,
    id: BrokerId,
    address: Option<String>,
    partitions: &[TopicPartition],
) -> Vec<(TopicPartition, Answer)> {
    let mut told = Vec::with_capacity(partitions.len());
    for some in partitions.chunks(PARTITIONS_PER_CALL) {
        let problem = match &address {
            None => "the broker's address is unknown".to_owned(),
            Some(address) => {
                let call = admin.describe_rafts_at(address, some.to_vec());
                match timeout(REPLICA_TIMEOUT, call).await {
                    Ok(Ok(answers)) => {
                        let answer = |(partition, facts): (_, Result<_, Error>)| {
                            (partition, (id, facts.map_err(|error| chain(&error))))
                        };
                        told.extend(answers.into_iter().map(answer));
                        continue;
                    }
                    Ok(Err(error)) => chain(&error),
                    Err(_) => format!("no response within {} s", REPLICA_TIMEOUT.as_secs()),
                }
            }
        };
        told.extend(some.iter().map(|partition| (partition.clone(), (id, Err(problem.clone())))));
    }
    told
}

/// A replica's Raft state, or the reason why it could not be fetched.
type Answer = (BrokerId, Result<RaftFacts, String>);

impl GroupView {
    fn new(name: &TopicPartition, answers: &[Answer]) -> Self {
        let told = || answers.iter().filter_map(|(_, told)| told.as_ref().ok());
        // If two replicas claim to be leader, the one with the higher term is the current one.
        let leader = told().filter(|facts| facts.leads).max_by_key(|facts| facts.term);
        let newest = leader.or_else(|| told().max_by_key(|facts| facts.term));
        let replica = |(id, told): &Answer| {
            let known = leader.and_then(|facts| facts.replicas.iter().find(|r| r.broker == *id));
            ReplicaView::new(*id, told, known, leader.map(|facts| facts.answered_by))
        };
        Self {
            topic: name.topic.to_string(),
            partition: name.partition.0,
            leader: newest.and_then(|facts| facts.leader).map(|broker| broker.0),
            term: newest.map(|facts| facts.term.0),
            log_start: newest.map(|facts| facts.log_start.0),
            high_watermark: newest.map(|facts| facts.high_watermark.0),
            replicas: answers.iter().map(replica).collect(),
        }
    }

    fn page(&self) -> Page {
        Page::new()
            .facts([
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
        told: &Result<RaftFacts, String>,
        known: Option<&ReplicaFacts>,
        leader: Option<BrokerId>,
    ) -> Self {
        let own = told.as_ref().ok();
        let index = |of: fn(&RaftFacts) -> Option<LogIndex>| own.and_then(of).map(|index| index.0);
        let role = match (leader == Some(id), known.is_none_or(|replica| replica.voter)) {
            (true, _) => "leader",
            (false, true) => "follower",
            (false, false) => "learner",
        };
        Self {
            broker: id.0,
            role,
            term: own.map(|facts| facts.term.0),
            last_index: index(|facts| facts.last_log),
            committed_index: index(|facts| facts.committed),
            applied_index: index(|facts| facts.applied),
            purged_index: index(|facts| facts.purged),
            matched_index: known.and_then(|replica| replica.matched).map(|index| index.0),
            lag_entries: known.and_then(|replica| replica.lag_entries),
            problem: match told {
                Ok(facts) => facts.quarantined.as_ref().map(|why| format!("quarantined: {why}")),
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
