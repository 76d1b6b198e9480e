//! `PromoteMirror` after the loss of the source: promotes what has arrived, in one metadata command.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_proto::v1::commit_offsets_result::Result as Committed;
use tidelog_proto::v1::{self, MirrorTopic, PromoteMirrorRequest, PromoteMirrorResponse};
use tidelog_state::metadata::MirrorChange;
use tidelog_types::FeatureLevel;
use tracing::warn;

use super::{names, select};
use crate::cluster::{Cluster, rejected};
use crate::mirror::link::{self, find};
use crate::mirror::omissions::{self, Omission};
use crate::mirror::sync::rewinds;
use crate::mirror::{ledger, status};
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
    if request.rewind_groups {
        machine.require(FeatureLevel::FAILOVERS, "rewinding groups").map_err(rejected)?;
    }
    let mirror = find(&machine, name)?;
    let topics = status::survey(core, cluster, "", &ids).await.topics;
    let mut warnings = Vec::from_iter(topics.iter().flat_map(losses));
    if mirror.settings.copies_schemas && !ledger::is_replicated(cluster) {
        warnings.push("the failover skips no schema ids before `tidelog cluster finalize-upgrade`, so a new schema can get an id that the source has used".to_owned());
    }
    if request.validate_only {
        warnings.extend(
            rewind_groups(core, cluster, request, &topics)
                .await
                .unwrap_or_else(|error| vec![error.message]),
        );
        return Ok(PromoteMirrorResponse { topics, warnings, ..Default::default() });
    }
    if !mirror.is_finished {
        omissions::require_consent(
            &Omission::all(&ledger::read(core, cluster, name)),
            &request.topics,
        )?;
        link::change(cluster, name, MirrorChange::Promote { topics: ids.clone(), gap }).await?;
        warn!(mirror = name, topics = ?names(&machine, &ids), gap, "promoted mirror topics without their source");
    }
    let (topics, mut waiting_for) = status::settle(core, cluster, &ids).await;
    if select(&cluster.machine(), name, &request.topics)? != ids {
        waiting_for = "the mirror has a new topic".to_owned();
    }
    if waiting_for.is_empty() {
        match rewind_groups(core, cluster, request, &topics).await {
            Ok(rewound) => warnings.extend(rewound),
            Err(error) if request.rewind_groups => waiting_for = error.message,
            Err(error) => warnings.push(error.message),
        }
    }
    if waiting_for.is_empty()
        && let Err(error) = move_groups(core, &topics).await
    {
        warnings.push(format!(
            "some groups stay before the gap until they read a record: {}",
            error.message
        ));
    }
    Ok(PromoteMirrorResponse { waiting_for, topics, warnings, ..Default::default() })
}

/// What a copy lacks besides its lag.
fn losses(topic: &MirrorTopic) -> impl Iterator<Item = String> {
    let name = &topic.name;
    let stopped = (topic.state == status::STOPPED)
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

/// Rewinds the groups if the request asks for that, and returns a line for each that is ahead of the copies.
async fn rewind_groups(
    core: &Arc<Core>,
    cluster: &Cluster,
    request: &PromoteMirrorRequest,
    topics: &[MirrorTopic],
) -> Result<Vec<String>, Error> {
    let ledger = ledger::read(core, cluster, &request.name);
    let ahead =
        rewinds::rewind(core, &ledger, topics, request.validate_only || !request.rewind_groups)
            .await;
    let ahead = ahead.map_err(|error| Error {
        message: format!("cannot check which groups need a rewind: {}", error.message),
        ..error
    })?;
    let line = |(id, obstacle): (String, String)| match request.rewind_groups {
        _ if !obstacle.is_empty() => format!(
            "group {id} may skip input whose output has not arrived, and cannot be rewound: {obstacle}"
        ),
        true => format!("group {id} goes back to its offsets from when all copies were complete"),
        false => format!(
            "group {id} may skip input whose output has not arrived: to repeat that input, run the failover with --rewind-groups before you start the group"
        ),
    };
    Ok(ahead.into_iter().map(line).collect())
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
