//! `PromoteMirror` for a planned move, which loses nothing. It runs on the controller, in turn with
//! the mirror's job. Each call gets as far as it can, and the caller repeats it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tidelog_proto::v1::{
    MirrorTopic, PromoteMirrorRequest, PromoteMirrorResponse, SetTopicModeRequest,
};
use tidelog_state::metadata::MirrorChange;
use tidelog_types::{ErrorCode, RaftGroupId, TopicId};
use tokio::time::Instant;
use tracing::info;

use super::failover::fail_over;
use super::{audit, begin, names, select};
use crate::cluster::Cluster;
use crate::cluster::route::{Policy, Repeat, is_temporary};
use crate::mirror::link::{Link, find};
use crate::mirror::source::{Bound, failed, list_offsets};
use crate::mirror::status::{self, STOPPED};
use crate::mirror::sync::{Job, Pass};
use crate::{Core, Error, Session, invalid};

/// How long the end of a source's log must stand still, if the source cannot be made read-only.
const QUIET_MS: u64 = 10_000;
/// The last pass over a large registry can take minutes.
const TIMEOUT: Duration = Duration::from_secs(300);

const TO_CONTROLLER: Policy<'static> = Policy {
    repeat: Repeat::Idempotent,
    attempt_timeout: None,
    is_transient: &is_temporary,
    no_response: ErrorCode::RequestTimedOut,
};

pub(crate) async fn promote(
    session: &Session,
    request: PromoteMirrorRequest,
) -> Result<PromoteMirrorResponse, Error> {
    let cluster = begin(session, &request.name).await?;
    let audit = |action| audit(action, &request.name, &request.topics, request.validate_only);
    if let Some(gap) = request.failover_gap {
        return session
            .audited(audit("FailOverMirror"), fail_over(&session.core, &cluster, &request, gap))
            .await;
    }
    let call = session.leader_call(
        &cluster,
        RaftGroupId::METADATA,
        TO_CONTROLLER,
        Instant::now() + TIMEOUT,
    );
    let response =
        call.send_or(&request, || on_controller(&session.core, &cluster, &request).boxed());
    session.audited(audit("PromoteMirror"), response).await
}

async fn on_controller(
    core: &Arc<Core>,
    cluster: &Cluster,
    request: &PromoteMirrorRequest,
) -> Result<PromoteMirrorResponse, Error> {
    if cluster.controller() != Some(cluster.me) {
        return Err(Error::new(
            ErrorCode::NotController,
            "this broker is no longer the controller",
        ));
    }
    let mut response = PromoteMirrorResponse::default();
    if !unpromoted(cluster, request)?.is_empty() {
        let link = Link::open(core, &request.name).await?;
        response.waiting_for =
            advance(&link, request, &mut response.warnings).await?.unwrap_or_default();
    }
    let all = select(&cluster.machine(), &request.name, &request.topics)?;
    if all.is_empty() {
        return Err(invalid(format!("mirror {} has no topics", request.name)));
    } else if response.waiting_for.is_empty() {
        (response.topics, response.waiting_for) = status::settle(core, cluster, &all).await;
    } else {
        response.topics = status::survey(core, cluster, "", &all).await.topics;
    }
    Ok(response)
}

fn unpromoted(cluster: &Cluster, request: &PromoteMirrorRequest) -> Result<Vec<TopicId>, Error> {
    let machine = cluster.machine();
    let mut topics = select(&machine, &request.name, &request.topics)?;
    topics.retain(|id| machine.mirrors().copying(*id).is_some());
    Ok(topics)
}

