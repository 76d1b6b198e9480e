//! `RestoreCluster` and `RestoreTopic`: preview a restore, and start it.

use futures_util::FutureExt;
use tidelog_core::auth::{Operation, Resource};
use tidelog_core::cluster::rejected;
use tidelog_core::security::audit::changes::Change;
use tidelog_core::{Error, Session, invalid, limits};
use tidelog_metadata::{Command, Custody, Machine, RestorePlan, TieringChange};
use tidelog_mirrors::move_reports;
use tidelog_proto::v1::{
    RestoreClusterRequest, RestoreClusterResponse, RestoreTopicRequest, RestoreTopicResponse,
};
use tidelog_remote::Folder;
use tidelog_state::ClusterId;
use tidelog_state::partition::WriteMode;
use tidelog_types::inventory::Path;
use tidelog_types::{ErrorCode, Timestamp, TopicId};
use tracing::info;

use super::{begin, store_failed};
use crate::intent::Intent;
use crate::restore::offsets::Rewind;
use crate::restore::preview::{ClusterPreview, TopicPreview, slow_clock};
use crate::restore::{backup, notes, repeated, report};
use crate::store::{Context, damage, parse_cluster, propose};
use crate::{StoreError, failed};

/// More offsets than a partition takes in an upload interval.
const OFFSET_GAP_DEFAULT: u64 = 1_000_000_000;
/// The size of the parts in which the metadata is replicated.
const PART_BYTES: usize = 1 << 20;

pub(crate) async fn restore_cluster(
    session: &Session,
    request: RestoreClusterRequest,
) -> Result<RestoreClusterResponse, Error> {
    let cx = &begin(session).await?;
    let gap = offset_gap(request.offset_gap)?;
    let lost = choose_cluster(cx, &request).await?;
    let rewinds = request.rewind_groups.unwrap_or(true);
    let audit = |action| {
        [Change::cluster(action, format_args!("from={lost} accept_loss={}", request.accept_loss))]
    };
    let machine = cx.cluster.machine();
    let is_repeated = machine.tiering().restored_from().is_some();
    let mut response = if is_repeated {
        let losses = Vec::from_iter(repeated::objection(cx, lost, &request).boxed().await);
        let report = report::stored(&machine, lost).as_ref().map(move_reports::to_proto);
        RestoreClusterResponse {
            cluster_id: lost.to_string(),
            losses,
            report,
            ..Default::default()
        }
    } else {
        let preview = ClusterPreview::read(cx, lost).await.map_err(store_failed)?;
        machine.require(preview.metadata.feature_level(), "the backup").map_err(rejected)?;
        let mut plan = plan(&preview.topics, request.keep_expired, request.accept_loss);
        plan.coordinators = preview.coordinators.len() as u32;
        plan.rewind_to = rewinds.then(|| preview.complete_to().unwrap_or(preview.last_upload));
        plan.fingerprint = Some(preview.fingerprint());
        let response = describe(cx, lost, &preview, &mut plan).await.map_err(store_failed)?;
        if !request.validate_only {
            refuse_losses(&response.losses, request.accept_loss)?;
            session
                .audited(audit("RestoreCluster"), start(cx, &preview.metadata, gap, plan).boxed())
                .await?;
            info!(from = %lost, losses = ?response.losses, "started to restore a cluster");
        }
        response
    };
    if request.take_over && !request.validate_only {
        refuse_losses(&response.losses, request.accept_loss)?;
        session.audited(audit("TakeOverCluster"), take_over(cx, lost)).await?;
    }
    let rewinds = rewinds && machine.tiering().plan().rewind_to.is_none();
    if let Some(stored) = report::stored(&machine, lost).filter(|_| rewinds) {
        let rewind = report::rewind(cx, lost, stored, request.validate_only).boxed();
        let changes = audit("RewindGroups").into_iter().filter(|_| !request.validate_only);
        let report = session.audited(Vec::from_iter(changes), rewind).await?;
        response.report = Some(move_reports::to_proto(&report));
    }
    Ok(response)
}

