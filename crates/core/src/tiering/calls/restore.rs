//! `RestoreCluster` and `RestoreTopic`: preview a restore, and start it.

use futures_util::FutureExt;
use tidelog_proto::v1::{
    RestoreClusterRequest, RestoreClusterResponse, RestoreTopicRequest, RestoreTopicResponse,
};
use tidelog_remote::Folder;
use tidelog_state::metadata::{ClusterId, Command, Machine, TieringChange};
use tidelog_types::{AUDIT_TOPIC, ErrorCode, TopicId};
use tracing::info;

use super::{begin, store_failed};
use crate::auth::{Operation, Resource};
use crate::cluster::rejected;
use crate::security::audit::changes::Change;
use crate::tiering::restore::backup;
use crate::tiering::store::{Context, concurrently, parse_cluster, propose};
use crate::tiering::{StoreError, failed};
use crate::{Error, Session, invalid, limits};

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
    let mut response =
        RestoreClusterResponse { cluster_id: lost.to_string(), ..Default::default() };
    let audit = |action| [Change::cluster(action, format_args!("from={lost}"))];
    if cx.cluster.machine().tiering().restored_from().is_none() {
        let (time, backup) = backup::metadata(cx, lost).await.map_err(store_failed)?;
        cx.cluster.machine().require(backup.feature_level(), "the backup").map_err(rejected)?;
        response.metadata_time_ms = Some(time.0);
        preview(cx, lost, &backup, &mut response).boxed().await.map_err(store_failed)?;
        if !request.validate_only {
            session.audited(audit("RestoreCluster"), start(cx, &backup, gap)).await?;
            info!(from = %lost, "started to restore a cluster");
        }
    }
    if request.take_over && !request.validate_only {
        session.audited(audit("TakeOverCluster"), take_over(cx, lost)).await?;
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
        .filter(|(_, topic)| topic.name.as_str() == request.topic && !topic.is_expired);
    let unknown = || {
        format!(
            "no deleted topic {:?} can be restored: it must have been tiered, and deleted within remote.keep_deleted",
            format!("{:.250}", request.topic)
        )
    };
    let (id, deleted) = named
        .max_by_key(|(_, topic)| topic.time)
        .ok_or_else(|| Error::new(ErrorCode::ResourceNotFound, unknown()))?;
    let change = TieringChange::RestoreTopic {
        deleted: *id,
        topic: TopicId(cx.core.env.random_uuid().as_u128()),
        name: name.clone(),
        gap: offset_gap(request.offset_gap)?,
        unreachable: cx.cluster.dead_brokers(),
    };
    machine
        .dry_run(&Command::ChangeTiering { change: change.clone() }, cx.core.now())
        .map_err(rejected)?;
    let topic =
        backup::of_topic(cx, name.clone(), deleted.origins.first().copied(), deleted.partitions)
            .await
            .map_err(store_failed)?;
    if !request.validate_only {
        let audit = Change::topic("RestoreTopic", name, format_args!("from={}", deleted.name));
        session.audited([audit], propose(&cx.cluster, change)).await?;
        info!(topic = name, from = %id, "started to restore a topic");
    }
    Ok(RestoreTopicResponse { topic: Some(topic) })
}

fn offset_gap(wanted: Option<u64>) -> Result<u64, Error> {
    let gap =
        Some(wanted.unwrap_or(OFFSET_GAP_DEFAULT)).filter(|gap| *gap <= limits::MIRROR_GAP_MAX);
    gap.ok_or_else(|| invalid(format!("the offset gap must be at most {}", limits::MIRROR_GAP_MAX)))
}

async fn choose_cluster(cx: &Context, request: &RestoreClusterRequest) -> Result<ClusterId, Error> {
    let url = cx.core.config.remote.url.as_deref().unwrap_or_default();
    if !request.url.is_empty() && request.url.trim_end_matches('/') != url.trim_end_matches('/') {
        return Err(invalid(format!(
            "this cluster's remote.url is {url}: a restored cluster keeps reading the old objects, so start the brokers with the lost cluster's remote.url"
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

async fn preview(
    cx: &Context,
    lost: ClusterId,
    backup: &Machine,
    response: &mut RestoreClusterResponse,
) -> Result<(), StoreError> {
    let topics = Vec::from_iter(backup.live_topics().filter(|topic| !topic.id.is_internal()));
    let summaries = topics.iter().map(|topic| {
        backup::of_topic(
            cx,
            topic.name.to_string(),
            backup.origins(topic.id).first().copied(),
            topic.partitions.len() as u32,
        )
    });
    response.topics = concurrently(summaries).await?;
    let groups: usize = backup::coordinators(cx, lost)
        .await?
        .iter()
        .map(|coordinator| coordinator.groups().len())
        .sum();
    response.summary = format!(
        "consumer groups: {groups}, queues: {}, schemas: {}, users: {}, ACLs: {}",
        backup.queues().all().len(),
        backup.schemas().schemas().count(),
        backup.security().users().len(),
        backup.security().acls().len()
    );

    let own = cx.cluster.machine();
    let brokers = own.eligible_brokers().count();
    let notes = [
        (
            topics
                .iter()
                .flat_map(|topic| topic.partitions.first())
                .any(|first| first.replicas.len() > brokers),
            "this cluster has too few brokers, so topics get a lower replication factor",
        ),
        (!backup.mirrors().all().is_empty(), "mirrors come back paused"),
        (
            own.security().users().any(|(name, _)| backup.security().user(name).is_some()),
            "users who exist in both clusters keep their passwords of this one",
        ),
        (
            own.topic_by_name(AUDIT_TOPIC)
                .and(backup.topic_by_name(AUDIT_TOPIC))
                .is_some_and(|old| backup.may_have_objects(old.id)),
            "the restored audit topic replaces this cluster's",
        ),
    ];
    response.notes =
        notes.iter().filter(|(applies, _)| *applies).map(|(_, note)| (*note).to_owned()).collect();
    Ok(())
}

async fn start(cx: &Context, backup: &Machine, gap: u64) -> Result<(), Error> {
    let token = (cx.core.env.node.entropy)();
    for (part, position) in backup.encode().chunks(PART_BYTES).zip(0..) {
        propose(&cx.cluster, TieringChange::Stage { token, position, part: part.into() }).await?;
    }
    propose(
        &cx.cluster,
        TieringChange::RestoreCluster { token, gap, unreachable: cx.cluster.dead_brokers() },
    )
    .await
}

/// Of two clusters that write their markers at once, at least one sees the other's and stops.
async fn take_over(cx: &Context, lost: ClusterId) -> Result<(), Error> {
    cx.bucket
        .put(&Folder::successors(lost).object(cx.bucket.cluster()), vec![Vec::new()])
        .await
        .map_err(store_failed)?;
    check_no_successor(cx, lost).await.map_err(store_failed)?;
    propose(&cx.cluster, TieringChange::TakeOver).await?;
    info!(from = %lost, "took over the objects of a cluster");
    Ok(())
}
