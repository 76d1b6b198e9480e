//! `ListOffsets`: looks up offsets after a quorum has confirmed the partition's leader.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use tidelog_proto::v1::list_offsets_result::Result as Listed;
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{
    Error, ListOffsetsItem, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsResult,
    ListedOffset, OffsetBound, OffsetSpec,
};
use tidelog_raft::{Partition, Watermarks};
use tidelog_types::transaction::Isolation;
use tidelog_types::{BrokerId, ErrorCode, Offset, RaftGroupId, Timestamp};
use tokio::time::{Instant, sleep};

use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::partition::position::{
    find_time, fresh_view, read_error, resolve, serving, visible_end,
};
use crate::request::{at_most, invalid, isolation};
use crate::{Session, limits};

/// The delay before retrying after a `NotLeader` error, which lets a leadership transfer finish.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The maximum number of concurrent partition lookups.
const CONCURRENCY_MAX: usize = 32;

/// A partition that this broker leads, with its watermarks as of the call.
type Confirmed = Result<(Partition, Watermarks), Error>;

pub(crate) async fn list(
    session: &Session,
    request: ListOffsetsRequest,
) -> Result<ListOffsetsResponse, Error> {
    at_most(request.items.len(), limits::LIST_OFFSETS_ITEMS_MAX, "items")?;
    if request.unconfirmed && session.may_forward() {
        return Err(invalid(
            "only brokers may set `unconfirmed`, which skips the leader's check with its quorum",
        ));
    }
    let isolation = isolation(request.isolation)?;
    let cluster = session.core.cluster()?;
    // Resolve concurrently, so that all unknown topics share one metadata refresh.
    let finds: Vec<_> = request.items.iter().map(|item| find(session, &cluster, item)).collect();
    let groups: Vec<_> = stream::iter(finds).buffered(CONCURRENCY_MAX).collect().await;
    // Confirm each partition's leadership at most once, however many items name the partition.
    let mut distinct: Vec<_> = groups.iter().filter_map(|group| group.clone().ok()).collect();
    distinct.sort_unstable();
    distinct.dedup();
    let unconfirmed = request.unconfirmed;
    let fresh = distinct.into_iter().map(|group| confirm(session, &cluster, group, unconfirmed));
    let asked: HashMap<_, _> =
        stream::iter(fresh).buffer_unordered(CONCURRENCY_MAX).collect().await;

    let fresh = groups.into_iter().map(|group| group.and_then(|group| asked[&group].clone()));
    let lookups: Vec<_> = request
        .items
        .into_iter()
        .zip(fresh)
        .map(|(i, f)| listed(session, i, f, isolation))
        .collect();
    Ok(ListOffsetsResponse {
        results: stream::iter(lookups).buffered(CONCURRENCY_MAX).collect().await,
    })
}

/// Resolves `spec` on the partition's leader, which may be another broker. Retries if leadership
/// has just moved.
pub(super) async fn find_offset(
    session: &Session,
    cluster: &Arc<Cluster>,
    topic: &str,
    group: RaftGroupId,
    spec: Spec,
    isolation: Isolation,
) -> Result<Offset, Error> {
    let deadline = Instant::now() + limits::LINEARIZE_TIMEOUT;
    let mut hinted = None;
    loop {
        match ask_leader(session, cluster, topic, group, spec, isolation, hinted).await {
            Err(error)
                if error.error_code() == Ok(ErrorCode::NotLeader) && Instant::now() < deadline =>
            {
                hinted = error.leader.map(|hint| hint.broker());
                sleep(RETRY_DELAY).await;
            }
            // Remove the partition leader's address (the leader hint) from the error. This lookup
            // is only one step of the client's call, and the hint would make the client send the
            // whole call to that leader.
            found => return found.map_err(|error| error.with_leader(None)),
        }
    }
}

