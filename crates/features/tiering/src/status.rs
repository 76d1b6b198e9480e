//! Collects the state of tiered partitions from their replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use prost::Message;
use tidelog_core::Core;
use tidelog_core::cluster::Cluster;
use tidelog_core::cluster::hosted::can_serve;
use tidelog_core::features::Internals;
use tidelog_metadata::{Machine, TierPolicy};
use tidelog_proto::v1::{
    RemotePartition, RemoteReplica, ReportRemoteRequest, ReportRemoteResponse,
};
use tidelog_raft::Partition;
use tidelog_types::sync::MutexExt;
use tidelog_types::{BrokerId, LogIndex, PartitionId, RaftGroupId, TopicId, Tree};

use crate::store::is_tiered;
use crate::{TieringRuntime, health};

const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The reports of all brokers that have responded.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    replicas: BTreeMap<RaftGroupId, Vec<Report>>,
    pub(crate) problems: Vec<String>,
}

/// The report of one replica.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) broker: BrokerId,
    pub(crate) revision: LogIndex,
    pub(crate) partition: RemotePartition,
    is_leader: bool,
}

impl Survey {
    pub(crate) fn of(&self, group: RaftGroupId) -> &[Report] {
        self.replicas.get(&group).map_or(&[], Vec::as_slice)
    }

    /// The leader's report. A deposed leader may report too.
    pub(crate) fn leader(&self, group: RaftGroupId) -> Option<&RemotePartition> {
        let leaders = self.of(group).iter().filter(|report| report.is_leader);
        leaders.max_by_key(|report| report.revision).map(|report| &report.partition)
    }

    /// The leader's report, with a follower's problem if the leader has none.
    pub(crate) fn partition(&self, group: RaftGroupId) -> RemotePartition {
        let offline = || RemotePartition {
            partition: group.partition.0,
            problem: "it has no leader".to_owned(),
            ..Default::default()
        };
        let mut partition = self.leader(group).cloned().unwrap_or_else(offline);
        if partition.problem.is_empty()
            && let Some(other) =
                self.of(group).iter().find(|report| !report.partition.problem.is_empty())
        {
            partition.problem = format!("broker {}: {}", other.broker, other.partition.problem);
        }
        partition
    }

    fn add(&mut self, broker: BrokerId, topics: &[TopicId], response: ReportRemoteResponse) {
        self.problems
            .extend(response.problems.iter().map(|problem| format!("broker {broker}: {problem}")));
        for RemoteReplica { topic, partition, is_leader, revision } in response.replicas {
            if let Some((topic, partition)) =
                topics.get(topic as usize).zip(RemotePartition::decode(partition).ok())
            {
                let group = RaftGroupId::new(*topic, PartitionId(partition.partition));
                self.replicas.entry(group).or_default().push(Report {
                    broker,
                    revision: LogIndex(revision),
                    partition,
                    is_leader,
                });
            }
        }
    }
}

/// Asks all live brokers about their replicas of `topics`.
pub(crate) fn survey<'a>(
    core: &'a Core,
    cluster: &'a Cluster,
    topics: &'a [TopicId],
) -> BoxFuture<'a, Survey> {
    async move {
        let request = &ReportRemoteRequest {
            topic_ids: topics.iter().map(TopicId::to_string).collect(),
            tasks: Vec::new(),
        };
        let mut replies = cluster.ask_all(cluster.live_brokers(), request, REPORT_TIMEOUT).await;
        replies.responses.insert(cluster.me.broker, local(core, cluster, topics));
        let mut survey = Survey { problems: replies.problems(), ..Survey::default() };
        for (broker, response) in replies.responses {
            survey.add(broker, topics, response);
        }
        survey
    }
    .boxed()
}

/// This broker's part of a survey.
pub(crate) fn local(core: &Core, cluster: &Cluster, topics: &[TopicId]) -> ReportRemoteResponse {
    let machine = cluster.machine();
    let positions = BTreeMap::from_items(topics.iter().zip(0..));
    let replicas = cluster.hosted.all().into_iter().filter_map(|replica| {
        let topic = *positions.get(&replica.group.topic)?;
        let partition = replica.partition()?;
        // Read this first: the local start is final only after a revision that closes the archive.
        let revision = partition.archive().revision.0;
        let mut report = of_replica(core, &machine, partition);
        report.problem = health::of_replica(core, &machine, &replica).unwrap_or_default();
        Some(RemoteReplica {
            topic,
            partition: report.encode_to_vec().into(),
            is_leader: can_serve(&replica.leadership()?),
            revision,
        })
    });
    ReportRemoteResponse {
        replicas: replicas.collect(),
        problems: core.runtime::<TieringRuntime>().problems.all(),
    }
}

/// The tiered partitions that this broker leads.
pub(crate) fn led(core: &Core, cluster: &Cluster) -> Vec<(TierPolicy, RemotePartition)> {
    let machine = cluster.machine();
    let led = cluster
        .hosted
        .all()
        .into_iter()
        .filter(|replica| is_tiered(&machine, replica) && replica.leads());
    led.filter_map(|replica| {
        Some((
            machine.tier_policy(replica.group.topic),
            of_replica(core, &machine, replica.partition()?),
        ))
    })
    .collect()
}

fn of_replica(core: &Core, machine: &Machine, partition: &Partition) -> RemotePartition {
    let group = partition.group();
    let now = core.now();
    let progress = partition.watermarks().progress;
    let writes = partition.write_state();
    let archive = partition.archive();
    let end = archive.extent.end.max(progress.log_start);
    let oldest = core
        .runtime::<TieringRuntime>()
        .workers
        .locked()
        .get(&group)
        .and_then(|worker| *worker.oldest.locked());
    let is_filled =
        machine.mirrors().mode(group.topic).is_some_and(|mode| writes.revision >= mode.revision)
            && progress.high_watermark >= writes.settled_at;
    let complete_to = if end >= progress.high_watermark {
        now
    } else {
        oldest
            .and_then(|oldest| oldest.appended)
            .unwrap_or_default()
            .max(archive.extent.last_append)
    };
    RemotePartition {
        partition: group.partition.0,
        complete_time_ms: archive.manifest.map(|_| complete_to.0),
        manifest_end: archive.extent.end.0,
        remote: Some((progress.log_start..end).into()),
        local: Some((partition.local_start()..progress.high_watermark).into()),
        remote_bytes: archive.extent.bytes,
        objects: archive.objects,
        local_bytes: partition.log_bytes(),
        pending_bytes: if machine.tier_policy(group.topic).is_backed_up() {
            partition.bytes_from(end)
        } else {
            0
        },
        lag_ms: oldest.map_or(0, |oldest| oldest.age().as_millis() as u64),
        problem: String::new(),
        is_restoring: machine.tiering().restoring().contains(&group.topic) && !is_filled,
    }
}
