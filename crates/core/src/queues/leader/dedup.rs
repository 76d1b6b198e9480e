//! The gate of a queue with a deduplication window: appends only the records whose ids are new.
//!
//! One task per partition reads the ids of the window from the log, checks a batch against them,
//! appends it and waits for the result. It reads the log again before each batch, so it learns of
//! its own writes, of earlier leaders' writes and of writes whose outcome was unknown in one way.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tidelog_proto::v1::{DispatchResponse, Record};
use tidelog_types::{ErrorCode, Offset, RaftGroupId, Term, Timestamp, queue};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::records::{Next, Records};
use super::{Context, Reply};
use crate::api::position::{find_time, fresh_view};
use crate::api::produce;
use crate::queues::relay::publisher::encode_batch;
use crate::queues::{QueueId, deleted, header, interrupted};
use crate::{Core, Error, Reservation, invalid, limits};

/// The memory that an id takes in addition to its bytes.
const ID_OVERHEAD_BYTES: usize = 128;

/// How far one batch can take a gate past the broker's limit.
const OVERSHOOT_BYTES_MAX: usize = 1 << 20;

/// How long an unused gate keeps its ids. Its successor reads them from the log again.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A request to a gate.
#[derive(Debug)]
pub(in crate::queues) struct Append {
    cx: Context,
    records: Vec<Bytes>,
    reply: Reply,
}

/// The ids of the records in the window.
struct Gate {
    offsets: BTreeMap<Arc<[u8]>, Offset>,
    by_age: VecDeque<(Timestamp, Arc<[u8]>)>,
    memory: Reservation,
    /// The offset up to which the log has been read.
    next: Option<Offset>,
    /// The term in which the outcome of every append is known.
    confirmed: Option<Term>,
}

/// Returns the offset of each record, or of the earlier record with its id.
pub(super) async fn append(
    cx: Context,
    queue: QueueId,
    records: Vec<Bytes>,
) -> Result<DispatchResponse, Error> {
    let (key, core) = ((queue, cx.partition.group()), Arc::clone(&cx.core));
    let gate = core.queues.gates.get_or_spawn(key, |appends| run(Arc::clone(&core), key, appends));
    let (reply, response) = oneshot::channel();
    gate.send(Append { cx, records, reply }).await.map_err(|_| interrupted())?;
    response.await.map_err(|_| interrupted())?
}

async fn run(core: Arc<Core>, key: (QueueId, RaftGroupId), mut appends: mpsc::Receiver<Append>) {
    let (offsets, by_age) = Default::default();
    let memory = core.queues.dedup_memory.empty();
    let mut gate = Gate { offsets, by_age, memory, next: None, confirmed: None };
    let serve = async {
        loop {
            match timeout(IDLE_TIMEOUT, appends.recv()).await {
                Ok(Some(Append { reply, .. })) if reply.is_closed() => {}
                Ok(Some(Append { cx, records, reply })) => {
                    let results = gate.append(&cx, key.0, records).await;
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
        let term = self.catch_up(cx, Timestamp(now.0.saturating_sub_unsigned(window_ms))).await?;
        // For each record: the offset of its id, or the position of its id in the new batch.
        let (mut places, mut new, mut new_ids) = (Vec::new(), Vec::new(), BTreeMap::new());
        for encoded in records {
            let record = Record::decode(encoded).map_err(|err| invalid(err.to_string()))?;
            let id = header(&record, queue::ID).cloned().unwrap_or_default();
            if id.is_empty() {
                places.push(Err(new.len() as u64));
                new.push(Record { time_ms: Some(now.0), ..record });
                continue;
            }
            places.push(self.offsets.get(&*id).copied().ok_or_else(|| {
                *new_ids.entry(id).or_insert_with(|| {
                    // A later leader finds the start of the window by the timestamps.
                    new.push(Record { time_ms: Some(now.0), ..record });
                    new.len() as u64 - 1
                })
            }));
        }
        let base = if new.is_empty() { 0 } else { self.write(cx, &new).await? };
        self.confirmed = Some(term);
        Ok(places
            .into_iter()
            .map(|place| place.map_or_else(|index| base + index, |it| it.0))
            .collect())
    }

    async fn write(&mut self, cx: &Context, records: &[Record]) -> Result<u64, Error> {
        if cx.core.queues.dedup_memory.is_exhausted() {
            return Err(windows_full());
        }
        let (batch, group) =
            (encode_batch(records.iter(), None, cx.core.now())?, cx.partition.group());
        // Wait as long as possible. The next batch is checked correctly only once this one is decided.
        let (session, deadline) = (cx.core.own_session(), Instant::now() + limits::TIMEOUT_MAX);
        let appended = produce::append(&session, &cx.cluster, group, batch, None, deadline).await?;
        Ok(appended.base_offset.unsigned_abs())
    }

    /// Reads the ids of all committed records since `start`, and forgets the older ones.
    async fn catch_up(&mut self, cx: &Context, start: Timestamp) -> Result<Term, Error> {
        let term = cx.partition.leadership().borrow().term;
        if self.confirmed.take() != Some(term) {
            fresh_view(&cx.core.own_session(), &cx.cluster, &cx.partition).await?;
        }
        let view = cx.partition.watermarks();
        let (end, mut watermarks) = (view.progress.high_watermark, cx.partition.watch_watermarks());
        let is_written = async { watermarks.wait_for(|now| now.readable >= end).await.is_ok() };
        if timeout(limits::LINEARIZE_TIMEOUT, is_written).await != Ok(true) {
            return Err(interrupted());
        }
        let mut next = match self.next {
            Some(next) => next.max(view.progress.log_start),
            None => find_time(&cx.partition, view, start).await?.map_or(end, |(offset, _)| offset),
        };
        let mut records = Records::new(false);
        while next < end {
            // Producers that bypass the gate can write any number of ids.
            self.forget_before(start);
            if self.memory.bytes() > limits::DEDUP_BYTES_MAX + OVERSHOOT_BYTES_MAX {
                return Err(windows_full());
            }
            next = match records.next(cx, next).await? {
                Next::Record(record) => {
                    if let Some(id) = header(&record.decode(), queue::ID) {
                        self.insert(
                            id,
                            record.info.offset,
                            record.info.timestamp.min(cx.core.now()),
                        );
                    }
                    record.info.offset.plus(1)
                }
                Next::GapUntil(offset) => offset,
                Next::End => return Err(interrupted()),
            };
            self.next = Some(next);
            tokio::task::consume_budget().await;
        }
        self.next = Some(next);
        self.forget_before(start);
        Ok(term)
    }

    fn insert(&mut self, id: &[u8], offset: Offset, time: Timestamp) {
        if id.len() <= limits::RECORD_ID_BYTES_MAX && !self.offsets.contains_key(id) {
            let id: Arc<[u8]> = id.into();
            self.memory.resize(self.memory.bytes() + id.len() + ID_OVERHEAD_BYTES);
            self.offsets.insert(Arc::clone(&id), offset);
            self.by_age.push_back((time, id));
        }
    }

    fn forget_before(&mut self, start: Timestamp) {
        while let Some((_, id)) = self.by_age.front().filter(|(time, _)| *time < start) {
            self.memory.shrink_to(self.memory.bytes() - id.len() - ID_OVERHEAD_BYTES);
            self.offsets.remove(id);
            self.by_age.pop_front();
        }
    }
}

fn windows_full() -> Error {
    let message = "the deduplication windows on this broker are full: send more slowly, or shorten the windows";
    Error::new(ErrorCode::QueueFull, message)
}
