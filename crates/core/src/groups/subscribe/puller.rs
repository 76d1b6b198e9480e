//! Reads one partition for a subscription, one chunk at a time. The next chunk is read only when
//! the subscriber requests it, so a slow client delays only its own partitions.

use super::demand::ChunkRecords;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prost::Message;
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{self, Error, FetchRecordsRequest, FetchRecordsResponse, OffsetSpec};
use tidelog_types::ErrorCode;
use tidelog_types::user::QuotaKey;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::membership::PartitionKey;
use crate::fetch::offsets::find_offset;
use crate::fetch::records;
use crate::limits::budget::Reservation;
use crate::{Session, limits};

/// How long a read waits for the next record.
const WAIT_MS: u32 = 2_000;

/// The delay before retrying a failed read.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The retry delay if the topic was deleted. The coordinator will soon revoke the partition.
const DELETED_TOPIC_RETRY_DELAY: Duration = Duration::from_secs(2);

/// The result of one read, which a partition's reading task (`Puller`) sends to the subscription's
/// main task.
#[derive(Debug)]
pub(super) struct Chunk {
    /// The topic and partition.
    pub(super) partition: PartitionKey,
    /// The id of the reading task (`Puller`) that produced the chunk.
    pub(super) by: u64,
    /// The data, or the error that stopped the reading task.
    pub(super) read: Result<Read, Error>,
}

/// What a partition's reading task delivers: the offset to start at, or records.
#[derive(Debug)]
pub(super) enum Read {
    /// The start offset of a partition that has no committed offset.
    Begins(i64),
    /// Records, and their memory reservation until they are sent.
    Records(FetchRecordsResponse, ChunkMemory),
}

/// The resources that a buffered chunk of records holds: its memory, and one of the permits that
/// limit how many chunks a subscription buffers.
#[derive(Debug)]
pub(super) struct ChunkMemory {
    memory: Reservation,
    _permit: OwnedSemaphorePermit,
}

/// The partition that a reading task (`Puller`) reads, and where it starts.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) session: Session,
    pub(super) partition: PartitionKey,
    /// The topic's id, which distinguishes a re-created topic of the same name.
    pub(super) topic_id: String,
    pub(super) start: Spec,
    pub(super) isolation: v1::Isolation,
    pub(super) rack: String,
    /// Limits how many chunks the subscription buffers.
    pub(super) chunk_permits: Arc<Semaphore>,
    pub(super) chunk_records: ChunkRecords,
}

/// A handle to the task that reads a partition. Dropping it aborts the task.
#[derive(Debug)]
pub(super) struct Puller {
    /// The unique id of this reading task. The subscription uses it to discard chunks from an
    /// earlier task for the same partition. The group epoch cannot serve as the id, because a
    /// partition can be revoked and assigned again within one epoch, and then restart at another
    /// offset.
    pub(super) number: u64,
    /// The subscription adds one permit to this semaphore for each chunk of records that it wants
    /// the task to read.
    wanted: Arc<Semaphore>,
    task: JoinHandle<()>,
}

impl Puller {
    /// Spawns a task that looks up the start offset if needed, and then reads chunks on request.
    pub(super) fn start(source: Source, chunks: mpsc::Sender<Chunk>) -> Self {
        static STARTED: AtomicU64 = AtomicU64::new(0);
        let number = STARTED.fetch_add(1, Ordering::Relaxed);
        let wanted = Arc::new(Semaphore::new(0));
        let task = tokio::spawn(source.pull(number, chunks, Arc::clone(&wanted)));
        Self { number, wanted, task }
    }

    /// Requests one more chunk.
    pub(super) fn next(&self) {
        self.wanted.add_permits(1);
    }

    /// A handle whose task never reads any records, for tests.
    #[cfg(test)]
    pub(super) fn idle() -> Self {
        let wanted = Arc::new(Semaphore::new(0));
        Self { number: 0, wanted, task: tokio::spawn(std::future::pending()) }
    }

    /// How many chunks were requested.
    #[cfg(test)]
    pub(super) fn wanted(&self) -> usize {
        self.wanted.available_permits()
    }
}

impl Drop for Puller {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Source {
    async fn pull(self, by: u64, chunks: mpsc::Sender<Chunk>, wanted: Arc<Semaphore>) {
        let chunk = |read| Chunk { partition: self.partition.clone(), by, read };
        let mut next = match self.start {
            Spec::Offset(offset) => offset,
            _ => {
                let first = self.start_offset().await;
                let offset = first.as_ref().ok().copied();
                let is_sent = chunks.send(chunk(first.map(Read::Begins))).await.is_ok();
                // Stop if looking up the start offset failed, or if the subscription has ended.
                let Some(offset) = offset.filter(|_| is_sent) else { return };
                offset
            }
        };
        loop {
            // The semaphore is never closed.
            let Ok(permit) = wanted.acquire().await else { return };
            permit.forget();
            let read = self.records_from(next).await;
            let ended = read.is_err();
            if let Ok((records, _)) = &read {
                next = records.next_offset;
            }
            let read = read.map(|(records, reservation)| Read::Records(records, reservation));
            if chunks.send(chunk(read)).await.is_err() || ended {
                return;
            }
        }
    }

    /// Looks up where to start in a partition that has no committed offset: at the earliest offset,
    /// at the latest, or at a time, as the client requested.
    async fn start_offset(&self) -> Result<i64, Error> {
        let (topic, partition) = &self.partition;
        loop {
            let find = async {
                let cluster = self.session.core.cluster()?;
                let group = cluster.find_fresh(topic, *partition, &self.topic_id).await?;
                find_offset(
                    &self.session,
                    &cluster,
                    topic,
                    group,
                    self.start,
                    self.isolation.into(),
                )
                .await
            };
            match find.await {
                Ok(found) => return Ok(found.to_wire()),
                Err(error) => sleep(retry_delay(&error).ok_or(error)?).await,
            }
        }
    }

