//! `PromoteMirror`, which runs on the controller. A planned move loses nothing, and takes turns with
//! the mirror's job. Each call gets as far as it can, and the caller repeats it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tidelog_core::cluster::Cluster;
use tidelog_core::cluster::route::{Policy, Repeat, is_temporary};
use tidelog_core::{Core, Error, Session, invalid};
use tidelog_metadata::MirrorChange;
use tidelog_proto::v1::{
    MirrorTopic, PromoteMirrorRequest, PromoteMirrorResponse, SetTopicModeRequest,
};
use tidelog_types::acl::{AclOperation, Permission, ResourceType};
use tidelog_types::{ErrorCode, Offset, RaftGroupId, TopicId};
use tokio::time::Instant;
use tracing::info;

use super::failover::fail_over;
use super::readiness::compare;
use super::{audit, begin, check_consent, names, report, select};
use crate::link::{Link, find};
use crate::move_reports;
use crate::omissions::{self, Omission};
use crate::source::failed;
use crate::status::{self, STOPPED};
use crate::sync::{Job, Pass, failure};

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
    let mut events = check_consent(session, &request.name, &request.accept)?;
    events.retain(|_| !request.validate_only);
    if request.rewind_groups == Some(true) && request.failover_gap.is_none()
        || request.compare && !request.validate_only
    {
        return Err(invalid(
            "`rewind_groups` needs `failover_gap`, and `compare` needs `validate_only`",
        ));
    }
    let action = if request.failover_gap.is_some() { "FailOverMirror" } else { "PromoteMirror" };
    events.extend(audit(action, &request.name, &request.topics, request.validate_only));
    let call = session.leader_call(
        &cluster,
        RaftGroupId::METADATA,
        TO_CONTROLLER,
        Instant::now() + TIMEOUT,
    );
    let response =
        call.send_or(&request, || on_controller(&session.core, &cluster, &request).boxed());
    session.audited(events, response).await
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
    let name = &request.name;
    let settings = find(&cluster.machine(), name)?.settings.clone();
    select(&cluster.machine(), name, &request.topics)?;
    if !request.validate_only {
        omissions::accept(cluster, name, &request.accept).await?;
    }
    let mut response = match request.failover_gap {
        _ if request.compare => return compare(core, cluster, request).boxed().await,
        Some(gap) => fail_over(core, cluster, request, gap).boxed().await?,
        None => promote_planned(core, cluster, request).boxed().await?,
    };
    let left_out = Omission::all(&cluster.machine().ledger(name))
        .into_iter()
        .filter(|omission| omission.concerns(&request.topics))
        .chain(Omission::of_settings(&settings));
    response.left_out = left_out.map(Omission::into_proto).collect();
    if settings.copies_acls {
        response.warnings.extend(without_writers(cluster, &response.topics));
    }
    // A client of an earlier release shows only the warnings.
    response.warnings.extend(response.left_out.iter().map(|omission| omission.description.clone()));
    Ok(response)
}

/// A warning for topics whose producers were fenced at the source too early.
fn without_writers(cluster: &Cluster, topics: &[MirrorTopic]) -> Option<String> {
    let machine = cluster.machine();
    let grants = Vec::from_iter(machine.security().acls().iter().filter(|acl| {
        acl.permission == Permission::Allow
            && acl.resource_type == ResourceType::Topic
            && acl.operation.implies(AclOperation::Write)
    }));
    let names = Vec::from_iter(
        topics
            .iter()
            .map(|topic| topic.name.as_str())
            .filter(|name| !grants.iter().any(|acl| acl.covers(name))),
    );
    (!names.is_empty()).then(|| format!("no ACL allows writing to {:.500}: if you have revoked Write at the source, grant it here", names.join(", ")))
}

