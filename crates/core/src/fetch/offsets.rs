//! `ListOffsets`: looks up offsets after a quorum has confirmed the partition's leader.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::stream::{self, StreamExt};
use tidelog_proto::v1::list_offsets_result::Result as Listed;
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{
    Error, ListOffsetsItem, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsResult,
    ListedOffset, OffsetBound, OffsetRange, OffsetSpec,
};
use tidelog_raft::{Partition, Watermarks};
use tidelog_types::transaction::Isolation;
use tidelog_types::{ErrorCode, Offset, RaftGroupId, Timestamp};
use tokio::time::Instant;

use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::cluster::route::{Attempt, LeaderCall, Policy, Repeat};
use crate::partition::append_time_at;
use crate::partition::led_partition;
use crate::partition::{find_time, fresh_view, resolve, visible_end};
use crate::request::{at_most, invalid, isolation};
use crate::{Session, limits};

/// The maximum number of concurrent partition lookups.
const CONCURRENCY_MAX: usize = 32;

/// A lookup is one step of a larger call, which must not wait for an offline partition. So it is
/// retried only after `NOT_LEADER`, which lets a leadership transfer finish.
const TO_LEADER: Policy<'static> = Policy {
    repeat: Repeat::Read,
    attempt_timeout: None,
    is_transient: &|error| error.error_code() == Ok(ErrorCode::NotLeader),
    no_response: ErrorCode::LeaderNotAvailable,
};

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
pub(crate) async fn find_offset(
    session: &Session,
    cluster: &Arc<Cluster>,
    topic: &str,
    group: RaftGroupId,
    spec: Spec,
    isolation: Isolation,
) -> Result<Offset, Error> {
    let deadline = Instant::now() + limits::LINEARIZE_TIMEOUT;
    // The larger call may have been forwarded, but this step has not.
    let call = LeaderCall::new(cluster, group, TO_LEADER, deadline)
        .with_full_attempts(limits::LINEARIZE_TIMEOUT);
    let found = call.run(|attempt| ask_leader(session, call, attempt, topic, spec, isolation));
    // A leader hint would make the client send its whole call to the partition's leader.
    found.await.map_err(|error| match error.error_code() {
        Ok(ErrorCode::LeaderNotAvailable) => error.with_retry_after(limits::RETRY_AFTER),
        _ => error.with_leader(None),
    })
}

async fn ask_leader(
    session: &Session,
    LeaderCall { cluster, group, .. }: LeaderCall<'_>,
    attempt: Attempt<'_>,
    topic: &str,
    spec: Spec,
    isolation: Isolation,
) -> Result<Offset, Error> {
    let none = || {
        let message = format!("partition {topic}/{} has no leader", group.partition);
        Error::new(ErrorCode::LeaderNotAvailable, message)
    };
    let Some(leader) = attempt.remote else {
        cluster.leader_of(group).ok_or_else(none)?;
        let partition = led_partition(cluster, group)?;
        let view = fresh_view(&session.core, cluster, &partition).await?;
        return resolve(&partition, view, &spec, isolation).await;
    };
    let spec = Some(OffsetSpec { spec: Some(spec) });
    let item = ListOffsetsItem { topic: topic.to_owned(), partition: group.partition.0, spec };
    let isolation = tidelog_proto::v1::Isolation::from(isolation).into();
    let request = ListOffsetsRequest { items: vec![item], unconfirmed: false, isolation };
    let results = leader.send(&request).await?.results;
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
        let partition = led_partition(cluster, group)?;
        let view = match unconfirmed {
            true => partition.watermarks(),
            false => fresh_view(&session.core, cluster, &partition).await?,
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
    let mut gaps = Vec::new();
    let missing =
        "`spec` (the position to look up) is missing: set an offset, a time, earliest or latest";
    let spec = item.spec.as_ref().and_then(|spec| spec.spec.as_ref());
    let (offset, time_ms) = match spec.ok_or_else(|| invalid(missing))? {
        spec @ Spec::Offset(_) => {
            let offset = resolve(partition, view, spec, isolation).await?;
            let appended = append_time_at(partition, offset).await?;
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
            gaps.extend(partition.write_state().gaps.iter().map(OffsetRange::from));
            (end, -1)
        }
        bound => (resolve(partition, view, bound, isolation).await?, -1),
    };
    Ok(ListedOffset { offset: offset.to_wire(), time_ms, leader_epoch, records_end, gaps })
}
