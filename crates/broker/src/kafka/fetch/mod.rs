//! `Fetch`: a long poll over many partitions.
//!
//! There are no fetch sessions (KIP-227), so every request names all its partitions. The broker
//! opens a reader on each partition, and reads again whenever one of them changes.

use std::time::Duration;

use futures_util::future::{FutureExt, select_all};
use tidelog_core::{Error, Reader, Reservation, limits};
use tidelog_kafka::messages::fetch::{
    AbortedTransaction, FetchTopic, FetchableTopicResponse, PartitionData,
};
use tidelog_kafka::messages::{FetchRequest, FetchResponse};
use tidelog_kafka::{Records, code};
use tidelog_types::batch::SharedBatch;
use tidelog_types::transaction::{AbortedSet, Isolation};
use tidelog_types::user::QuotaKey;
use tokio::time::Instant;

use super::redirect::Redirects;
use super::topic::{Topic, isolation, leader_epoch};
use super::{Context, errors};

/// One partition of a fetch request, with the batches read from it so far.
struct Slot {
    index: i32,
    reader: Result<Reader, Error>,
    batches: Vec<SharedBatch>,
    aborted: AbortedSet,
    /// How many more bytes may be read before reaching the request's `partition_max_bytes`.
    bytes_left: usize,
}

/// The state of a fetch request while it collects batches and waits for more (a long poll).
struct Poll {
    /// The partitions, in request order.
    slots: Vec<Slot>,
    memory: Vec<Reservation>,
    bytes: usize,
    bytes_max: usize,
}

/// Handles a `Fetch` request. Also returns the memory reserved for the fetched batches, which the
/// caller must hold until the response has been sent.
pub(super) async fn fetch(
    cx: &Context,
    request: FetchRequest,
) -> (FetchResponse, Vec<Reservation>) {
    if request.session_id != 0 && request.session_epoch > 0 {
        let error_code = code::FETCH_SESSION_ID_NOT_FOUND;
        return (FetchResponse { error_code, ..Default::default() }, Vec::new());
    }
    let wait = Duration::from_millis(size(request.max_wait_ms) as u64);
    let deadline = Instant::now() + wait.min(limits::FETCH_WAIT_MAX);
    let slots = open(cx, &request.topics, isolation(request.isolation_level)).await;
    let bytes_max = size(request.max_bytes).min(limits::KAFKA_FETCH_BYTES_MAX);
    let mut poll = Poll { slots, memory: Vec::new(), bytes: 0, bytes_max };
    loop {
        poll.read().await;
        if poll.is_complete(size(request.min_bytes)) || Instant::now() >= deadline {
            return (respond(cx, request.topics, poll.slots), poll.memory);
        }
        poll.wait(deadline).await;
    }
}

/// A size or duration from a request, where a negative one counts as 0.
fn size(value: i32) -> usize {
    usize::try_from(value).unwrap_or(0)
}

async fn open(cx: &Context, topics: &[FetchTopic], isolation: Isolation) -> Vec<Slot> {
    let mut slots = Vec::with_capacity(topics.iter().map(|topic| topic.partitions.len()).sum());
    for requested in topics {
        let topic = Topic::resolve(&cx.session, cx.version, &requested.topic, requested.topic_id);
        for partition in &requested.partitions {
            let epoch = leader_epoch(partition.current_leader_epoch);
            let reader = match topic.partition(partition.partition) {
                Ok(at) => {
                    cx.session.polling_reader(at, partition.fetch_offset, epoch, isolation).await
                }
                Err(error) => Err(error),
            };
            let bytes_left = size(partition.partition_max_bytes);
            slots.push(Slot {
                index: partition.partition,
                reader,
                batches: Vec::new(),
                aborted: AbortedSet::default(),
                bytes_left,
            });
        }
    }
    slots
}

