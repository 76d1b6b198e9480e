//! Collects the state of a mirror from the partitions' leaders and the controller.

use std::time::Duration;

use prost::Message;
use tidelog_core::Core;
use tidelog_core::cluster::Cluster;
use tidelog_core::cluster::hosted::can_serve;
use tidelog_core::features::Internals;
use tidelog_metadata::{Machine, Topic};
use tidelog_proto::v1::{self, MirrorPartition, MirrorTopic, ReportMirrorRequest};
use tidelog_raft::Partition;
use tidelog_state::partition::WriteMode;
use tidelog_types::sync::MutexExt;
use tidelog_types::{Offset, PartitionId, RaftGroupId, TopicId};
use tokio::time::{Instant, sleep};

use crate::MirrorRuntime;
use crate::omissions::Omission;
use crate::source::says_gone;

const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a call waits for a new write mode to be in force, and how often it asks.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
const SETTLE_INTERVAL: Duration = Duration::from_millis(50);
/// An idle fetch takes half a second. A complete copy whose last response is newer than this has no lag.
const FRESH_MS: u64 = 2_000;

/// How much older than its arrival the end in a source's response is assumed to be.
const RESPONSE_AGE: Duration = Duration::from_secs(1);

pub(crate) const PROMOTED: &str = "promoted";
pub(crate) const PROMOTING: &str = "promoting";
pub(crate) const READ_ONLY: &str = "read-only";
pub(crate) const STOPPED: &str = "stopped";

/// This broker's part of the status: the partitions that it leads and, on the controller, the state of
/// the mirror's job.
pub(crate) fn local(core: &Core, cluster: &Cluster, name: &str, topics: &[TopicId]) -> v1::Mirror {
    let machine = cluster.machine();
    let topic = |id: &TopicId| {
        let Some(topic) = machine.topic(*id) else { return MirrorTopic::default() };
        let led = (0..topic.partitions.len() as u32).filter_map(|number| {
            let replica = cluster.hosted.find(RaftGroupId::new(*id, PartitionId(number)))?;
            replica.leadership().filter(can_serve)?;
            Some(of_partition(core, replica.partition()?))
        });
        MirrorTopic {
            name: topic.name.to_string(),
            partitions: led.collect(),
            ..Default::default()
        }
    };
    let job = core.runtime::<MirrorRuntime>().jobs.locked().get(name).cloned();
    let is_controller = cluster.controller() == Some(cluster.me);
    let omissions =
        if is_controller { Omission::all(&cluster.machine().ledger(name)) } else { Vec::new() };
    let notes = omissions.iter().filter(|omission| job.is_none() || !omission.is_problem());
    v1::Mirror {
        topics: topics.iter().map(topic).collect(),
        notes: notes.map(Omission::text).collect(),
        left_out: omissions.into_iter().map(Omission::into_proto).collect(),
        ..job.map(|job| job.status()).unwrap_or_default()
    }
}

/// Asks all live brokers. The result has those of `topics` that exist, sorted by name.
pub async fn survey(core: &Core, cluster: &Cluster, name: &str, topics: &[TopicId]) -> v1::Mirror {
    let request = &ReportMirrorRequest {
        name: name.to_owned(),
        topic_ids: topics.iter().map(TopicId::to_string).collect(),
    };
    let own = local(core, cluster, name, topics);
    let replies = cluster.ask_all(cluster.live_brokers(), request, REPORT_TIMEOUT).await;
    let mut mirror =
        v1::Mirror { name: name.to_owned(), problems: replies.problems(), ..Default::default() };
    let mut reported = vec![Vec::new(); topics.len()];
    let others =
        replies.responses.into_values().flat_map(|response| v1::Mirror::decode(response.mirror));
    for report in others.chain([own]) {
        mirror.problems.extend(report.problems);
        mirror.notes.extend(report.notes);
        mirror.left_out.extend(report.left_out);
        mirror.offsets_age_ms = mirror.offsets_age_ms.or(report.offsets_age_ms);
        reported
            .iter_mut()
            .zip(report.topics)
            .for_each(|(all, topic)| all.extend(topic.partitions));
    }
    let machine = cluster.machine();
    let known = topics
        .iter()
        .zip(reported)
        .filter_map(|(id, partitions)| Some(of_topic(&machine, machine.topic(*id)?, partitions)));
    mirror.topics = known.collect();
    mirror.topics.sort_by(|a, b| a.name.cmp(&b.name));
    mirror
}

/// Waits a few seconds for the write modes of `topics` to be in force. Returns their status, and what
/// is still missing or an empty string.
pub(crate) async fn settle(
    core: &Core,
    cluster: &Cluster,
    topics: &[TopicId],
) -> (Vec<MirrorTopic>, String) {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    loop {
        let topics = survey(core, cluster, "", topics).await.topics;
        let machine = cluster.machine();
        let waiting_for = topics.iter().find_map(|topic| {
            let revision = machine.mirrors().mode(topic.topic_id.parse().ok()?)?.revision;
            let late = topic.partitions.iter().find(|partition| partition.revision < revision)?;
            let reason = if late.problem.is_empty() {
                "its leader has not applied the change"
            } else {
                &late.problem
            };
            Some(format!("{}/{}: {reason}", topic.name, late.partition))
        });
        if waiting_for.is_none() || Instant::now() >= deadline {
            return (topics, waiting_for.unwrap_or_default());
        }
        sleep(SETTLE_INTERVAL).await;
    }
}

