//! The report of a restore, and the rewind that can follow it.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_core::Error;
use tidelog_metadata::{Machine, MoveReport};
use tidelog_mirrors::{SafeOffsets, move_reports, rewind_groups, status};
use tidelog_state::ClusterId;
use tidelog_types::inventory::Path;
use tidelog_types::{AUDIT_TOPIC, CollectTree, ErrorCode, RaftGroupId, Tree};

use super::backup;
use super::offsets::{Rewind, rewind_to};
use super::preview::{ClusterPreview, TopicPreview};
use crate::store::Context;
use crate::{StoreError, call_failed};

const PATHS: [Path; 2] = [Path::ClusterRestore, Path::TopicRestore];

/// The stored reports of restores, oldest first.
pub(crate) fn all(machine: &Machine) -> impl Iterator<Item = &MoveReport> {
    move_reports::of(machine, PATHS)
}

/// The stored report of the restore of cluster `lost`.
pub(crate) fn stored(machine: &Machine, lost: ClusterId) -> Option<MoveReport> {
    all(machine).find(|report| report.id == lost.0).cloned()
}

/// `earlier` has the groups' offsets at the complete time.
pub(crate) fn of_cluster(
    cx: &Context,
    lost: ClusterId,
    preview: &ClusterPreview,
    earlier: &Rewind,
) -> MoveReport {
    let mut report = move_reports::new(Path::ClusterRestore, lost, lost.0, cx.core.now());
    report.complete_to = preview.complete_to();
    report.losses.extend(preview.losses());
    let is_left_behind = |topic: &&TopicPreview| {
        !preview.metadata.tier_policy(topic.id).is_backed_up() && topic.summary.name != AUDIT_TOPIC
    };
    let left_behind = preview.topics.iter().filter(is_left_behind);
    report.topics_left_behind.extend(left_behind.map(|topic| topic.summary.name.clone()));
    report.groups_ahead = groups_ahead(preview, earlier);
    report
}

/// The groups for which a rewind would repeat a record.
fn groups_ahead(preview: &ClusterPreview, earlier: &Rewind) -> BTreeSet<String> {
    let topics = BTreeMap::from_items(preview.topics.iter().map(|topic| (topic.id, topic)));
    let groups = preview.coordinators.iter().flat_map(|coordinator| coordinator.groups());
    let ahead = groups.filter(|(name, group)| {
        let earlier = earlier.offsets(name).unwrap_or_default();
        group.offsets().any(|(at, committed)| {
            topics.get(&at.0).and_then(|topic| topic.offsets(at.1)).is_some_and(|restored| {
                let safe =
                    rewind_to(committed.offset, Some(earlier.get(at).copied()), restored.start);
                safe < committed.offset.min(restored.end)
            })
        })
    });
    ahead.map(|(name, _)| name.to_string()).collect_tree()
}

/// Adds the damage that a partition's leader has met to the report of its restore.
pub(crate) async fn add_losses(
    cx: &Context,
    group: RaftGroupId,
    losses: Vec<String>,
) -> Result<(), StoreError> {
    let machine = cx.cluster.machine();
    let lost = machine.tiering().restored_from();
    let find = |id| all(&machine).find(|report| report.id == id).cloned();
    let report = find(group.topic.0).or_else(|| find(lost?.0));
    let Some((mut report, topic)) = report.zip(machine.topic(group.topic)) else { return Ok(()) };
    let named = |loss| format!("{}/{}: {loss}", topic.name, group.partition);
    report.losses.extend(losses.into_iter().map(named));
    move_reports::store(&cx.cluster, report).await.map(drop).map_err(call_failed)
}

/// Gives the groups of a finished restore their offsets of the complete time.
pub(crate) async fn rewind(
    cx: &Context,
    lost: ClusterId,
    mut report: MoveReport,
    validate_only: bool,
) -> Result<MoveReport, Error> {
    let machine = cx.cluster.machine();
    if machine.tiering().is_restoring_cluster() {
        let message = "the running restore does not rewind the groups: pass --rewind-groups=false to wait for it, and then run this command again";
        return Err(Error::new(ErrorCode::ConditionFailed, message));
    }
    let safe = safe_offsets(cx, lost, &report).await;
    let safe = safe.map_err(|err| Error::new(ErrorCode::RemoteStorageFailed, err.to_string()))?;
    let names = BTreeSet::from_items(safe.values().flat_map(BTreeMap::keys));
    let ids = Vec::from_iter(names.iter().filter_map(|name| Some(machine.topic_by_name(name)?.id)));
    let topics = status::survey(&cx.core, &cx.cluster, "", &ids).await.topics;
    if let Some(topic) =
        topics.iter().find(|topic| topic.partitions.iter().any(|it| it.log.is_none()))
    {
        let message = format!("cannot rewind the groups: topic {}, {}", topic.name, topic.problem);
        return Err(Error::new(ErrorCode::LeaderNotAvailable, message));
    }
    let mut obstacles = Vec::new();
    for (group, obstacle) in rewind_groups(&cx.core, &safe, &topics, validate_only).await? {
        if obstacle.is_empty() {
            report.groups_rewound.insert(group);
        } else if !report.groups_rewound.contains(&group) {
            obstacles.push(format!("{group}, because {obstacle}"));
        }
    }
    if validate_only {
        return Ok(move_reports::merged(&machine, report));
    }
    let report = move_reports::store(&cx.cluster, report).await?;
    let text = "stop these groups and run the command again, or use `tidelog group seek` and --rewind-groups=false";
    match super::notes::listing(text, obstacles.into_iter()) {
        Some(list) => {
            Err(Error::new(ErrorCode::ConditionFailed, format!("cannot rewind all groups: {list}")))
        }
        None => Ok(report),
    }
}

/// The offsets that the groups of cluster `lost` had at the complete time.
async fn safe_offsets(
    cx: &Context,
    lost: ClusterId,
    report: &MoveReport,
) -> Result<SafeOffsets, StoreError> {
    let machine = cx.cluster.machine();
    let earlier = Rewind::read(cx, lost, report.complete_to).await?;
    let mut safe = SafeOffsets::new();
    for coordinator in backup::coordinators(cx, lost, None).await? {
        for (name, group) in coordinator.groups() {
            let Some(earlier) = earlier.offsets(name) else { continue };
            let topics = safe.entry(name.to_string()).or_default();
            for (at @ (topic, partition), _) in group.offsets() {
                if let Some(topic) = machine.topic(*topic) {
                    let offset = earlier.get(at).map(|offset| (partition.0, offset.to_wire()));
                    topics.entry(topic.name.to_string()).or_default().extend(offset);
                }
            }
        }
    }
    Ok(safe)
}
