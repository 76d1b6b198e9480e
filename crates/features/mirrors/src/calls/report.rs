//! The report of a promotion or a failover.

use tidelog_core::cluster::Cluster;
use tidelog_core::features::Internals;
use tidelog_core::{Core, Error};
use tidelog_metadata::{Machine, MoveReport};
use tidelog_proto::v1::{self, MirrorTopic, PromoteMirrorRequest};
use tidelog_types::inventory::Path;
use tidelog_types::sync::MutexExt;
use tidelog_types::{Timestamp, TopicId};

use crate::omissions::Omission;
use crate::sync::DEFINITIONS_INTERVAL;
use crate::{MirrorRuntime, move_reports, status};

/// The stored reports of a mirror, oldest first.
pub(super) fn stored(machine: &Machine, mirror: &str) -> Vec<v1::MoveReport> {
    let all = move_reports::of(machine, [Path::Promotion, Path::Failover]);
    all.filter(|report| report.source == mirror).map(move_reports::to_proto).collect()
}

/// Reports on `topics`, as their leaders have described them.
pub(super) fn of_topics(
    core: &Core,
    cluster: &Cluster,
    request: &PromoteMirrorRequest,
    topics: &[MirrorTopic],
) -> MoveReport {
    let path = if request.failover_gap.is_some() { Path::Failover } else { Path::Promotion };
    let mut report = move_reports::new(path, &request.name, 0, core.now());
    report.losses.extend(topics.iter().flat_map(losses));
    if path == Path::Failover {
        report.losses.extend(topics.iter().filter_map(lag));
        report.complete_to = complete_to(core, request, topics);
    }
    let omissions = Omission::all(&cluster.machine().ledger(&request.name));
    for omission in omissions.iter().filter(|omission| omission.concerns(&request.topics)) {
        if let Some(topic) = omission.topic_left_behind() {
            report.topics_left_behind.insert(topic.to_owned());
        } else if omission.is_problem() || !omission.item.is_empty() {
            report.losses.insert(omission.description.clone());
        }
    }
    report
}

/// Adds `report` to that of the promotion of the topics `ids`. A preview of a promotion has none yet.
pub(super) async fn publish(
    cluster: &Cluster,
    request: &PromoteMirrorRequest,
    ids: &[TopicId],
    mut report: MoveReport,
) -> Result<MoveReport, Error> {
    let machine = cluster.machine();
    let is_promoted = ids.iter().all(|id| machine.mirrors().copying(*id).is_none());
    // A repeated command finds the same revision.
    let revision = ids.iter().filter_map(|id| Some(machine.mirrors().mode(*id)?.revision)).max();
    report.id = revision.filter(|_| is_promoted).unwrap_or(0).into();
    if request.validate_only || report.id == 0 {
        return Ok(move_reports::merged(&machine, report));
    }
    move_reports::store(cluster, report).await
}

/// What a copy lacks besides its lag.
pub(super) fn losses(topic: &MirrorTopic) -> impl Iterator<Item = String> {
    let name = &topic.name;
    let stopped = (topic.state == status::STOPPED && !status::is_deleted(topic))
        .then(|| format!("the copy of topic {name} had stopped in {}", topic.problem));
    let lost = topic.partitions.iter().filter_map(move |partition| {
        let lost = partition.lost?;
        Some(format!(
            "{name}/{} lacks offsets {} to {}, which the source deleted before they were copied",
            partition.partition,
            lost.start,
            lost.end - 1
        ))
    });
    stopped.into_iter().chain(lost)
}

fn lag(topic: &MirrorTopic) -> Option<String> {
    // A count would differ between the calls of one failover, and so be listed twice.
    (topic.lag_records > 0 && !status::is_deleted(topic))
        .then(|| format!("topic {} lacks records that the source was known to have", topic.name))
}

/// The time up to which the copies have all records, also of partitions that the source has added.
fn complete_to(
    core: &Core,
    request: &PromoteMirrorRequest,
    topics: &[MirrorTopic],
) -> Option<Timestamp> {
    let copied = Timestamp(earliest(topics)?);
    let job = core.runtime::<MirrorRuntime>().jobs.locked().get(&request.name).cloned();
    let listed = job.and_then(|job| *job.topics_listed_at.locked());
    Some(copied.min(listed.unwrap_or(copied.saturating_sub(DEFINITIONS_INTERVAL))))
}

/// Leaves out the topics that the source has deleted, whose copies lack nothing.
fn earliest(topics: &[MirrorTopic]) -> Option<i64> {
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    partitions.filter(|partition| !partition.is_deleted).map(|it| it.complete_time_ms).min()?
}

#[cfg(test)]
mod tests {
    use tidelog_proto::v1::MirrorPartition;

    use super::*;
    use crate::samples::{partition, range, topic};

    #[test]
    fn a_report_names_a_stopped_copy_and_each_range_that_was_never_copied() {
        let lossy = MirrorPartition { lost: Some(range(10..20)), ..partition(0..100) };
        let mut topic = topic([partition(0..100), lossy]);
        let lost =
            "orders/1 lacks offsets 10 to 19, which the source deleted before they were copied";
        assert_eq!(Vec::from_iter(losses(&topic)), [lost]);
        (topic.state, topic.problem) = (status::STOPPED.into(), "partition 0".into());
        let stopped = "the copy of topic orders had stopped in partition 0";
        assert_eq!(Vec::from_iter(losses(&topic)), [stopped, lost]);
    }

    #[test]
    fn copies_are_as_complete_as_the_oldest_whose_original_exists() {
        let at = |complete_time_ms, is_deleted| MirrorPartition {
            complete_time_ms,
            is_deleted,
            ..partition(0..10)
        };
        for (why, other, expected) in [
            ("an older copy", at(Some(3), false), Some(3)),
            ("a first copy", at(None, false), None),
            ("a deleted topic", at(Some(3), true), Some(5)),
        ] {
            assert_eq!(earliest(&[topic([at(Some(5), false), other])]), expected, "{why}");
        }
    }
}