fn of_partition(core: &Core, partition: &Partition) -> MirrorPartition {
    let progress = partition.watermarks().progress;
    let transactions = partition.transactions();
    let writes = partition.write_state();
    let end = progress.high_watermark;

    let is_mirror = writes.mode == WriteMode::Mirror;
    let seen = core
        .runtime::<MirrorRuntime>()
        .observations
        .locked()
        .get(&partition.group())
        .filter(|_| is_mirror)
        .cloned();
    let seen = seen.unwrap_or_default();
    let caught_up = seen.caught_up.max(writes.source.caught_up);
    let own_end = if is_mirror { writes.mirrored_from } else { end };
    let copied = if is_mirror { end } else { writes.handover.start };
    let source_end =
        seen.end.map_or(Offset::ZERO, |(end, _)| end).max(writes.source.end).max(copied);
    let has_transaction = writes.mode == WriteMode::ReadOnly && !transactions.open().is_empty();
    let problem_ms =
        seen.problem.as_ref().map_or(0, |(_, since)| since.elapsed().as_millis() as u64);
    // A saved time says when the copy began until the copy has reached the end that was saved with it.
    let saved = writes.source.caught_up.filter(|_| copied >= writes.source.end);
    let complete_to = seen.complete_to.or(saved.map(|time| time.saturating_sub(RESPONSE_AGE)));
    let problem = match seen.problem {
        _ if has_transaction => "a transaction is still open".to_owned(),
        Some((problem, _)) if writes.source.stop.is_empty() => problem,
        _ => writes.source.stop.clone(),
    };
    let lag_ms = caught_up.map(|time| core.now().0.saturating_sub(time.0).max(0).unsigned_abs());
    let is_complete = source_end == copied && problem.is_empty();
    MirrorPartition {
        partition: partition.group().partition.0,
        log: Some((progress.log_start..end).into()),
        records_end: writes.gaps.records_end(transactions.records_end(own_end)).to_wire(),
        source_end: caught_up.map(|_| source_end.to_wire()),
        lag_records: source_end.0 - copied.0,
        lag_ms: lag_ms.map(|ms| if is_complete && ms < FRESH_MS { 0 } else { ms }),
        quiet_ms: seen
            .end
            .filter(|(seen, _)| *seen == end)
            .map_or(0, |(_, since)| since.elapsed().as_millis() as u64),
        is_deleted: says_gone(&problem),
        problem,
        problem_ms,
        complete_time_ms: complete_to.map(|time| time.0),
        lost_time_ms: writes.source.lost.as_ref().map_or(0, |(_, time)| time.0),
        is_stopped: !writes.source.stop.is_empty(),
        lost: writes.source.lost.clone().map(|(offsets, _)| offsets.into()),
        handover: (!is_mirror).then(|| writes.handover.clone().into()),
        revision: if !has_transaction && end >= writes.settled_at { writes.revision } else { 0 },
    }
}

fn of_topic(machine: &Machine, topic: &Topic, reported: Vec<MirrorPartition>) -> MirrorTopic {
    let offline = |partition| MirrorPartition {
        partition,
        problem: "it has no leader in this cluster".to_owned(),
        ..Default::default()
    };
    let mut partitions: Vec<_> = (0..topic.partitions.len() as u32).map(offline).collect();
    // A deposed leader may report too.
    let progress = |report: &MirrorPartition| (report.log.map(|log| log.end), report.revision);
    for report in reported {
        if let Some(known) = partitions
            .get_mut(report.partition as usize)
            .filter(|known| progress(known) <= progress(&report))
        {
            *known = report;
        }
    }
    let mode = machine.mirrors().mode(topic.id).cloned().unwrap_or_default();
    let worst = partitions
        .iter()
        .filter(|partition| !partition.problem.is_empty())
        .min_by_key(|partition| !partition.is_stopped);
    let state = match machine.mirrors().copying(topic.id) {
        Some(_) if worst.is_some_and(|worst| worst.is_stopped) => STOPPED,
        Some((_, mirror)) if mirror.is_paused => "paused",
        Some(_) if worst.is_some() => "waiting",
        Some(_) => "copying",
        None if mode.mode == WriteMode::ReadOnly => READ_ONLY,
        None if partitions.iter().any(|partition| partition.revision < mode.revision) => PROMOTING,
        None => PROMOTED,
    };
    let longest =
        partitions.iter().try_fold(0, |longest, partition| Some(partition.lag_ms?.max(longest)));
    MirrorTopic {
        name: topic.name.to_string(),
        topic_id: topic.id.to_string(),
        source_topic_id: TopicId(mode.source_id).to_string(),
        state: state.to_owned(),
        lag_records: partitions.iter().map(|partition| partition.lag_records).sum(),
        lag_ms: longest.filter(|_| mode.mode == WriteMode::Mirror),
        problem: worst
            .map(|worst| format!("partition {}: {}", worst.partition, worst.problem))
            .unwrap_or_default(),
        partitions,
    }
}

/// The id of `topic` at the source, or 0 if the source has no topic ids.
pub(crate) fn source_id(topic: &v1::MirrorTopic) -> u128 {
    topic.source_topic_id.parse().map_or(0, |TopicId(id)| id)
}

/// Whether the copy of `topic` has stopped because the source has deleted its original.
pub(crate) fn is_deleted(topic: &v1::MirrorTopic) -> bool {
    topic.partitions.iter().any(|partition| partition.is_stopped && partition.is_deleted)
}
