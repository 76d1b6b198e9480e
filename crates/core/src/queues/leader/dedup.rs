//! The gate of a queue with a deduplication window: appends only the records whose ids are new.
//!
//! One task per partition looks up a batch's ids in the index, appends the new records and waits for
//! the result. The index follows the log, so the gate learns of its own writes, of earlier leaders'
//! writes and of writes whose outcome was unknown in one way.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tidelog_proto::v1::dispatch_request::Operation;
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{DispatchResponse, InspectOperation, Record};
use tidelog_types::transaction::Isolation;
use tidelog_types::{Offset, RaftGroupId, Term, Timestamp, queue};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::unstable_ids::UnstableIds;
use super::{Context, Job, Reply};
use crate::partition::position::{fresh_view, resolve, wait_until_readable};
use crate::queues::{QueueId, deleted, header, interrupted, is_made_up};
use crate::{Core, Error, index, invalid, limits, partition};

/// How long an unused gate keeps running.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A request to a gate.
#[derive(Debug)]
pub(in crate::queues) struct Append {
    cx: Context,
    queue: QueueId,
    records: Vec<Bytes>,
    reply: Reply,
}

#[derive(Default)]
struct Gate {
    /// The term in which the outcome of every append is known.
    confirmed: Option<Term>,
    unstable: UnstableIds,
}

/// Returns the offset of each record, or of the earlier record with its id.
pub(super) async fn append(
    cx: Context,
    queue: QueueId,
    records: Vec<Bytes>,
) -> Result<DispatchResponse, Error> {
    let (key, core) = (cx.partition.group(), Arc::clone(&cx.core));
    let gate = core.queues.gates.get_or_spawn(key, |appends| run(Arc::clone(&core), key, appends));
    let (reply, response) = oneshot::channel();
    gate.send(Append { cx, queue, records, reply }).await.map_err(|_| interrupted())?;
    response.await.map_err(|_| interrupted())?
}

async fn run(core: Arc<Core>, key: RaftGroupId, mut appends: mpsc::Receiver<Append>) {
    let mut gate = Gate::default();
    let serve = async {
        loop {
            match timeout(IDLE_TIMEOUT, appends.recv()).await {
                Ok(Some(Append { reply, .. })) if reply.is_closed() => {}
                Ok(Some(Append { cx, queue, records, reply })) => {
                    let results = gate.append(&cx, queue, records).await;
                    drop(reply.send(
                        results.map(|results| DispatchResponse { results, ..Default::default() }),
                    ));
                }
                Err(_) if !core.queues.gates.retire(&key, &appends) => {}
                _ => return,
            }
        }
    };
    tokio::select! {
        biased;
        () = core.stopped() => {}
        () = serve => {}
    }
}

impl Gate {
    async fn append(
        &mut self,
        cx: &Context,
        queue: QueueId,
        records: Vec<Bytes>,
    ) -> Result<Vec<u64>, Error> {
        let queue = cx.cluster.machine().queues().get(queue).cloned().ok_or_else(deleted)?;
        let (now, window_ms) = (cx.core.now(), queue.settings.dedup_window_ms.unwrap_or_default());
        let records = records.into_iter().map(Record::decode).collect::<Result<Vec<_>, _>>();
        let records = records.map_err(|err| invalid(err.to_string()))?;
        let id = |record: &Record| header(record, queue::ID).cloned().unwrap_or_default();
        let ids = Vec::from_iter(records.iter().map(id));
        let since = now.saturating_sub(Duration::from_millis(window_ms));
        let (term, end) = self.decided_end(cx).await?;
        let mut found = self.find(cx, ids.clone(), since, end).await?;
        if found.iter().any(Option::is_some) {
            let start = window_start(cx, queue.id, since).await?;
            found.iter_mut().for_each(|offset| _ = offset.take_if(|offset| *offset < start));
        }
        // For each record: the offset of its id, or the position of its id in the new batch.
        let (mut places, mut new, mut new_ids) = (Vec::new(), Vec::new(), BTreeMap::new());
        for (record, found) in records.into_iter().zip(found) {
            let id = id(&record);
            let add = || {
                // A rebuilt index finds the start of the window by the timestamps.
                new.push(Record { time_ms: Some(now.0), ..record });
                new.len() as u64 - 1
            };
            places.push(found.ok_or_else(|| match id.is_empty() {
                true => add(),
                false => *new_ids.entry(id).or_insert_with(add),
            }));
        }
        let base = if new.is_empty() { 0 } else { write(cx, term, &new).await? };
        self.confirmed = Some(term);
        // A repeated id that a broker has made up is a retry, and not a record of its own.
        let is_senders = |id: &Bytes| !is_made_up(id);
        let written = new.iter().map(id).filter(is_senders).count();
        count_duplicates(cx, queue.id, ids.into_iter().filter(is_senders).count() - written);
        Ok(places
            .into_iter()
            .map(|place| place.map_or_else(|index| base + index, |it| it.0))
            .collect())
    }