    /// Waits, without a timeout, for records at or after `next`.
    async fn records_from(&self, next: i64) -> Result<(FetchRecordsResponse, ChunkMemory), Error> {
        loop {
            let read = self.read(next, limits::SUBSCRIBE_CHUNK_BYTES_MAX, WAIT_MS).await?;
            if read.next_offset == next {
                continue;
            }
            if let Some(reservation) = self.try_reserve(read.encoded_len()) {
                return Ok((read, reservation));
            }
            // The subscription has no room to buffer these records. Drop them, so that this task
            // holds no memory while it waits for room, and read them again afterwards.
            let bytes = read.records.iter().map(Message::encoded_len).sum();
            self.session.refund(QuotaKey::FetchRate, bytes);
            drop(read);
            let mut reservation = self.reserve().await?;
            let read = self.read(next, reservation.memory.bytes(), 0).await?;
            if read.next_offset > next {
                reservation.memory.resize(read.encoded_len());
                return Ok((read, reservation));
            }
        }
    }

    /// Reserves a chunk permit and `bytes` of memory, if both are available now.
    fn try_reserve(&self, bytes: usize) -> Option<ChunkMemory> {
        let permit = Arc::clone(&self.chunk_permits).try_acquire_owned().ok()?;
        let memory = self.memory(bytes);
        (memory.bytes() >= bytes).then_some(ChunkMemory { memory, _permit: permit })
    }

    /// Waits until the subscription may buffer another chunk. Then reserves memory for a full
    /// chunk, or less if the memory budget is low.
    async fn reserve(&self) -> Result<ChunkMemory, Error> {
        let permit = Arc::clone(&self.chunk_permits).acquire_owned().await;
        let permit = permit
            .map_err(|_| Error::new(ErrorCode::BrokerNotAvailable, "the subscription has ended"))?;
        Ok(ChunkMemory { memory: self.memory(limits::SUBSCRIBE_CHUNK_BYTES_MAX), _permit: permit })
    }

    fn memory(&self, bytes: usize) -> Reservation {
        let (core, least) = (&self.session.core, limits::SUBSCRIBE_CHUNK_BYTES_MIN);
        let memory = core.subscribed.reserve_up_to(self.session.account(), bytes, least);
        if memory.bytes() < bytes.min(limits::SUBSCRIBE_CHUNK_BYTES_MAX) {
            core.limits.report(crate::Limit::SubscribeBytes, None);
        }
        memory
    }

    /// Reads one chunk, retrying after retriable errors.
    async fn read(
        &self,
        next: i64,
        bytes_max: usize,
        wait_ms: u32,
    ) -> Result<FetchRecordsResponse, Error> {
        let (topic, partition) = &self.partition;
        let request = FetchRecordsRequest {
            topic: topic.clone(),
            partition: *partition,
            start: Some(OffsetSpec { spec: Some(Spec::Offset(next)) }),
            max_records: self.chunk_records.get(),
            max_bytes: bytes_max as u32,
            max_wait_ms: wait_ms,
            isolation: self.isolation.into(),
            rack: self.rack.clone(),
        };
        loop {
            match records::fetch(&self.session, &request, &self.topic_id).await.map(|it| it.0) {
                Ok(read) if read.next_offset >= next => return Ok(read),
                Ok(read) => {
                    let returned = read.next_offset;
                    let message = format!(
                        "a fetch of {topic}/{partition} at offset {next} returned the lower \
                     next offset {returned}"
                    );
                    return Err(Error::new(ErrorCode::UnknownServerError, message));
                }
                Err(error) => match retry_delay(&error) {
                    Some(pause) => sleep(pause).await,
                    None => return Err(with_position(error, &self.partition, next)),
                },
            }
        }
    }
}

/// The delay before a retry, or `None` if the error is permanent.
fn retry_delay(error: &Error) -> Option<Duration> {
    match error.error_code() {
        // Retry if the topic was deleted, instead of ending the stream: the client may subscribe to
        // other topics too.
        Ok(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId) => {
            Some(DELETED_TOPIC_RETRY_DELAY)
        }
        // Only a new call can authenticate again.
        Ok(ErrorCode::ReauthenticationRequired) => None,
        _ => error.retriable.then(|| error.retry_after().unwrap_or_default().max(RETRY_DELAY)),
    }
}

/// Adds the partition and offset to the error's message.
fn with_position(mut error: Error, (topic, partition): &PartitionKey, next: i64) -> Error {
    error.message = format!("read {topic}/{partition} at offset {next}: {}", error.message);
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_permanent_errors_end_a_subscription() {
        let pause = |code| retry_delay(&Error::new(code, "x"));
        assert_eq!(pause(ErrorCode::UnknownTopicOrPartition), Some(DELETED_TOPIC_RETRY_DELAY));
        assert_eq!(pause(ErrorCode::UnknownTopicId), Some(DELETED_TOPIC_RETRY_DELAY));
        assert_eq!(pause(ErrorCode::NotLeader), Some(RETRY_DELAY));
        assert_eq!(pause(ErrorCode::OffsetOutOfRange), None);
        assert_eq!(pause(ErrorCode::CorruptMessage), None);
    }

    #[test]
    fn an_error_names_its_partition_and_offset() {
        let error = Error::new(ErrorCode::OffsetOutOfRange, "it begins at 9");
        let error = with_position(error, &("orders".to_owned(), 3), 7);
        assert_eq!(error.message, "read orders/3 at offset 7: it begins at 9");
        assert_eq!(error.error_code(), Ok(ErrorCode::OffsetOutOfRange));
    }
}
