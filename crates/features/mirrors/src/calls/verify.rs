//! `VerifyMirror`: compares one fetch from the source with the same offsets of the copy. It runs on the
//! partition's leader, because only brokers have the source's credentials.

use std::ops::Range;
use std::time::Duration;

use futures_util::FutureExt;
use tidelog_core::cluster::route::{Policy, Repeat, is_temporary};
use tidelog_core::features::Internals;
use tidelog_core::partition::led_partition;
use tidelog_core::{Error, Session, invalid};
use tidelog_proto::v1::{VerifyMirrorRequest, VerifyMirrorResponse};
use tidelog_types::{ErrorCode, Offset, RaftGroupId, TopicId};
use tokio::time::Instant;

use super::comparison::Comparison;
use super::{begin, select};
use crate::link::Link;

const PAGE_BYTES: usize = 4 << 20;

/// A rejoin compares this many offsets at first, and this many times more while it finds no record.
const PROOF_OFFSETS: u64 = 16;
const PROOF_PAGE_BYTES: usize = 256 << 10;

const TIMEOUT: Duration = Duration::from_secs(120);

const TO_LEADER: Policy<'static> = Policy {
    repeat: Repeat::Read,
    attempt_timeout: None,
    // Retention can delete the local records during the comparison.
    is_transient: &|error| {
        is_temporary(error) || error.error_code() == Ok(ErrorCode::OffsetOutOfRange)
    },
    no_response: ErrorCode::LeaderNotAvailable,
};

pub(crate) async fn verify(
    session: &Session,
    request: VerifyMirrorRequest,
) -> Result<VerifyMirrorResponse, Error> {
    let cluster = begin(session, &request.name).await?;
    if request.promoted_topic_id.is_empty() {
        select(&cluster.machine(), &request.name, std::slice::from_ref(&request.topic))?;
    }
    let group = cluster.find(&request.topic, request.partition, "")?;
    let call = session.leader_call(&cluster, group, TO_LEADER, Instant::now() + TIMEOUT);
    call.send_or(&request, || on_leader(session, group, &request).boxed()).await
}

async fn on_leader(
    session: &Session,
    group: RaftGroupId,
    request: &VerifyMirrorRequest,
) -> Result<VerifyMirrorResponse, Error> {
    let cluster = session.core.cluster()?;
    let partition = led_partition(&cluster, group)?;
    let wanted = Range::<Offset>::from(request.offsets.unwrap_or_default());
    let source_id = cluster.machine().mirrors().mode(group.topic).map_or(0, |mode| mode.source_id);
    let progress = partition.watermarks().progress;
    let writes = partition.write_state();
    if !request.promoted_topic_id.is_empty() {
        let TopicId(id) =
            request.promoted_topic_id.parse().map_err(|_| invalid("malformed topic id"))?;
        let link = Link::with_settings(&session.core, &request.name, Default::default()).await?;
        // The records that this cluster has copied from that topic need no proof, unless it was restored.
        let proven = if id == source_id && !request.proves_copies {
            writes.handover.end
        } else {
            Offset::ZERO
        };
        let layout = link.layout(Some(vec![request.topic.clone()])).await?;
        let comparison = Comparison::new(&link, &layout, &partition, id, request)?;
        return prove(
            comparison,
            proven.max(progress.log_start)..wanted.end.min(progress.high_watermark),
        )
        .await;
    }
    let link = Link::open(&session.core, &request.name).await?;
    let layout = link.layout(Some(vec![request.topic.clone()])).await?;
    if let Some(reason) = layout.why_gone(&request.topic, source_id) {
        // A deleted topic has no record that the copy could lack.
        let is_recreated = !layout.topics[&request.topic].partitions.is_empty();
        let difference = if is_recreated { reason.to_owned() } else { String::new() };
        let next_offset = wanted.end.to_wire();
        return Ok(VerifyMirrorResponse { difference, next_offset, ..Default::default() });
    }
    let source_partitions =
        layout.topics.get(&request.topic).map_or(0, |topic| topic.partitions.len());
    if !link.copies(group.topic) && (1..=request.partition as usize).contains(&source_partitions) {
        // This cluster has added the partition since the promotion.
        return Ok(VerifyMirrorResponse {
            next_offset: wanted.end.to_wire(),
            ..Default::default()
        });
    }
    let mut comparison = Comparison::new(&link, &layout, &partition, source_id, request)?;
    let from = wanted.start.max(progress.log_start);
    let end = wanted.end.min(progress.high_watermark);
    if request.after_promotion {
        comparison.look_beyond(writes.handover.start.max(progress.log_start), PAGE_BYTES).await?;
    } else if wanted.start <= progress.log_start && progress.log_start > Offset::ZERO {
        comparison.compare_starts(progress.log_start).await?;
    }
    let next =
        if from < end { comparison.compare_page(from..end, PAGE_BYTES).await? } else { wanted.end };
    Ok(comparison.finish(next))
}

/// Compares the last records in `offsets`. Two histories that agree there have a common past, because a
/// record's timestamp is part of its digest.
async fn prove(
    mut comparison: Comparison<'_>,
    offsets: Range<Offset>,
) -> Result<VerifyMirrorResponse, Error> {
    let mut end = offsets.end;
    let mut width = PROOF_OFFSETS;
    while offsets.start < end && !comparison.has_evidence() {
        let start = Offset(comparison.records_end(end).0.saturating_sub(width)).max(offsets.start);
        let mut next = start;
        while next < end && !comparison.has_difference() {
            next = comparison.compare_page(next..end, PROOF_PAGE_BYTES).await?;
        }
        end = start;
        width = width.saturating_mul(PROOF_OFFSETS);
    }
    Ok(comparison.into_proof())
}