    /// Looks up ids among the records below `end`.
    async fn find(
        &mut self,
        cx: &Context,
        ids: Vec<Bytes>,
        since: Timestamp,
        end: Offset,
    ) -> Result<Vec<Option<Offset>>, Error> {
        let indexed = index::indexable_end(&cx.cluster, &cx.partition).min(end);
        self.unstable.cover(cx, indexed..end).await?;
        let unstable = Vec::from_iter(ids.iter().map(|id| self.unstable.find(id, since)));
        let find = move |rows: &index::Rows<'_>| {
            let found = ids.iter().zip(unstable);
            found.map(|(id, unstable)| Ok(unstable.or(rows.find_id(id, since)?))).collect()
        };
        index::read(&cx.core, &cx.cluster, cx.partition.group(), indexed, find).await
    }

    /// Returns the current term, and a readable offset that is beyond every earlier append.
    async fn decided_end(&mut self, cx: &Context) -> Result<(Term, Offset), Error> {
        let term = cx.partition.leadership().borrow().term;
        if self.confirmed.take() != Some(term) {
            self.unstable = UnstableIds::default();
            fresh_view(&cx.core.own_session(), &cx.cluster, &cx.partition).await?;
        }
        let end = cx.partition.watermarks().progress.high_watermark;
        wait_until_readable(&cx.partition, end).await.map(|()| (term, end))
    }
}

/// An offset below which all ids are older than `since`, whatever the index says. An import appends
/// records again, so only their timestamps tell when they were sent.
async fn window_start(cx: &Context, queue: QueueId, since: Timestamp) -> Result<Offset, Error> {
    let tables = cx.partition.queue_tables().await.map_err(|_| interrupted())?;
    let imported_end = tables.all().get(&queue).map(|table| table.history.replay.imported_end);
    drop(tables);
    let Some(end) = imported_end.filter(|end| *end > Offset::ZERO) else { return Ok(Offset::ZERO) };
    let (view, spec) = (cx.partition.watermarks(), Spec::TimeMs(since.0.max(0)));
    Ok(resolve(&cx.partition, view, &spec, Isolation::ReadUncommitted).await?.min(end))
}

/// Appends records whose ids were looked up in `term`.
async fn write(cx: &Context, term: Term, records: &[Record]) -> Result<u64, Error> {
    let group = cx.partition.group();
    let records = Vec::from_iter(records);
    let batch =
        partition::encode_for_queue(&cx.core, &cx.cluster, group.topic, &records, None).await?;
    // Another leader may have written the same ids while the lookup was waiting.
    if cx.partition.leadership().borrow().term != term {
        return Err(interrupted());
    }
    // Wait as long as possible. The next batch is checked correctly only once this one is decided.
    let (session, deadline) = (cx.core.own_session(), Instant::now() + limits::TIMEOUT_MAX);
    let appended = partition::append(&session, &cx.cluster, (group, None), batch, None, deadline);
    Ok(appended.await?.unsigned_abs())
}

/// Tells the dispatcher of records that were not written, for the queue's drop counters.
fn count_duplicates(cx: &Context, queue: QueueId, count: usize) {
    if count > 0 {
        let inspect = InspectOperation { duplicates: count as u32, ..InspectOperation::default() };
        let job =
            Job { queue, operation: Operation::Inspect(inspect), reply: oneshot::channel().0 };
        let dispatcher = cx.dispatcher();
        tokio::spawn(async move { dispatcher.send(job).await.is_ok() });
    }
}