/// Makes one attempt to resolve `spec`. A remote call goes to the `hinted` broker if there is one,
/// and otherwise to the known leader.
async fn ask_leader(
    session: &Session,
    cluster: &Arc<Cluster>,
    topic: &str,
    group: RaftGroupId,
    spec: Spec,
    isolation: Isolation,
    hinted: Option<BrokerId>,
) -> Result<Offset, Error> {
    let none = || {
        let message = format!("partition {topic}/{} has no leader", group.partition);
        Error::new(ErrorCode::LeaderNotAvailable, message).with_retry_after(limits::RETRY_AFTER)
    };
    let (leader, _) = cluster.leader_of(group).ok_or_else(none)?;
    if leader == cluster.me {
        let partition = serving(cluster, group, None)?.1;
        let view = fresh_view(session, cluster, &partition).await?;
        return resolve(&partition, view, &spec, isolation).await;
    }
    let spec = Some(OffsetSpec { spec: Some(spec) });
    let item = ListOffsetsItem { topic: topic.to_owned(), partition: group.partition.0, spec };
    let isolation = tidelog_proto::v1::Isolation::from(isolation).into();
    let request = ListOffsetsRequest { items: vec![item], unconfirmed: false, isolation };
    let response =
        cluster.forward(hinted.unwrap_or(leader.broker), &request, limits::LINEARIZE_TIMEOUT).await;
    let results = response.map_err(|err| err.or_else(|_| none()))?.results;
    match results.into_iter().next().and_then(|first| first.result) {
        Some(Listed::Found(found)) => Offset::from_wire(found.offset).ok_or_else(none),
        Some(Listed::Error(error)) => Err(error),
        None => Err(none()),
    }
}

async fn listed(
    session: &Session,
    item: ListOffsetsItem,
    fresh: Confirmed,
    isolation: Isolation,
) -> ListOffsetsResult {
    let listed = match fresh {
        Ok((partition, view)) => look_up(&partition, view, &item, isolation).await,
        Err(error) => Err(session.locate(error)),
    };
    ListOffsetsResult { result: Some(listed.map_or_else(Listed::Error, Listed::Found)) }
}

async fn find(
    session: &Session,
    cluster: &Arc<Cluster>,
    item: &ListOffsetsItem,
) -> Result<RaftGroupId, Error> {
    session.authorize(Operation::Describe, Resource::Topic(&item.topic))?;
    cluster.find_fresh(&item.topic, item.partition, "").await
}

async fn confirm(
    session: &Session,
    cluster: &Arc<Cluster>,
    group: RaftGroupId,
    unconfirmed: bool,
) -> (RaftGroupId, Confirmed) {
    let fresh = async {
        let partition = serving(cluster, group, None)?.1;
        let view = match unconfirmed {
            true => partition.watermarks(),
            false => fresh_view(session, cluster, &partition).await?,
        };
        Ok((partition, view))
    };
    (group, fresh.await)
}

async fn look_up(
    partition: &Partition,
    view: Watermarks,
    item: &ListOffsetsItem,
    isolation: Isolation,
) -> Result<ListedOffset, Error> {
    let leader_epoch = partition.leadership().borrow().term.to_leader_epoch();
    let (end, mut records_end) = (visible_end(partition, &view, isolation), None);
    let missing =
        "`spec` (the position to look up) is missing: set an offset, a time, earliest or latest";
    let spec = item.spec.as_ref().and_then(|spec| spec.spec.as_ref());
    let (offset, time_ms) = match spec.ok_or_else(|| invalid(missing))? {
        spec @ Spec::Offset(_) => {
            let offset = resolve(partition, view, spec, isolation).await?;
            let appended =
                partition.append_time_at(offset).await.map_err(|err| read_error(&err))?;
            (offset, appended.map_or(-1, |time| time.0))
        }
        Spec::TimeMs(time) => {
            let found = find_time(partition, view, Timestamp(*time)).await?;
            found
                .filter(|(offset, _)| *offset < end)
                .map_or((end, -1), |(offset, time)| (offset, time.0))
        }
        Spec::Bound(bound) if *bound == i32::from(OffsetBound::Latest) => {
            let last = partition.transactions().records_end(end).max(view.progress.log_start);
            records_end =
                (last < end && isolation == Isolation::ReadCommitted).then_some(last.to_wire());
            (end, -1)
        }
        bound => (resolve(partition, view, bound, isolation).await?, -1),
    };
    Ok(ListedOffset { offset: offset.to_wire(), time_ms, leader_epoch, records_end })
}