/// Promotes the topics, or returns what that waits for.
async fn advance(
    link: &Link,
    request: &PromoteMirrorRequest,
    warnings: &mut Vec<String>,
) -> Result<Option<String>, Error> {
    let Link { core, cluster, name, .. } = link;
    if find(&cluster.machine(), name)?.is_paused {
        return Err(invalid(format!(
            "mirror {name} is paused: run `tidelog mirror resume {name}` first"
        )));
    }
    let job = Job::of(core, name);
    // Find what needs an operator before the source stops taking writes.
    let early = obstacle(link, &unpromoted(cluster, request)?).await?;
    if request.validate_only {
        *warnings = job.status().problems;
        return Ok(early);
    }
    copy_definitions(link, &job).await?;
    let topics = unpromoted(cluster, request)?;
    if let Some(waiting_for) =
        freeze_source(link, &topics).await?.or(obstacle(link, &topics).await?)
    {
        return Ok(Some(waiting_for));
    }
    // The last records may use a schema that was registered a moment ago.
    copy_definitions(link, &job).await?;
    let mut progress = job.copy_progress(core, name, Pass::Final).await;
    if let Some(waiting_for) = progress.problems.pop().or(obstacle(link, &topics).await?) {
        return Ok(Some(waiting_for));
    }
    *warnings = progress.notes;
    link.change(MirrorChange::Promote { topics: topics.clone(), gap: 0 }).await?;
    info!(mirror = name, topics = ?names(&cluster.machine(), &topics), "promoted mirror topics");
    Ok((!unpromoted(cluster, request)?.is_empty()).then(|| "the source has a new topic".to_owned()))
}

async fn copy_definitions(link: &Link, job: &Job) -> Result<(), Error> {
    let findings = job.copy_definitions(&link.core, &link.name).await;
    findings
        .problems
        .first()
        .map_or(Ok(()), |problem| Err(failed(format!("cannot promote: {problem}"))))
}

async fn freeze_source(link: &Link, topics: &[TopicId]) -> Result<Option<String>, Error> {
    let Ok(native) = link.source.native() else { return Ok(None) };
    let topics = names(&link.cluster.machine(), topics);
    let request = SetTopicModeRequest {
        topics,
        read_only: true,
        cluster_id: link.settings.source_cluster.clone(),
    };
    let waiting_for = native.call(&request).await?.waiting_for;
    Ok((!waiting_for.is_empty()).then(|| failed(format!("at the source, {waiting_for}")).message))
}

/// Returns why the copies of `topics` are not complete, if so. Fails if waiting cannot help.
async fn obstacle(link: &Link, topics: &[TopicId]) -> Result<Option<String>, Error> {
    let topics = status::survey(&link.core, &link.cluster, "", topics).await.topics;
    if let Some(MirrorTopic { name, problem, .. }) =
        topics.iter().find(|topic| topic.state == STOPPED)
    {
        return Err(failed(format!(
            "cannot promote topic {name}, whose copy has stopped in {problem}"
        )));
    }
    let layout = link.layout(Some(topics.iter().map(|topic| topic.name.clone()).collect())).await?;
    let mut by_broker = BTreeMap::<String, Vec<_>>::new();
    for topic in &topics {
        let name = &topic.name;
        if !topic.problem.is_empty() {
            return Ok(Some(format!("topic {name}, {}", topic.problem)));
        } else if layout
            .topics
            .get(name)
            .is_some_and(|source| source.partitions.len() > topic.partitions.len())
        {
            return Ok(Some(format!("topic {name} has new partitions at the source")));
        }
        let source_id = status::source_id(topic);
        for partition in &topic.partitions {
            match layout.locate(name, source_id, partition.partition) {
                Ok(at) => {
                    by_broker.entry(at.address.clone()).or_default().push((at, name, partition))
                }
                Err(error) => return Ok(Some(error.message)),
            }
        }
    }
    let compare = async {
        for (address, partitions) in &by_broker {
            let mut connection = link.source.connect(&link.core, address).await?;
            let located = Vec::from_iter(partitions.iter().map(|(at, ..)| at));
            let ends = list_offsets(&mut connection, &located, Bound::HighWatermark).await?;
            link.source.release(connection);
            for ((_, name, partition), end) in partitions.iter().zip(ends) {
                let number = partition.partition;
                let copied = partition.log.unwrap_or_default().end;
                let end = end?.to_wire();
                if copied != end {
                    return Err(failed(format!("{name}/{number} is at offset {copied} of {end}")));
                } else if partition.quiet_ms < QUIET_MS && link.source.native().is_err() {
                    return Err(failed(format!(
                        "{name}/{number} must get no record for 10 s: stop its producers"
                    )));
                }
            }
        }
        Ok(())
    };
    Ok(compare.await.err().map(|error| error.message))
}
