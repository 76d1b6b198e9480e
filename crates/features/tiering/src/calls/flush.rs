//! `FlushRemote`, for operators and for other partitions.

use std::collections::BTreeSet;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tidelog_core::cluster::route::LeaderCall;
use tidelog_core::partition::led_partition;
use tidelog_core::security::audit::changes::Change;
use tidelog_core::{Error, Session};
use tidelog_proto::v1::{FlushRemoteRequest, FlushRemoteResponse};
use tidelog_raft::Partition;
use tidelog_types::{PartitionId, RaftGroupId, TopicId};
use tokio::time::{Instant, timeout};

use super::{
    ROUTE_TIMEOUT, TO_LEADER, WORK_TIMEOUT, ask_leader, begin, busy, store_failed, to_leader,
    worker,
};
use crate::store::{Context, concurrently, damage};
use crate::worker::eviction::Scope;
use crate::worker::leader::Job;
use crate::worker::{Worker, upload_order};
use crate::{StoreError, failed};

/// What a flush uploads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contents {
    /// All committed records.
    Records,
    /// The stable records, and the progress of the queues.
    All,
}

pub(crate) async fn flush(
    session: &Session,
    request: FlushRemoteRequest,
) -> Result<FlushRemoteResponse, Error> {
    let cx = &begin(session).await?;
    let call = to_leader(session, cx, &request.topic, request.partition)?;
    let action =
        request.overrule.then_some("OverruleUploads").or(request.evict.then_some("EvictPartition"));
    let change = action.map(|action| {
        Change::topic(action, &request.topic, format_args!("partition={}", request.partition))
    });
    session.audited(change, call.send_or(&request, || on_leader(cx, call.group, &request))).await
}

/// Flushes all partitions of `topics`.
pub(crate) fn flush_topics(
    cx: &Context,
    topics: BTreeSet<TopicId>,
    contents: Contents,
) -> BoxFuture<'_, Result<(), StoreError>> {
    let machine = cx.cluster.machine();
    let mut steps = Vec::new();
    for topic in topics.into_iter().filter_map(|id| machine.topic(id)) {
        for partition in 0..topic.partitions.len() as u32 {
            let group = RaftGroupId::new(topic.id, PartitionId(partition));
            let request = FlushRemoteRequest {
                topic: topic.name.to_string(),
                partition,
                records_only: contents == Contents::Records,
                ..Default::default()
            };
            steps.push(async move {
                let call =
                    LeaderCall::new(&cx.cluster, group, TO_LEADER, Instant::now() + ROUTE_TIMEOUT)
                        .held_for(WORK_TIMEOUT);
                let flushed = call.send_or(&request, || on_leader(cx, group, &request)).await;
                flushed.map_err(|error| {
                    failed(format_args!("{}/{partition}: {}", request.topic, error.message))
                })
            });
        }
    }
    concurrently(steps.into_iter()).map(|flushed| flushed.map(drop)).boxed()
}

fn on_leader<'a>(
    cx: &'a Context,
    group: RaftGroupId,
    request: &'a FlushRemoteRequest,
) -> BoxFuture<'a, Result<FlushRemoteResponse, Error>> {
    async move {
        let partition = led_partition(&cx.cluster, group)?;
        if request.overrule {
            ask_leader(cx, group, Job::Overrule).await?;
        } else if request.records_only {
            flush_records(cx, &partition).await?;
        } else {
            upload_order::clear(cx, &partition, &*worker(cx, group)?)
                .await
                .map_err(store_failed)?;
            ask_leader(cx, group, Job::Flush).await?;
            if request.evict {
                evict(cx, group).await?;
            }
        }
        Ok(FlushRemoteResponse { end_offset: partition.archive().extent.end.0 })
    }
    .boxed()
}

/// Evicts all closed segments, and repairs the damage that this finds. It runs outside the leader's task, so
/// that its downloads delay no upload.
async fn evict(cx: &Context, group: RaftGroupId) -> Result<(), Error> {
    let worker = Worker::find(cx, group).ok_or_else(busy)?;
    let since = Instant::now();
    let mut last = None;
    while let Err(err) =
        damage(worker.evict(Scope::All, since).boxed().await).map_err(store_failed)?
    {
        if last.replace(err.clone()).as_ref() == Some(&err) {
            return Err(store_failed(err));
        }
        ask_leader(cx, group, Job::Heal).await?;
    }
    Ok(())
}

async fn flush_records(cx: &Context, partition: &Partition) -> Result<(), Error> {
    partition.linearize().await.map_err(|_| busy())?;
    let end = partition.watermarks().progress.high_watermark;
    if partition.archive().extent.end >= end {
        return Ok(());
    }
    let mut changes = partition.watch_watermarks();
    let is_stable =
        async { changes.wait_for(|now| partition.last_stable_offset(now) >= end).await.is_ok() };
    if timeout(ROUTE_TIMEOUT, is_stable).await != Ok(true) {
        return Err(store_failed(failed("an open transaction holds back the upload")));
    }
    ask_leader(cx, partition.group(), Job::Flush).await
}
