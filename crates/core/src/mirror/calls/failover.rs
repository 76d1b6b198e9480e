//! `PromoteMirror` after the loss of the source: promotes what has arrived, in one metadata command.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_proto::v1::commit_offsets_result::Result as Committed;
use tidelog_proto::v1::{self, MirrorTopic, PromoteMirrorRequest, PromoteMirrorResponse};
use tidelog_state::metadata::MirrorChange;
use tracing::warn;

use super::{names, select};
use crate::cluster::Cluster;
use crate::mirror::link::{self, find};
use crate::mirror::status;
use crate::{Core, Error, invalid, limits};

pub(super) async fn fail_over(
    core: &Arc<Core>,
    cluster: &Cluster,
    request: &PromoteMirrorRequest,
    gap: u64,
) -> Result<PromoteMirrorResponse, Error> {
    if gap > limits::MIRROR_GAP_MAX {
        return Err(invalid(format!(
            "the offset gap is {gap}, but the limit is {}",
            limits::MIRROR_GAP_MAX
        )));
    }
    let name = &request.name;
    let machine = cluster.machine();
    let ids = select(&machine, name, &request.topics)?;
    if request.validate_only {
        let topics = status::survey(core, cluster, "", &ids).await.topics;
        return Ok(PromoteMirrorResponse { topics, ..Default::default() });
    }
    if !find(&machine, name)?.is_finished {
        link::change(cluster, name, MirrorChange::Promote { topics: ids.clone(), gap }).await?;
        warn!(mirror = name, topics = ?names(&machine, &ids), gap, "promoted mirror topics without their source");
    }
    let (topics, mut waiting_for) = status::settle(core, cluster, &ids).await;
    if select(&cluster.machine(), name, &request.topics)? != ids {
        waiting_for = "the mirror has a new topic".to_owned();
    }
    let moved = move_groups(core, &topics).await;
    let warning = moved.err().map(|error| {
        format!("some groups stay before the gap until they read a record: {}", error.message)
    });
    Ok(PromoteMirrorResponse { waiting_for, topics, warnings: Vec::from_iter(warning) })
}

/// Moves the groups that have read the whole copy across the gap. They would read the same records
/// without this, but Kafka's tools would count the gap as lag.
async fn move_groups(core: &Arc<Core>, topics: &[MirrorTopic]) -> Result<(), Error> {
    let topics = BTreeMap::from_iter(topics.iter().map(|topic| (&topic.name, topic)));
    let moved = |offset: v1::GroupOffset| {
        let partition = topics.get(&offset.topic)?.partitions.get(offset.partition as usize)?;
        let gap = partition.handover.filter(|gap| gap.start < gap.end && partition.revision > 0)?;
        let committed = offset
            .committed
            .filter(|at| (gap.start.min(partition.records_end)..gap.end).contains(&at.offset))?;
        Some(v1::OffsetCommit {
            topic: offset.topic,
            partition: offset.partition,
            offset: gap.end,
            metadata: committed.metadata,
            ..Default::default()
        })
    };
    let session = core.own_session();
    for v1::GroupListing { group_id, members, .. } in
        session.list_groups(v1::ListGroupsRequest {}).await?.groups
    {
        let request =
            v1::FetchOffsetsRequest { group_id: group_id.clone(), partitions: Vec::new() };
        let offsets =
            if members == 0 { session.fetch_offsets(request).await?.offsets } else { Vec::new() };
        for offsets in
            Vec::from_iter(offsets.into_iter().filter_map(moved)).chunks(limits::GROUP_OFFSETS_MAX)
        {
            let request = v1::CommitOffsetsRequest {
                group_id: group_id.clone(),
                offsets: offsets.to_vec(),
                ..Default::default()
            };
            for result in session.commit_offsets(request).await?.results {
                if let Some(Committed::Error(error)) = result.result {
                    return Err(error);
                }
            }
        }
    }
    Ok(())
}
