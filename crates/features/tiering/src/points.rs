//! Uploads the [`RecoveryPoints`] every `remote.offsets_every`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tidelog_core::cluster::hosted::can_serve;
use tidelog_core::features::Internals;
use tidelog_metadata::TierMode;
use tidelog_proto::v1::RemotePartition;
use tidelog_remote::Folder;
use tidelog_state::archive::{RecoveryPoint, RecoveryPoints};
use tidelog_types::{Offset, PartitionId, RaftGroupId, Timestamp};
use tokio::time::Instant;

use crate::intent::Intent;
use crate::schedule::{Task, Turn};
use crate::snapshots::{self, Series};
use crate::store::{Context, damage};
use crate::{StoreError, TieringRuntime, status};

const TICK: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Runs until the broker stops. It works while the broker is the controller.
pub(crate) async fn back_up(cx: &Context) {
    let mut series = None;
    let mut has_failed = false;
    let mut due = Instant::now();
    loop {
        let turn = Task::Points.next_turn(cx, TICK).await;
        if turn.is_requested() || series.is_none() && !has_failed || due <= Instant::now() {
            due = Instant::now() + cx.core.config.remote.offsets_every.0;
            let step = step(cx, series, &turn).await;
            has_failed = step.is_err();
            if has_failed {
                due = due.min(Instant::now() + RETRY_DELAY);
            }
            series = turn.finish(cx, step).flatten();
        }
    }
}

async fn step(
    cx: &Context,
    known: Option<Series<RecoveryPoints>>,
    turn: &Turn,
) -> Result<Option<Series<RecoveryPoints>>, StoreError> {
    let leadership = *cx.cluster.metadata.leadership().borrow();
    let metadata = cx.core.runtime::<TieringRuntime>().metadata_number.load(Ordering::Relaxed);
    if !can_serve(&leadership) || metadata == 0 {
        return Ok(None);
    }
    cx.confirm_store(Intent::Upload).await?;
    let folder = Folder::points(cx.bucket.cluster());
    let mut series = Series::resume(
        cx,
        turn,
        known,
        folder.clone(),
        leadership.term,
        cx.cluster.metadata.linearize(),
    )
    .await?;
    let mut points = match &series.version {
        Some(points) => points.clone(),
        None => {
            damage(snapshots::newest(cx, &folder, RecoveryPoints::decode).await)?
                .ok()
                .flatten()
                .unwrap_or_default()
                .1
        }
    };
    points.metadata = metadata;
    update(cx, &mut points).await;
    series.push(cx, points.encode()).await?;
    series.version = Some(points);
    series.prune(cx).await;
    Ok(Some(series))
}

async fn update(cx: &Context, points: &mut RecoveryPoints) {
    let machine = cx.cluster.machine();
    let may_stay = |id| {
        machine.tiering().deleted().contains_key(&id)
            || machine.may_have_objects(id) && machine.tier_policy(id).mode != TierMode::Deleting
    };
    points.partitions.retain(|group, _| may_stay(group.topic));
    let topics = Vec::from_iter(
        machine
            .live_topics()
            .filter(|topic| may_stay(topic.id) && machine.refuse_restoring(topic.id).is_ok()),
    );
    let survey =
        status::survey(&cx.core, &cx.cluster, &Vec::from_iter(topics.iter().map(|topic| topic.id)))
            .await;
    for topic in topics {
        for number in 0..topic.partitions.len() as u32 {
            let group = RaftGroupId::new(topic.id, PartitionId(number));
            let point = advance(points.partitions.get(&group).copied(), survey.leader(group));
            points.partitions.extend(point.map(|point| (group, point)));
        }
    }
}

/// A partition's point after its leader's report.
fn advance(
    known: Option<RecoveryPoint>,
    report: Option<&RemotePartition>,
) -> Option<RecoveryPoint> {
    let Some(report) = report else { return known };
    let end = Offset(report.manifest_end);
    // A partition that cannot upload its first manifest must not pass for an empty one.
    let Some(time) = report.complete_time_ms.map(Timestamp) else {
        return (!report.problem.is_empty()).then(RecoveryPoint::default);
    };
    let earlier = known.filter(|known| known.end <= end && report.pending_bytes > 0);
    Some(RecoveryPoint::new(end, earlier.map_or(time, |earlier| earlier.complete_to.max(time))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_claims_no_more_than_a_leader_has_confirmed() {
        let point = |end, time| Some(RecoveryPoint::new(Offset(end), Timestamp(time)));
        let report = |manifest_end, complete_time_ms, pending_bytes| {
            Some(RemotePartition {
                manifest_end,
                complete_time_ms,
                pending_bytes,
                ..Default::default()
            })
        };
        let failing = RemotePartition { problem: "access denied".into(), ..Default::default() };
        for (why, known, report, expected) in [
            ("no leader", point(10, 5), None, point(10, 5)),
            ("an upload", point(10, 5), report(20, Some(8), 0), point(20, 8)),
            (
                "a new leader knows an older time",
                point(10, 5),
                report(10, Some(3), 1),
                point(10, 5),
            ),
            ("the archive has shrunk", point(10, 5), report(7, Some(3), 1), point(7, 3)),
            ("no manifest is due yet", None, report(0, None, 0), None),
            ("the first upload fails", None, Some(failing), point(0, 0)),
        ] {
            assert_eq!(advance(known, report.as_ref()), expected, "{why}");
        }
    }
}