impl Poll {
    /// Reads the available batches from each partition, in request order. Only the first batch of
    /// the response may exceed a size limit, so that the consumer always makes progress (KIP-74).
    async fn read(&mut self) {
        for slot in &mut self.slots {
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
                fetched.aborted.iter().for_each(|it| slot.aborted.insert(it));
                slot.batches.extend(fetched.batches);
                self.memory.push(fetched.memory);
                // Stop reading if the space left in the response is smaller than the largest batch
                // just read. The next batch probably wouldn't fit, so reading it from disk would be
                // wasted.
                if Some(self.bytes_max.saturating_sub(self.bytes)) < largest && reader.is_behind() {
                    self.bytes_max = 0;
                }
                if Some(slot.bytes_left) < largest {
                    break;
                }
            }
        }
    }

    /// Whether to respond now instead of waiting for more records. Responds early if a partition
    /// has reached its `partition_max_bytes`. Otherwise, a client that sets `min_bytes` above that
    /// limit would wait the maximum time for every response.
    fn is_complete(&self, bytes_min: usize) -> bool {
        let is_full = |slot: &Slot| slot.reader.as_ref().is_ok_and(Reader::is_behind);
        self.bytes >= bytes_min
            || self.slots.is_empty()
            || self.slots.iter().any(|slot| slot.reader.is_err())
            || (self.bytes > 0 && (self.bytes >= self.bytes_max || self.slots.iter().any(is_full)))
    }

    /// Waits until a partition changes or `deadline` passes.
    async fn wait(&mut self, deadline: Instant) {
        let readers = self.slots.iter_mut().filter_map(|slot| slot.reader.as_mut().ok());
        let (changed, at, _) = select_all(readers.map(|it| it.changed(deadline).boxed())).await;
        // `at` is an index into `readers`. It is valid for `slots` too, because a fetch waits only
        // if every partition has a reader.
        if let Err(error) = changed {
            self.slots[at].reader = Err(error);
        }
    }
}

fn respond(cx: &Context, topics: Vec<FetchTopic>, slots: Vec<Slot>) -> FetchResponse {
    let (mut slots, mut redirects) = (slots.into_iter(), Redirects::default());
    let mut responses = Vec::with_capacity(topics.len());
    for FetchTopic { topic, topic_id, partitions } in topics {
        let slots = slots.by_ref().take(partitions.len());
        let partitions = slots.map(|slot| partition_data(cx, slot, &mut redirects)).collect();
        responses.push(FetchableTopicResponse { topic, topic_id, partitions });
    }
    let node_endpoints = redirects.endpoints(&cx.session);
    let throttle_time_ms = cx.throttle_time_ms(QuotaKey::FetchRate);
    FetchResponse { throttle_time_ms, responses, node_endpoints, ..Default::default() }
}

fn partition_data(cx: &Context, slot: Slot, redirects: &mut Redirects) -> PartitionData {
    let reader = match slot.reader {
        Ok(reader) => reader,
        Err(error) => {
            let error = cx.session.fetch_failed(error);
            let current_leader = redirects.leader(&error);
            let error_code = match errors::read_code(&error) {
                // Clients that send a `Fetch` version below 6 do not know `KAFKA_STORAGE_ERROR`.
                code::KAFKA_STORAGE_ERROR if cx.version < 6 => code::NOT_LEADER_OR_FOLLOWER,
                code => errors::unless_outdated(&cx.core, code),
            };
            return PartitionData {
                partition_index: slot.index,
                error_code,
                high_watermark: -1,
                current_leader,
                ..Default::default()
            };
        }
    };
    let aborted = slot.aborted.iter();
    let aborted = aborted.map(|it| AbortedTransaction {
        producer_id: it.producer.0,
        first_offset: it.first.to_wire(),
    });
    let mut aborted: Vec<_> = aborted.collect();
    // Some clients expect this order.
    aborted.sort_by_key(|it| it.first_offset);
    PartitionData {
        partition_index: slot.index,
        high_watermark: reader.high_watermark().to_wire(),
        last_stable_offset: reader.last_stable_offset().to_wire(),
        log_start_offset: reader.retained().start.to_wire(),
        aborted_transactions: Some(aborted),
        records: records(slot.batches),
        ..Default::default()
    }
}

/// Builds a partition's records for the response. Leaves out batches that compaction has emptied,
/// because a series of empty batches stalls some clients. The last batch is always kept, because
/// the client computes its next fetch offset from it.
fn records(mut batches: Vec<SharedBatch>) -> Records {
    let last = batches.pop();
    let kept = batches.into_iter().filter(SharedBatch::has_records).chain(last);
    Records(kept.flat_map(SharedBatch::into_parts).collect())
}