pub(crate) async fn restore_topic(
    session: &Session,
    request: RestoreTopicRequest,
) -> Result<RestoreTopicResponse, Error> {
    let cx = &begin(session).await?;
    let name = if request.new_name.is_empty() { &request.topic } else { &request.new_name };
    // Under another name, other users may be able to read the records.
    session.authorize(Operation::Read, Resource::Topic(&request.topic))?;
    session.authorize(Operation::Create, Resource::Topic(name))?;
    let machine = cx.cluster.machine();
    let named = machine
        .tiering()
        .deleted()
        .iter()
        .filter(|(_, topic)| topic.name.as_str() == request.topic && !topic.is_expired)
        .filter(|(id, _)| {
            request.topic_id.is_empty() || request.topic_id.parse().ok() == Some(**id)
        });
    let unknown = || {
        format!(
            "no deleted topic {:?}{} can be restored: it must have been tiered, and deleted within remote.keep_deleted",
            format!("{:.250}", request.topic),
            if request.topic_id.is_empty() { "" } else { " with that id" }
        )
    };
    let count = named.clone().count();
    let (id, deleted) = named
        .max_by_key(|(_, topic)| topic.time)
        .ok_or_else(|| Error::new(ErrorCode::ResourceNotFound, unknown()))?;
    let new_id = TopicId(cx.core.env.random_uuid().as_u128());
    let change = TieringChange::RestoreTopic {
        deleted: *id,
        topic: new_id,
        name: name.clone(),
        gap: offset_gap(request.offset_gap)?,
        unreachable: cx.cluster.unsuitable_brokers(None),
    };
    let (_, after) = machine
        .preview(&Command::ChangeTiering { change: change.clone() }, cx.core.now())
        .map_err(rejected)?;
    let preview = async {
        cx.confirm_store(Intent::Upload).await?;
        let cluster = deleted.origins.first().map_or(cx.bucket.cluster(), |origin| origin.cluster);
        let (_, points) = backup::points(cx, cluster).await?.unwrap_or_default();
        TopicPreview::read(
            cx,
            &after,
            after.topic(new_id).expect("the change creates the topic"),
            &points,
        )
        .await
    };
    let topics = [preview.boxed().await.map_err(store_failed)?];
    let losses = Vec::from_iter(slow_clock(cx, deleted.time).into_iter().chain(topics[0].losses()));
    let mut report = move_reports::new(Path::TopicRestore, name, new_id.0, cx.core.now());
    report.complete_to = topics[0].summary.complete_time_ms.map(Timestamp);
    report.losses.extend(losses.clone());
    if !request.validate_only {
        refuse_losses(&losses, request.accept_loss)?;
        let mut plan = plan(&topics, request.keep_expired, request.accept_loss);
        plan.report = Some(report.clone());
        let change = TieringChange::Planned(Box::new(plan), Box::new(change));
        let audit = Change::topic("RestoreTopic", name, format_args!("from={}", deleted.name));
        session.audited([audit], propose(&cx.cluster, change)).await?;
        info!(topic = name, from = %id, ?losses, "started to restore a topic");
    }
    let is_read_only =
        after.mirrors().mode(new_id).is_some_and(|mode| mode.mode == WriteMode::ReadOnly);
    let notes = [
(count > 1).then(|| format!("this is the last of {count} deleted topics with this name: choose another with --id, see `tidelog remote status`")),
is_read_only.then(|| "the topic comes back read-only".to_owned()),
notes::expiring(&topics, request.keep_expired),
Some(Path::TopicRestore.differences()),
];
    let [topic] = topics;
    Ok(RestoreTopicResponse {
        topic: Some(topic.summary),
        notes: notes.into_iter().flatten().collect(),
        losses,
        report: Some(move_reports::to_proto(&report)),
    })
}

fn refuse_losses(losses: &[String], are_accepted: bool) -> Result<(), Error> {
    let Some(first) = losses.first().filter(|_| !are_accepted) else { return Ok(()) };
    Err(Error::new(
        ErrorCode::ConditionFailed,
        format!("{first}; --dry-run lists all losses, and --accept-loss proceeds despite them"),
    ))
}

fn plan(topics: &[TopicPreview], keeps_expired: bool, accepts_loss: bool) -> RestorePlan {
    let mut plan = RestorePlan::default();
    for topic in topics.iter().filter(|topic| topic.summary.is_tiered) {
        let ends = topic.ends();
        assert_eq!(ends.len(), topic.summary.partitions as usize, "the plan has every partition");
        plan.ends.insert(topic.id, ends);
        plan.accepts_loss.extend(accepts_loss.then_some(topic.id));
        plan.read_only
            .extend((keeps_expired && topic.summary.expiring_bytes > 0).then_some(topic.id));
    }
    plan
}

fn offset_gap(wanted: Option<u64>) -> Result<u64, Error> {
    let gap =
        Some(wanted.unwrap_or(OFFSET_GAP_DEFAULT)).filter(|gap| *gap <= limits::MIRROR_GAP_MAX);
    gap.ok_or_else(|| invalid(format!("the offset gap must be at most {}", limits::MIRROR_GAP_MAX)))
}

