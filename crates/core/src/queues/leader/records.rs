//! Reads a queue's records from the log, and keeps the last few chunks of them decoded.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tidelog_proto::v1::{Record, RecordHeader};
use tidelog_raft::ReadPause;
use tidelog_state::queue::RecordInfo;
use tidelog_types::batch::{self, BatchError, BatchKind, SharedBatch};
use tidelog_types::partitioner::murmur2;
use tidelog_types::{ErrorCode, Offset, Timestamp, queue};
use tokio::time::Instant;

use super::Context;
use crate::api::position::read_error;
use crate::queues::number_header;
use crate::{Error, Reservation, limits};

/// How many bytes are read from the log at a time.
const CHUNK_BYTES: usize = 256 << 10;

/// The most chunks and bytes that a queue keeps, apart from the newest chunk.
const CHUNKS_MAX: usize = 64;
const CACHE_BYTES_MAX: usize = 4 << 20;

/// How long unused chunks are kept.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// A queue's view of the log.
#[derive(Debug)]
pub(super) struct Records {
    read_committed: bool,
    /// The most recently used chunk is first.
    chunks: VecDeque<Chunk>,
    used_at: Instant,
    /// The end of the readable log when a read last found nothing.
    exhausted_at: Option<Offset>,
}

/// The records of consecutive batches.
#[derive(Debug)]
struct Chunk {
    start: Offset,
    end: Offset,
    records: Vec<Stored>,
    memory: Reservation,
}

/// A record of the log.
#[derive(Clone, Debug)]
pub(super) struct Stored {
    pub(super) info: RecordInfo,
    /// An encoded [`Record`]. It is a copy, so it does not keep its whole batch in memory.
    pub(super) encoded: Bytes,
}

/// What follows an offset.
pub(super) enum Next {
    Record(Stored),
    /// There is no record before this offset.
    GapUntil(Offset),
    /// Nothing more can be read yet.
    End,
}

impl Records {
    pub(super) fn new(read_committed: bool) -> Self {
        Self {
            read_committed,
            chunks: VecDeque::new(),
            used_at: Instant::now(),
            exhausted_at: None,
        }
    }

    /// Finds the first record at or after `offset`.
    pub(super) async fn next(&mut self, cx: &Context, offset: Offset) -> Result<Next, Error> {
        let cached =
            self.chunks.iter().position(|chunk| (chunk.start..chunk.end).contains(&offset));
        let chunk = match cached.and_then(|index| self.chunks.remove(index)) {
            Some(chunk) => chunk,
            None => match self.read(cx, offset).await? {
                Some(chunk) => chunk,
                None => return Ok(Next::End),
            },
        };
        let next =
            chunk.first_from(offset).cloned().map_or(Next::GapUntil(chunk.end), Next::Record);
        self.chunks.push_front(chunk);
        self.used_at = Instant::now();
        if cached.is_none() {
            self.evict(cx);
        }
        Ok(next)
    }

    /// Returns the record at `offset`, or `None` if compaction has removed it.
    pub(super) async fn get(
        &mut self,
        cx: &Context,
        offset: Offset,
    ) -> Result<Option<Stored>, Error> {
        match self.next(cx, offset).await? {
            Next::Record(record) => Ok(Some(record).filter(|record| record.info.offset == offset)),
            Next::GapUntil(_) => Ok(None),
            Next::End => {
                let message = format!("offset {offset} is not on the leader's disk yet");
                Err(Error::new(ErrorCode::OffsetNotAvailable, message))
            }
        }
    }

    /// The size of the record at `offset`, if it was just read.
    pub(super) fn cached_bytes(&self, offset: Offset) -> usize {
        let record = self.chunks.front().and_then(|chunk| chunk.first_from(offset));
        record.map_or(0, |record| record.encoded.len())
    }

    /// The offset up to which the queue knows what it could deliver.
    pub(super) fn seen_end(&self, cx: &Context) -> Offset {
        self.exhausted_at.unwrap_or_else(|| cx.partition.watermarks().readable)
    }

    /// When [`Records::release_if_idle`] should be called.
    pub(super) fn idle_at(&self) -> Option<Instant> {
        (!self.chunks.is_empty()).then_some(self.used_at + IDLE_TIMEOUT)
    }

    pub(super) fn release_if_idle(&mut self) {
        if self.idle_at().is_some_and(|time| time <= Instant::now()) {
            self.chunks.clear();
        }
    }

