//! Judges a repeated `RestoreCluster`. It restores nothing, so it must not pass for a new restore.

use std::ops::Range;

use tidelog_proto::v1::RestoreClusterRequest;
use tidelog_state::ClusterId;
use tidelog_types::{Offset, PartitionId, RaftGroupId};

use super::notes::listing;
use super::preview::{ClusterPreview, TopicPreview};
use super::report;
use crate::status;
use crate::store::Context;

/// Says how this cluster differs from what a new restore of `lost` would give.
pub(crate) async fn objection(
    cx: &Context,
    lost: ClusterId,
    request: &RestoreClusterRequest,
) -> Option<String> {
    let reason = difference(cx, lost, request).await?;
    Some(format!(
        "this cluster has restored cluster {lost} earlier, and {reason}: restore into a new, empty cluster"
    ))
}

async fn difference(
    cx: &Context,
    lost: ClusterId,
    request: &RestoreClusterRequest,
) -> Option<String> {
    let machine = cx.cluster.machine();
    let plan = machine.tiering().plan();
    let is_restoring = machine.tiering().is_restoring_cluster();
    let is_owner = machine.owns_objects_of(lost);
    let must_be_current =
        !is_owner && (request.take_over || !is_restoring && plan.fingerprint.is_some());
    let must_not_expire = request.keep_expired && plan.read_only.is_empty();
    let must_rewind = request.rewind_groups.unwrap_or(true) && plan.rewind_to.is_none();
    if must_rewind && report::stored(&machine, lost).is_none() {
        return Some("did not rewind the groups, which --rewind-groups=false accepts".to_owned());
    } else if !must_be_current && !must_not_expire {
        return None;
    }
    let backup = match ClusterPreview::read(cx, lost).await {
        Ok(backup) => backup,
        Err(err) => return Some(format!("its backup cannot be compared now ({err})")),
    };
    let reason = match plan.fingerprint {
        _ if must_not_expire
            && backup.topics.iter().any(|topic| topic.summary.expiring_bytes > 0) =>
        {
            "did not keep the expired records"
        }
        _ if !must_be_current => return None,
        None => "that release did not record how far",
        Some(restored) if restored != backup.fingerprint() => "its backup has changed since",
        Some(_) if request.take_over && !is_restoring => return deleted_records(cx, &backup).await,
        Some(_) => return None,
    };
    Some(reason.to_owned())
}

/// Names the topics whose backup a take-over would shorten, because records were deleted here.
async fn deleted_records(cx: &Context, backup: &ClusterPreview) -> Option<String> {
    let is_exclusive = |id| {
        backup.metadata.queues().on_topic(id).any(|queue| queue.owner.is_some() && queue.owns_topic)
    };
    let mut topics = Vec::from_iter(
        backup.topics.iter().filter(|topic| topic.summary.bytes > 0 && !is_exclusive(topic.id)),
    );
    let ids = Vec::from_iter(topics.iter().map(|topic| topic.id));
    let survey = status::survey(&cx.core, &cx.cluster, &ids).await;
    let is_whole = |topic: &TopicPreview| {
        topic.starts().zip(0..).all(|(start, number)| {
            let offsets = survey
                .leader(RaftGroupId::new(topic.id, PartitionId(number)))
                .and_then(|report| report.remote);
            offsets.is_some_and(|offsets| Range::<Offset>::from(offsets).start <= start)
        })
    };
    topics.retain(|topic| !is_whole(topic));
    listing(
        "a take-over would delete records of the backup, because these topics are deleted, trimmed or offline here",
        topics.iter().map(|topic| topic.summary.name.clone()),
    )
}
