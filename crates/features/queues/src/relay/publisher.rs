//! Writes records to a queue's partition for all of this broker's clients.
//!
//! One task per partition has one batch in flight, so batches grow with the load and records keep
//! their order. It is an idempotent producer, so a retry after a failover writes nothing twice.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt, ready};
use prost::Message;
use tidelog_core::cluster::Cluster;
use tidelog_core::features::Internals;
use tidelog_core::partition::headers::{header, set_header};
use tidelog_core::partition::{self, Sequence};
use tidelog_core::security::permit::Permit;
use tidelog_core::{Core, Error, Limit, limits};
use tidelog_proto::v1::dispatch_request::Operation;
use tidelog_proto::v1::{AppendUniqueOperation, InspectOperation, Record};
use tidelog_types::{ErrorCode, ProducerEpoch, queue};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::{Target, malformed};
use crate::{Overflow, Queue, QueueRuntime, Start, deleted, made_up_id};

/// The size at which a batch is full, unless the topic allows less.
const BATCH_BYTES_TARGET: usize = 512 << 10;

/// An upper bound on the bytes that a batch adds to one record, and to each of its headers.
const RECORD_OVERHEAD_BYTES: usize = 96;
const HEADER_OVERHEAD_BYTES: usize = 8;

/// How long an unused publisher keeps its producer id.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// Resolves to the partition and the offset of a record, once it is on disk at a quorum.
pub(crate) type Published = BoxFuture<'static, Result<(u32, i64), Error>>;

/// A record that waits to be written.
#[derive(Debug)]
pub(crate) struct Outgoing {
    record: Record,
    deadline: Instant,
    reply: oneshot::Sender<Result<i64, Error>>,
}

struct Publisher {
    target: Target,
    next: Option<Sequence>,
    /// Whether the leader has fixed where the queue starts. A record that is written earlier would be
    /// below the start.
    is_started: bool,
}

/// Queues a record behind the earlier ones of its partition. Waits while too many are queued.
pub(crate) async fn publish(
    core: &Arc<Core>,
    cluster: &Arc<Cluster>,
    permit: Permit<'_>,
    queue: &Arc<Queue>,
    mut record: Record,
) -> Published {
    if queue.settings.dedup_window_ms.is_some()
        && header(&record, queue::ID).is_none_or(Bytes::is_empty)
    {
        // The id makes this broker's own retries safe.
        set_header(
            &mut record,
            queue::ID,
            made_up_id(&core.env.random_uuid().simple().to_string()),
        );
    }
    let Some(partition) = choose_partition(core, cluster, permit, queue, &record) else {
        return ready(Err(deleted())).boxed();
    };
    let target = Target {
        account: Arc::clone(core.client_memory().account()),
        core: Arc::clone(core),
        cluster: Arc::clone(cluster),
        queue: Arc::clone(queue),
        partition,
    };
    let key = (queue.id, target.group());
    let mailbox =
        core.runtime::<QueueRuntime>().publishers.mailbox(key, |records| run(target, records));
    let ((reply, result), deadline) = (oneshot::channel(), Instant::now() + limits::QUEUE_TIMEOUT);
    // If the task has ended, this drops `reply`.
    drop(mailbox.send(Outgoing { record, deadline, reply }).await);
    let stopping = || {
        Error::new(ErrorCode::BrokerNotAvailable, "the broker is stopping").with_maybe_written(true)
    };
    result.map(move |result| Ok((partition, result.map_err(|_| stopping())??))).boxed()
}

/// Returns `None` if the queue's topic was deleted.
fn choose_partition(
    core: &Core,
    cluster: &Cluster,
    permit: Permit<'_>,
    queue: &Queue,
    record: &Record,
) -> Option<u32> {
    let machine = cluster.machine();
    let topic = machine.topic(queue.topic)?;
    assert_eq!(topic.name.as_str(), permit.topic(), "a write is authorized at its own topic");
    // A repeated id must reach the partition that has the first one.
    Some(match record.key.as_ref().or_else(|| header(record, queue::ID)) {
        _ if topic.partitions.len() == 1 => 0,
        Some(key) => partition::partition_of(topic, key).0,
        None => ((core.env.node.entropy)() % topic.partitions.len() as u64) as u32,
    })
}

