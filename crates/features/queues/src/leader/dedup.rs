//! Appends only those records of a queue whose ids are new, through the partition's gate.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tidelog_core::features::Validation;
use tidelog_core::gate::{self, Decided, Turn};
use tidelog_core::partition::headers::header;
use tidelog_core::partition::{self, Need, Writer, resolve, serving};
use tidelog_core::{Error, invalid, limits};
use tidelog_proto::v1::dispatch_request::Operation;
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{DispatchResponse, InspectOperation, Record};
use tidelog_types::transaction::Isolation;
use tidelog_types::{Offset, Timestamp, queue};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Context, Job};
use crate::{QueueId, deleted, interrupted, is_made_up};

/// The records of one batch of a publisher.
#[derive(Debug)]
struct Unique {
    cx: Context,
    queue: QueueId,
    records: Vec<Record>,
}

/// Returns the offset of each record, or of the earlier record with its id.
pub(super) async fn append(
    cx: Context,
    queue: QueueId,
    records: Vec<Bytes>,
) -> Result<DispatchResponse, Error> {
    let records = records.into_iter().map(Record::decode).collect::<Result<Vec<_>, _>>();
    let records = records.map_err(|err| invalid(err.to_string()))?;
    let Context { core, cluster, partition, .. } = &cx;
    let request = Unique { cx: cx.clone(), queue, records };
    let results = gate::submit(core, cluster, partition.group(), request).await?;
    Ok(DispatchResponse { results, ..DispatchResponse::default() })
}

impl gate::Request for Unique {
    type Response = Vec<u64>;

    /// The publisher has batched the records already.
    fn select<'a>(waiting: impl Iterator<Item = &'a Self>, _: usize) -> Vec<&'a Self> {
        waiting.take(1).collect()
    }

    async fn decide(turn: &mut Turn<'_>, requests: &[&Self]) -> Result<Decided<Vec<u64>>, Error> {
        Ok(vec![Ok(requests[0].append_new(turn).await?)])
    }
}

impl Unique {
    async fn append_new(&self, turn: &mut Turn<'_>) -> Result<Vec<u64>, Error> {
        let cx = &self.cx;
        let queue = cx.cluster.machine().queues().get(self.queue).cloned().ok_or_else(deleted)?;
        let now = cx.core.now();
        let window = Duration::from_millis(queue.settings.dedup_window_ms.unwrap_or_default());
        let found = self.find(turn, now.saturating_sub(window)).await?;
        // For each record: the offset of its id, or the position of its id in the new batch.
        let mut places = Vec::new();
        let mut new = Vec::new();
        let mut new_ids = BTreeMap::new();
        for (record, found) in self.records.iter().zip(found) {
            let id = id_of(record);
            let mut add = || {
                // A rebuilt index finds the start of the window by the timestamps.
                new.push(Record { time_ms: Some(now.0), ..record.clone() });
                new.len() as u64 - 1
            };
            places.push(found.ok_or_else(|| match id.is_empty() {
                true => add(),
                false => *new_ids.entry(id).or_insert_with(add),
            }));
        }
        let base = if new.is_empty() { Offset::ZERO } else { write(turn, &new).await? };
        // A repeated id that a broker has made up is a retry, and not a record of its own.
        let count = |records: &[Record]| {
            records.iter().filter(|record| !is_made_up(&id_of(record))).count()
        };
        count_duplicates(cx, queue.id, count(&self.records) - count(&new));
        Ok(places
            .into_iter()
            .map(|place| place.unwrap_or_else(|index| base.plus(index)).0)
            .collect())
    }

    /// For each record, the offset of an earlier one with its id that was sent at `since` or later.
    async fn find(
        &self,
        turn: &mut Turn<'_>,
        since: Timestamp,
    ) -> Result<Vec<Option<Offset>>, Error> {
        let found = turn.find_ids(self.records.iter().map(id_of).collect(), since).await?;
        if found.iter().all(Option::is_none) {
            return Ok(found);
        }
        let start = window_start(&self.cx, self.queue, since).await?;
        Ok(found.into_iter().map(|offset| offset.filter(|offset| *offset >= start)).collect())
    }
}

fn id_of(record: &Record) -> Bytes {
    header(record, queue::ID).cloned().unwrap_or_default()
}

/// Only new records are validated, so a retry finds its record even if the schema has gone since.
async fn write(turn: &Turn<'_>, records: &[Record]) -> Result<Offset, Error> {
    let (core, cluster) = (turn.core(), turn.cluster());
    let group = turn.partition.group();
    let records = Vec::from_iter(records);
    let batch = partition::encode_for_queue(core, cluster, group.topic, &records, None).await?;
    let replica = serving(cluster, group, Need::Leader)?.replica;
    if let Some(rules) = replica.batch_rules().content {
        let deadline = Instant::now() + limits::QUEUE_TIMEOUT;
        Validation { core, cluster, topic: &replica.topic, rules, batch: &batch, deadline }
            .run()
            .await?;
    }
    turn.append(batch, Writer::Producer { is_broker: true, is_transactional: false }).await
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