async fn promote_planned(
    core: &Arc<Core>,
    cluster: &Cluster,
    request: &PromoteMirrorRequest,
) -> Result<PromoteMirrorResponse, Error> {
    let mut response = PromoteMirrorResponse::default();
    let began = core.now();
    let promotes = !unpromoted(cluster, request)?.is_empty();
    if promotes {
        let link = Link::open(core, &request.name).await?;
        response.waiting_for = advance(&link, request).await?.unwrap_or_default();
    }
    let all = select(&cluster.machine(), &request.name, &request.topics)?;
    if all.is_empty() {
        return Err(invalid(format!("mirror {} has no topics", request.name)));
    } else if response.waiting_for.is_empty() {
        (response.topics, response.waiting_for) = status::settle(core, cluster, &all).await;
        let mut report = report::of_topics(core, cluster, request, &response.topics);
        report.complete_to = promotes.then_some(began);
        report = report::publish(cluster, request, &all, report).await?;
        response.report = Some(move_reports::to_proto(&report));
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
async fn advance(link: &Link, request: &PromoteMirrorRequest) -> Result<Option<String>, Error> {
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
        return Ok(early);
    }
    if let Some(waiting_for) = copy_all(link, &job, request, Pass::Periodic).await? {
        return Ok(Some(waiting_for));
    }
    let topics = unpromoted(cluster, request)?;
    let originals = with_originals(link, &topics).await;
    if let Some(waiting_for) = deleted_topic(link, &originals).await? {
        return Ok(Some(waiting_for));
    }
    if let Some(waiting_for) =
        freeze_source(link, &originals).await?.or(obstacle(link, &topics).await?)
    {
        return Ok(Some(waiting_for));
    }
    // The last records may use a schema that was registered a moment ago.
    let unfinished = copy_all(link, &job, request, Pass::Final).await?;
    if let Some(waiting_for) = unfinished.or(obstacle(link, &topics).await?) {
        return Ok(Some(waiting_for));
    }

    link.change(MirrorChange::Promote { topics: topics.clone(), gap: 0 }).await?;
    info!(mirror = name, topics = ?names(&cluster.machine(), &topics), "promoted mirror topics");
    Ok((!unpromoted(cluster, request)?.is_empty()).then(|| "the source has a new topic".to_owned()))
}

/// Copies everything but the records. Returns what the progress waits for.
async fn copy_all(
    link: &Link,
    job: &Job,
    request: &PromoteMirrorRequest,
    pass: Pass,
) -> Result<Option<String>, Error> {
    let Link { core, cluster, name, .. } = link;
    let definitions = job.copy_definitions(core, name, pass).await?;
    if let Some(problem) = failure(&definitions, &request.topics) {
        return Err(failed(format!("cannot promote: {problem}")));
    }
    status::settle(core, cluster, &unpromoted(cluster, request)?).await;
    let progress = job.copy_progress(core, name, pass).await;
    omissions::require_consent(&Omission::all(&link.ledger()), &request.topics)?;
    Ok(progress.map_or_else(|error| Some(error.message), |found| failure(&found, &request.topics)))
}

/// Leaves out the copies whose originals were deleted. Those are promoted as they are.
async fn with_originals(link: &Link, topics: &[TopicId]) -> Vec<TopicId> {
    let topics = status::survey(&link.core, &link.cluster, "", topics).await.topics;
    let kept = topics.iter().filter(|topic| !status::is_deleted(topic));
    kept.flat_map(|topic| topic.topic_id.parse()).collect()
}

/// Names a topic that the source seems to have deleted. Its copy stops if that is true.
async fn deleted_topic(link: &Link, topics: &[TopicId]) -> Result<Option<String>, Error> {
    let machine = link.cluster.machine();
    let layout = link.layout(Some(names(&machine, topics))).await?;
    Ok(topics.iter().find_map(|id| {
        let name = &machine.topic(*id)?.name;
        Some(format!(
            "topic {name}: {}",
            layout.why_gone(name.as_str(), machine.mirrors().mode(*id)?.source_id)?
        ))
    }))
}

async fn freeze_source(link: &Link, topics: &[TopicId]) -> Result<Option<String>, Error> {
    let Some(native) = link.source.native().ok().filter(|_| !topics.is_empty()) else {
        return Ok(None);
    };
    let topics = names(&link.cluster.machine(), topics);
    let request = SetTopicModeRequest {
        topics,
        read_only: true,
        cluster_id: link.settings.source_cluster.clone(),
        promoted_by: link.cluster.id.clone(),
    };
    let waiting_for = native.call(&request).await?.waiting_for;
    Ok((!waiting_for.is_empty()).then(|| failed(format!("at the source, {waiting_for}")).message))
}

/// Returns why the copies of `topics` are not complete, if so. Fails if waiting cannot help.
async fn obstacle(link: &Link, topics: &[TopicId]) -> Result<Option<String>, Error> {
    let mut topics = status::survey(&link.core, &link.cluster, "", topics).await.topics;
    topics.retain(|topic| !status::is_deleted(topic));
    if let Some(MirrorTopic { name, problem, .. }) =
        topics.iter().find(|topic| topic.state == STOPPED)
    {
        return Err(failed(format!(
            "cannot promote topic {name}, whose copy has stopped in {problem}; delete the topic here to give up its copy, or keep that with `mirror failover`"
        )));
    }
    let names = Vec::from_iter(topics.iter().map(|topic| topic.name.clone()));
    let layout = link.layout(Some(names.clone())).await?;
    let ends = link.ends(&layout, names).await;
    Ok(topics.iter().find_map(|topic| {
        match layout.why_gone(&topic.name, status::source_id(topic)) {
            Some(reason) => Some(format!("topic {}: {reason}", topic.name)),
            None => incomplete(link, topic, &ends[&topic.name]),
        }
    }))
}

fn incomplete(link: &Link, topic: &MirrorTopic, ends: &[Result<Offset, Error>]) -> Option<String> {
    let name = &topic.name;
    if !topic.problem.is_empty() {
        return Some(format!("topic {name}, {}", topic.problem));
    } else if ends.len() != topic.partitions.len() {
        return Some(format!("topic {name} has another partition count at the source"));
    }
    topic.partitions.iter().zip(ends).find_map(|(partition, end)| {
        let number = partition.partition;
        let copied = partition.log.unwrap_or_default().end;
        match end {
            Err(error) => Some(error.message.clone()),
            Ok(end) if copied != end.to_wire() => {
                Some(format!("{name}/{number} is at offset {copied} of {end}"))
            }
            Ok(_) => (partition.quiet_ms < QUIET_MS && !link.is_native()).then(|| {
                format!("{name}/{number} must get no record for 10 s: stop its producers")
            }),
        }
    })
}