async fn choose_cluster(cx: &Context, request: &RestoreClusterRequest) -> Result<ClusterId, Error> {
    let config = &cx.core.config.remote;
    let (key, url) = match &config.rehearsal_url {
        Some(_) if request.take_over => {
            return Err(invalid(
                "this cluster has a remote.rehearsal_url, so it cannot take over: start the brokers with the lost cluster's remote.url instead",
            ));
        }
        Some(url) => ("remote.rehearsal_url", url.as_str()),
        None => ("remote.url", config.url.as_deref().unwrap_or_default()),
    };
    if !request.url.is_empty() && request.url.trim_end_matches('/') != url.trim_end_matches('/') {
        return Err(invalid(format!(
            "this cluster's {key} is {url}: a restored cluster keeps reading the old objects, so set {key} to the lost cluster's remote.url"
        )));
    }
    let named = parse_cluster(&request.cluster_id).filter(|id| *id != cx.bucket.cluster());
    if named.is_none() && !request.cluster_id.is_empty() {
        return Err(invalid("the cluster id must be the UUID of another cluster"));
    }
    let machine = cx.cluster.machine();
    let restored = machine
        .tiering()
        .restored_from()
        .filter(|restored| named.is_none_or(|named| named == *restored));
    if restored.is_none() {
        machine.check_empty().map_err(rejected)?;
    }
    let lost = match restored.or(named) {
        Some(id) => id,
        None => backup::only_cluster(cx).boxed().await.map_err(store_failed)?,
    };
    check_no_successor(cx, lost).await.map_err(store_failed)?;
    Ok(lost)
}

async fn check_no_successor(cx: &Context, lost: ClusterId) -> Result<(), StoreError> {
    let Some(other) = cx.successor(lost).await? else { return Ok(()) };
    let marker = Folder::successors(lost).object(other);
    Err(failed(format_args!(
        "cluster {other} has taken over from cluster {lost}: restore that one or, if its restore never finished, delete the object {marker}"
    )))
}

/// Describes the backup, and adds the report to the `plan`.
async fn describe(
    cx: &Context,
    lost: ClusterId,
    preview: &ClusterPreview,
    plan: &mut RestorePlan,
) -> Result<RestoreClusterResponse, StoreError> {
    let rewinds = plan.rewind_to.is_some();
    let time = preview.complete_to().unwrap_or(preview.last_upload);
    let rewind = match Rewind::read(cx, lost, Some(time)).await {
        // Without a rewind, the restore needs no older snapshot. Every group then counts as ahead.
        Err(_) if !rewinds => Rewind::default(),
        rewind => rewind?,
    };
    let mut report = report::of_cluster(cx, lost, preview, &rewind);
    if rewinds {
        report.groups_rewound = std::mem::take(&mut report.groups_ahead);
    }
    report.normalize();
    let groups = preview.coordinators.iter().flat_map(|coordinator| coordinator.groups());
    let restarted = groups.filter(|(name, group)| {
        rewind.offsets(name).filter(|_| rewinds).is_some_and(|earlier| {
            group.offsets().any(|(partition, _)| !earlier.contains_key(partition))
        })
    });
    let mut notes = notes::of_cluster(cx, preview);
    notes.extend(notes::listing("the store lacks offsets of these groups from the complete time, so they read partitions from the beginning", restarted.map(|(name, _)| name.to_string())));
    notes.extend(notes::expiring(&preview.topics, !plan.read_only.is_empty()));
    Ok(RestoreClusterResponse {
        cluster_id: lost.to_string(),
        metadata_time_ms: Some(preview.metadata_time.0),
        topics: preview.topics.iter().map(|topic| topic.summary.clone()).collect(),
        summary: notes::summary(preview),
        notes,
        complete_time_ms: preview.complete_to().map(|time| time.0),
        losses: preview.losses(),
        report: Some(move_reports::to_proto(plan.report.insert(report))),
    })
}

async fn start(cx: &Context, backup: &Machine, gap: u64, plan: RestorePlan) -> Result<(), Error> {
    // The other brokers must see the store in which this one has found the backup.
    if let (Custody::Absent, listed) = cx.custody().await.map_err(store_failed)? {
        cx.claim_anew(&listed).await.map_err(store_failed)?;
    }
    cx.confirm_store(Intent::Upload).await.map_err(store_failed)?;
    let token = (cx.core.env.node.entropy)();
    for (part, position) in backup.encode().chunks(PART_BYTES).zip(0..) {
        propose(&cx.cluster, TieringChange::Stage { token, position, part: part.into() }).await?;
    }
    let unreachable = cx.cluster.unsuitable_brokers(None);
    let change = TieringChange::RestoreCluster { token, gap, unreachable };
    propose(&cx.cluster, TieringChange::Planned(Box::new(plan), Box::new(change))).await
}

/// Of two clusters that write their markers at once, at least one sees the other's and stops.
async fn take_over(cx: &Context, lost: ClusterId) -> Result<(), Error> {
    let marker = Folder::successors(lost).object(cx.bucket.cluster());
    if damage(cx.bucket.size(&marker).await).map_err(store_failed)?.is_err() {
        cx.bucket.put(&marker, vec![Vec::new()]).await.map_err(store_failed)?;
    }
    check_no_successor(cx, lost).await.map_err(store_failed)?;
    propose(&cx.cluster, TieringChange::TakeOver).await?;
    info!(from = %lost, "took over the objects of a cluster");
    Ok(())
}