    fn evict(&mut self, cx: &Context) {
        let room = if cx.core.fetched.is_exhausted() { 0 } else { CACHE_BYTES_MAX };
        let sizes = self.chunks.iter().skip(1).take(CHUNKS_MAX).scan(0, |sum, chunk| {
            *sum += chunk.memory.bytes();
            Some(*sum)
        });
        self.chunks.truncate(1 + sizes.take_while(|sum| *sum <= room).count());
    }

    async fn read(&mut self, cx: &Context, start: Offset) -> Result<Option<Chunk>, Error> {
        let (partition, view) = (&cx.partition, cx.partition.watermarks());
        let stable =
            if self.read_committed { partition.last_stable_offset(&view) } else { view.readable };
        self.exhausted_at = Some(view.readable);
        if start >= stable.min(view.readable) {
            return Ok(None);
        }
        let read = partition.read_shared(&mut ReadPause::default(), start, CHUNK_BYTES).await;
        let mut batches = read.map_err(|err| read_error(&err))?;
        batches.retain(|batch| batch.next_offset() <= stable);
        let Some(end) = batches.last().map(SharedBatch::next_offset) else { return Ok(None) };
        self.exhausted_at = None;
        if self.read_committed {
            let aborted =
                partition.aborted_among(&batches).await.map_err(|err| read_error(&err))?;
            batches.retain(|it| {
                it.kind() == BatchKind::Plain
                    || !aborted.contains(it.producer_id(), it.base_offset())
            });
        }
        batches.retain(|batch| matches!(batch.kind(), BatchKind::Plain | BatchKind::Transactional));
        let (records, end) = decode(cx, batches, start, end).await?;
        let mut memory = cx.core.fetched.empty();
        memory.resize(records.iter().map(|it| size_of::<Stored>() + it.encoded.len()).sum());
        Ok(Some(Chunk { start, end, records, memory }))
    }
}

impl Chunk {
    fn first_from(&self, offset: Offset) -> Option<&Stored> {
        self.records.get(self.records.partition_point(|record| record.info.offset < offset))
    }
}

impl Stored {
    pub(super) fn decode(&self) -> Record {
        Record::decode(self.encoded.clone()).expect("this broker encoded the record")
    }
}

/// Decodes the records from `start` on, and returns them with the offset up to which they are
/// complete. Decompression runs on a blocking thread, so that it cannot delay heartbeats.
async fn decode(
    cx: &Context,
    batches: Vec<SharedBatch>,
    start: Offset,
    end: Offset,
) -> Result<(Vec<Stored>, Offset), Error> {
    let is_plain = !batches.iter().any(SharedBatch::is_compressed);
    let batches: Vec<_> = batches.into_iter().map(SharedBatch::into_bytes).collect();
    let decoded = if is_plain {
        decode_now(&batches, start, end)
    } else {
        let slot = Arc::clone(&cx.core.decompression_slots).acquire_owned().await;
        let decoded = cx.core.env.blocking(move || {
            let _slot = slot;
            decode_now(&batches, start, end)
        });
        decoded.await.map_err(|err| Error::new(ErrorCode::StorageError, err.to_string()))?
    };
    decoded.map_err(|err| Error::new(ErrorCode::StorageError, err.to_string()))
}

fn decode_now(
    batches: &[Bytes],
    start: Offset,
    end: Offset,
) -> Result<(Vec<Stored>, Offset), BatchError> {
    let (mut records, mut bytes) = (Vec::new(), 0);
    for batch in batches {
        for record in batch::records(batch, limits::DECOMPRESSED_BYTES_MAX)? {
            let record = record?;
            if bytes > CACHE_BYTES_MAX {
                return Ok((records, record.offset));
            }
            if record.offset >= start {
                let stored = store(record);
                bytes += size_of::<Stored>() + stored.encoded.len();
                records.push(stored);
            }
        }
    }
    Ok((records, end))
}

fn store(record: batch::Record) -> Stored {
    let header =
        |it: batch::Header| RecordHeader { name: it.name.as_str().to_owned(), value: it.value };
    let mut info = RecordInfo::default();
    (info.offset, info.timestamp) = (record.offset, record.timestamp);
    info.key = record.key.as_deref().map(murmur2);
    let headers = record.headers.into_iter().map(header).collect();
    let record =
        Record { key: record.key, value: record.value, headers, time_ms: Some(info.timestamp.0) };
    info.due = number_header(&record, queue::DELIVER_AT).map(Timestamp);
    info.ttl_ms = number_header(&record, queue::TTL);
    Stored { info, encoded: record.encode_to_vec().into() }
}