async fn run(target: Target, mut records: mpsc::Receiver<Outgoing>) {
    let (core, key) = (Arc::clone(&target.core), (target.queue.id, target.group()));
    let is_started = target.queue.owns_topic || target.queue.start != Start::Latest;
    let mut publisher = Publisher { target, next: None, is_started };
    let serve = async {
        let mut waiting = Vec::new();
        loop {
            match timeout(
                IDLE_TIMEOUT,
                records.recv_many(&mut waiting, queue::RECORDS_PER_CALL_MAX),
            )
            .await
            {
                Ok(1..) => publisher.write_all(std::mem::take(&mut waiting)).await,
                Err(_) if !core.runtime::<QueueRuntime>().publishers.retire(&key, &records) => {}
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

impl Publisher {
    async fn write_all(&mut self, waiting: Vec<Outgoing>) {
        let machine = self.target.cluster.machine();
        let Some(queue) = machine.queues().get(self.target.queue.id) else {
            return fail(waiting, &deleted());
        };
        self.target.queue = Arc::clone(queue);
        let allowed = machine.topic_config(queue.topic).map_or(0, |it| it.batch_bytes_max as usize);
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for outgoing in self.within_limits(waiting).await {
            let record = &outgoing.record;
            let size = record.encoded_len()
                + RECORD_OVERHEAD_BYTES
                + HEADER_OVERHEAD_BYTES * record.headers.len();
            if bytes + size > allowed.min(BATCH_BYTES_TARGET) && !batch.is_empty() {
                self.write_batch(std::mem::take(&mut batch)).await;
                bytes = 0;
            }
            bytes += size;
            batch.push(outgoing);
        }
        if !batch.is_empty() {
            self.write_batch(batch).await;
        }
    }

    /// Refuses the records that would make the queue too long, or delay too many records. Several
    /// brokers can pass the check at once, so the limits are approximate.
    async fn within_limits(&mut self, waiting: Vec<Outgoing>) -> Vec<Outgoing> {
        let Queue { name, settings, .. } = &*self.target.queue;
        let [length_max, bytes_max] = [settings.length_max, settings.length_bytes_max]
            .map(|max| max.filter(|_| settings.overflow == Overflow::Reject));
        let is_delayed = |outgoing: &Outgoing| {
            [queue::DELAY, queue::DELIVER_AT]
                .iter()
                .any(|name| header(&outgoing.record, name).is_some())
        };
        if self.is_started && length_max.or(bytes_max).is_none() && !waiting.iter().any(is_delayed)
        {
            return waiting;
        }
        let mut progress = match self.target.inspect(InspectOperation::default()).await {
            Ok(progress) => progress,
            Err(error) => {
                fail(waiting, &error.with_maybe_written(false));
                return Vec::new();
            }
        };
        self.is_started = true;
        // `ready` is an estimate that can be too high. Refuse records only by the certain count.
        progress.ready = progress.ready_min.unwrap_or(progress.ready);
        let mut ready_bytes = progress.ready_bytes_min.unwrap_or_default();
        let (mut accepted, mut refused) = (Vec::new(), 0);
        for outgoing in waiting {
            let bytes = outgoing.record.value.as_ref().map_or(0, Bytes::len) as u64;
            let needs: &mut [_] = match is_delayed(&outgoing) {
                true => &mut [(
                    &mut progress.delayed,
                    1,
                    Some(limits::DELAYED_RECORDS_MAX),
                    "delayed records",
                )],
                false => &mut [
                    (&mut progress.ready, 1, length_max, "ready records"),
                    (&mut ready_bytes, bytes, bytes_max, "bytes of ready records"),
                ],
            };
            let exceeded = needs.iter().find_map(|(used, added, max, what)| {
                max.filter(|max| **used + added > *max).map(|max| (max, *what))
            });
            if let Some((max, what)) = exceeded {
                let message = format!("queue {name} is at its limit of {max} {what}");
                // The other limits are the queue's own settings.
                if is_delayed(&outgoing) {
                    self.target.core.limits().report(Limit::QueueRecords, Some(&message));
                }
                fail([outgoing], &Error::new(ErrorCode::QueueFull, message));
                refused += 1;
            } else {
                needs.iter_mut().for_each(|(used, added, ..)| **used += *added);
                accepted.push(outgoing);
            }
        }
        if refused > 0 {
            // Ignore a failure: this call only updates the drop counter.
            drop(self.target.inspect(InspectOperation { refused, ..Default::default() }).await);
        }
        accepted
    }

    async fn write_batch(&mut self, batch: Vec<Outgoing>) {
        match self.write(&batch).await {
            Ok(offsets) => {
                batch
                    .into_iter()
                    .zip(offsets)
                    .for_each(|(it, offset)| drop(it.reply.send(Ok(offset))));
            }
            // The records belong to several clients, so an invalid one must fail alone.
            Err(error) if batch.len() > 1 && !error.maybe_written && !error.retriable => {
                for outgoing in batch {
                    let written = self.write(std::slice::from_ref(&outgoing)).await;
                    drop(outgoing.reply.send(written.map(|offsets| offsets[0])));
                }
            }
            Err(error) => fail(batch, &error),
        }
    }

    /// Returns one offset per record.
    async fn write(&mut self, batch: &[Outgoing]) -> Result<Vec<i64>, Error> {
        let deadline = batch.last().expect("a batch has records").deadline;
        let records = Vec::from_iter(batch.iter().map(|outgoing| &outgoing.record));
        if self.target.queue.settings.dedup_window_ms.is_some() {
            let records = records.iter().map(|record| record.encode_to_vec().into()).collect();
            let operation = Operation::AppendUnique(AppendUniqueOperation { records });
            let offsets = self.target.call_until(operation, deadline).await?.results;
            let offsets: Vec<_> = offsets.into_iter().map(u64::cast_signed).collect();
            return if offsets.len() == batch.len() {
                Ok(offsets)
            } else {
                Err(malformed("wrong count"))
            };
        }
        loop {
            // Any failure leaves `next` empty, because the partition may or may not expect it.
            let known = self.next.take();
            let sequence @ (id, epoch, base) = match known {
                Some(sequence) => sequence,
                None => self.new_producer().await?,
            };
            let Target { core, cluster, queue, .. } = &self.target;
            let encoded =
                partition::encode_for_queue(core, cluster, queue.topic, &records, Some(sequence));
            let encoded = encoded.await?;
            match self.target.write(&encoded, deadline).await {
                Ok(first) => {
                    self.next = base.checked_add(batch.len() as i32).map(|next| (id, epoch, next));
                    return Ok((first..).take(batch.len()).collect());
                }
                Err(error) if known.is_some() && is_forgotten(&error) => {}
                Err(error) => return Err(error),
            }
        }
    }

    async fn new_producer(&self) -> Result<Sequence, Error> {
        let Target { core, cluster, .. } = &self.target;
        let id = cluster.producer_ids.take(cluster, &*core.env.node.entropy).await;
        Ok((id.map_err(|error| error.with_maybe_written(false))?, ProducerEpoch(0), 0))
    }
}

/// Whether the partition no longer knows the producer, which can then start again.
fn is_forgotten(error: &Error) -> bool {
    matches!(error.error_code(), Ok(ErrorCode::UnknownProducerId | ErrorCode::OutOfOrderSequence))
}

fn fail(records: impl IntoIterator<Item = Outgoing>, error: &Error) {
    records.into_iter().for_each(|outgoing| drop(outgoing.reply.send(Err(error.clone()))));
}
