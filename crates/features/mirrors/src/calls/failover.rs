//! `PromoteMirror` after the loss of the source: promotes what has arrived, in one metadata command.

use std::sync::Arc;

use tidelog_core::cluster::Cluster;
use tidelog_core::{Core, Error, invalid, limits};
use tidelog_metadata::{MirrorChange, MoveReport};
use tidelog_proto::v1::{MirrorTopic, PromoteMirrorRequest, PromoteMirrorResponse};
use tracing::warn;

use super::gap_crossing::move_groups;
use super::{names, report, select};
use crate::ledger::change;
use crate::link::find;
use crate::move_reports::to_proto;
use crate::omissions::{self, Omission};
use crate::status;
use crate::sync::rewinds;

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
    let mirror = find(&machine, name)?;
    let topics = status::survey(core, cluster, "", &ids).await.topics;
    let mut warnings = Vec::from_iter(topics.iter().flat_map(report::losses));
    let mut report = report::of_topics(core, cluster, request, &topics);
    if request.validate_only {
        if !ids.is_empty() && ids.iter().all(|id| machine.mirrors().copying(*id).is_none()) {
            warnings.push("these topics are already promoted, and skip no further offsets".into());
        }
        warnings.extend(
            rewind_groups(core, cluster, request, &topics, &mut report)
                .await
                .unwrap_or_else(|error| vec![error.message]),
        );
        let report = Some(to_proto(&report::publish(cluster, request, &ids, report).await?));
        return Ok(PromoteMirrorResponse { topics, warnings, report, ..Default::default() });
    }
    if !mirror.is_finished {
        omissions::require_consent(
            &Omission::all(&cluster.machine().ledger(name)),
            &request.topics,
        )?;
        change(cluster, name, MirrorChange::Promote { topics: ids.clone(), gap }).await?;
        warn!(mirror = name, topics = ?names(&machine, &ids), gap, "promoted mirror topics without their source");
    }
    // The leaders forget the exact time of their last fetch with the promotion.
    report = report::publish(cluster, request, &ids, report).await?;
    let (topics, mut waiting_for) = status::settle(core, cluster, &ids).await;
    if select(&cluster.machine(), name, &request.topics)? != ids {
        waiting_for = "the mirror has a new topic".to_owned();
    }
    if waiting_for.is_empty() {
        match rewind_groups(core, cluster, request, &topics, &mut report).await {
            Ok(rewound) => warnings.extend(rewound),
            Err(error) if is_rewinding(request) => waiting_for = error.message,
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
    let report = Some(to_proto(&report::publish(cluster, request, &ids, report).await?));
    Ok(PromoteMirrorResponse { waiting_for, topics, warnings, report, ..Default::default() })
}

fn is_rewinding(request: &PromoteMirrorRequest) -> bool {
    request.rewind_groups.unwrap_or(true)
}

/// Rewinds the groups unless the request declines that, and returns a line for each that is ahead of the copies.
async fn rewind_groups(
    core: &Arc<Core>,
    cluster: &Cluster,
    request: &PromoteMirrorRequest,
    topics: &[MirrorTopic],
    report: &mut MoveReport,
) -> Result<Vec<String>, Error> {
    let safe = rewinds::recorded(&cluster.machine().ledger(&request.name));
    let ahead =
        rewinds::rewind(core, &safe, topics, request.validate_only || !is_rewinding(request)).await;
    let ahead = ahead.map_err(|error| Error {
        message: format!("cannot check which groups need a rewind: {}", error.message),
        ..error
    })?;
    for (id, obstacle) in &ahead {
        let is_rewound = is_rewinding(request) && obstacle.is_empty();
        let groups = if is_rewound { &mut report.groups_rewound } else { &mut report.groups_ahead };
        groups.insert(id.clone());
    }
    let line = |(id, obstacle): (String, String)| match is_rewinding(request) {
        _ if !obstacle.is_empty() => format!(
            "group {id} may skip input whose output has not arrived, and cannot be rewound: {obstacle}"
        ),
        true => format!("group {id} goes back to its offsets from when all copies were complete"),
        false => format!(
            "group {id} may skip input whose output has not arrived: to repeat that input, run the failover without --rewind-groups=false before you start the group"
        ),
    };
    Ok(ahead.into_iter().map(line).collect())
}
