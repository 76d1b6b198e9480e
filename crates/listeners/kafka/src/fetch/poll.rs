//! The long poll: reads a request's partitions, and reads again whenever one of them changes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{FutureExt, select_all};
use tidelog_kafka_wire::messages::FetchRequest;
use tidelog_kafka_wire::messages::fetch::FetchPartition;
use tidelog_listener::{Reader, Reservation, limits};
use tidelog_types::batch::SharedBatch;
use tidelog_types::transaction::Isolation;
use tokio::time::{Instant, sleep_until};

use super::session::FetchSession;
use super::size;
use super::slot::{PartitionKey, Slot};
use crate::Context;
use crate::topic::{Topic, isolation};

/// The least room for which a partition is read again. The log is read in whole entries, which can have
/// about this size, and the rest of one that does not fit would be read twice.
const SECOND_READ_BYTES_MIN: usize = 1 << 20;

/// The state of a fetch request while it collects batches and waits for more.
pub(super) struct Poll {
    /// The partitions, in the order of reading.
    pub(super) slots: Vec<Slot>,
    pub(super) memory: Vec<Reservation>,
    isolation: Isolation,
    rack: Option<Arc<str>>,
    deadline: Instant,
    bytes: usize,
    bytes_min: usize,
    bytes_max: usize,
}

impl Poll {
    pub(super) fn new(request: &FetchRequest) -> Self {
        let wait = Duration::from_millis(size(request.max_wait_ms) as u64);
        Self {
            slots: Vec::new(),
            memory: Vec::new(),
            isolation: isolation(request.isolation_level),
            rack: (!request.rack_id.is_empty()).then(|| request.rack_id.as_str().into()),
            deadline: Instant::now() + wait.min(limits::FETCH_WAIT_MAX),
            bytes: 0,
            bytes_min: size(request.min_bytes),
            bytes_max: size(request.max_bytes).min(limits::KAFKA_FETCH_BYTES_MAX),
        }
    }

    /// Polls the partitions that `request` names.
    pub(super) async fn run_full(&mut self, cx: &Context, request: &FetchRequest) {
        self.open(cx, PartitionKey::all_of(&request.topics)).await;
        loop {
            self.read(cx).await;
            if self.is_complete() || self.slots.is_empty() {
                return;
            }
            self.wait().await;
        }
    }

    /// Serves an incremental fetch. Reads only the partitions of `session` that have unread records
    /// or an error, or that changed since the last request or change during the wait.
    pub(super) async fn run_incremental(&mut self, cx: &Context, session: &mut FetchSession) {
        loop {
            self.open(cx, session.take_due()).await;
            self.read(cx).await;
            if self.is_complete() || (self.slots.is_empty() && !session.has_idle()) {
                return;
            }
            tokio::select! {
                biased;
                () = session.changed() => {}
                () = self.wait() => {}
            }
        }
    }

    async fn open(&mut self, cx: &Context, partitions: Vec<(PartitionKey, FetchPartition)>) {
        self.slots.reserve(partitions.len());
        for of_topic in Vec::from_iter(partitions.chunk_by(|a, b| a.0.topic.is(&b.0.topic))) {
            let named = &of_topic[0].0.topic;
            let topic = Topic::resolve(&cx.session, cx.version, &named.name, named.id);
            for (key, requested) in of_topic {
                let slot = Slot::open(
                    cx,
                    &topic,
                    key.clone(),
                    requested,
                    self.isolation,
                    self.rack.as_ref(),
                )
                .await;
                self.slots.push(slot);
            }
        }
    }

    /// Reads the available batches from each partition, in turn. Only the first batch of
    /// the response may exceed a size limit, so that the consumer always makes progress (KIP-74).
    async fn read(&mut self, cx: &Context) {
        self.bytes_max = cx.session.fetch_share(self.bytes_max);
        for slot in self.slots.iter_mut().filter(|slot| slot.read_replica.is_none()) {
            while let Ok(reader) = &mut slot.reader {
                let response_left = self.bytes_max.saturating_sub(self.bytes);
                let bytes_max = slot.bytes_left.min(response_left);
                let read = match self.bytes {
                    0 => reader.read(0, bytes_max.max(1)).await,
                    _ => reader.read_within(bytes_max).await,
                };
                let fetched = match read {
                    Ok(Some(fetched)) if !fetched.batches.is_empty() => fetched,
                    Ok(_) => break,
                    Err(error) => {
                        // If batches were already read from this partition, send them without the
                        // error. The client's next fetch will run into the error again.
                        if slot.batches.is_empty() {
                            slot.reader = Err(error);
                        } else {
                            self.bytes_max = 0;
                        }
                        break;
                    }
                };
                let (bytes, largest) =
                    (fetched.bytes(), fetched.batches.iter().map(SharedBatch::size).max());
                self.bytes += bytes;
                slot.bytes_left = slot.bytes_left.saturating_sub(bytes);
                fetched.aborted.iter().for_each(|aborted| slot.aborted.insert(aborted));
                slot.batches.extend(fetched.batches);
                self.memory.push(fetched.memory);
                // Stop reading if the space left in the response is smaller than the largest batch
                // just read. The next batch probably wouldn't fit, so reading it from disk would be
                // wasted.
                if Some(self.bytes_max.saturating_sub(self.bytes)) < largest && reader.is_behind() {
                    self.bytes_max = 0;
                }
                if slot.bytes_left < bytes.max(SECOND_READ_BYTES_MIN) {
                    break;
                }
            }
        }
    }

    /// Whether to respond now instead of waiting for more records. Responds early if a partition
    /// has reached its `partition_max_bytes`. Otherwise, a client that sets `min_bytes` above that
    /// limit would wait the maximum time for every response.
    fn is_complete(&self) -> bool {
        let is_full = |slot: &Slot| slot.reader.as_ref().is_ok_and(Reader::is_behind);
        self.bytes >= self.bytes_min
            || Instant::now() >= self.deadline
            || self.slots.iter().any(Slot::needs_action)
            || (self.bytes > 0 && (self.bytes >= self.bytes_max || self.slots.iter().any(is_full)))
    }

    /// Waits until a partition changes or the deadline passes. Cancel safe.
    async fn wait(&mut self) {
        let deadline = self.deadline;
        if self.slots.is_empty() {
            return sleep_until(deadline).await;
        }
        let readers = self.slots.iter_mut().filter_map(|slot| slot.reader.as_mut().ok());
        let (changed, at, _) =
            select_all(readers.map(|reader| reader.changed(deadline).boxed())).await;
        // `at` is an index into `readers`. It is valid for `slots` too, because a fetch waits only
        // if every partition has a reader.
        if let Err(error) = changed {
            self.slots[at].reader = Err(error);
        }
    }
}
