//! Reads a queue's records from the log, and keeps the last few chunks of them decoded.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use tidelog_core::partition::{self, Batches, LogReader, is_visible, key_placement};
use tidelog_core::{Error, Reservation};
use tidelog_state::queue::Backlog;
use tidelog_types::batch::SharedBatch;
use tidelog_types::transaction::Isolation;
use tidelog_types::{ErrorCode, Offset};
use tokio::time::Instant;

use super::Context;
use super::stored::{Decoder, Stored};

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
    is_ordered: bool,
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
    /// The offsets of markers and aborted records.
    blanks: Vec<Range<Offset>>,
    memory: Reservation,
}

/// What a read does about records that are only in the object store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfRemote {
    /// Starts the download and fails, so that the dispatcher keeps settling leases.
    Fail,
    /// Waits, for an operation that cannot resume halfway.
    Wait,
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
    pub(super) fn new(backlog: &Backlog) -> Self {
        let settings = &backlog.queue().settings;
        Self {
            read_committed: settings.read_committed,
            is_ordered: settings.ordered,
            chunks: VecDeque::new(),
            used_at: Instant::now(),
            exhausted_at: None,
        }
    }

    /// Finds the first record at or after `offset`.
    pub(super) async fn next(&mut self, cx: &Context, offset: Offset) -> Result<Next, Error> {
        self.next_or(cx, offset, IfRemote::Fail).await
    }

    /// Like [`Records::next`], with a choice for evicted records.
    pub(super) async fn next_or(
        &mut self,
        cx: &Context,
        offset: Offset,
        if_remote: IfRemote,
    ) -> Result<Next, Error> {
        let cached =
            self.chunks.iter().position(|chunk| (chunk.start..chunk.end).contains(&offset));
        let chunk = match cached.and_then(|index| self.chunks.remove(index)) {
            Some(chunk) => chunk,
            None => match self.read(cx, offset, if_remote).await? {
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
        self.get_or(cx, offset, IfRemote::Fail).await
    }

    /// Like [`Records::get`], with a choice for evicted records.
    pub(super) async fn get_or(
        &mut self,
        cx: &Context,
        offset: Offset,
        if_remote: IfRemote,
    ) -> Result<Option<Stored>, Error> {
        match self.next_or(cx, offset, if_remote).await? {
            Next::Record(record) => Ok(Some(record).filter(|record| record.info.offset == offset)),
            Next::GapUntil(_) => Ok(None),
            Next::End => Err(not_on_disk(offset)),
        }
    }

    /// How many records compaction has removed from a gap that [`Records::next`] has just found.
    pub(super) fn compacted_in(&self, gap: Range<Offset>) -> u64 {
        let overlap = |blank: &Range<Offset>| {
            blank.end.min(gap.end).0.saturating_sub(blank.start.max(gap.start).0)
        };
        let blanks = self.chunks.front().into_iter().flat_map(|chunk| &chunk.blanks);
        gap.end.0.saturating_sub(gap.start.0) - blanks.map(overlap).sum::<u64>()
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
        let room = if cx.core.fetched.is_exhausted_for(cx.core.client_memory().account()) {
            0
        } else {
            CACHE_BYTES_MAX
        };
        let sizes = self.chunks.iter().skip(1).take(CHUNKS_MAX).scan(0, |sum, chunk| {
            *sum += chunk.memory.bytes();
            Some(*sum)
        });
        self.chunks.truncate(1 + sizes.take_while(|sum| *sum <= room).count());
    }

    async fn read(
        &mut self,
        cx: &Context,
        start: Offset,
        if_remote: IfRemote,
    ) -> Result<Option<Chunk>, Error> {
        let isolation =
            if self.read_committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted };
        let mut reader = LogReader::new(cx.partition.clone(), isolation);
        let view = cx.partition.watermarks();
        reader.refresh(&view);
        self.exhausted_at = Some(view.readable);
        if start >= reader.end(&view) {
            return Ok(None);
        }
        if if_remote == IfRemote::Fail && cx.partition.download(start).is_some() {
            let message = format!("offset {start} is being downloaded from the object store");
            return Err(Error::new(ErrorCode::OffsetNotAvailable, message));
        }
        let Batches { mut batches, aborted } = reader.read(&cx.core, start, CHUNK_BYTES).await?;
        let Some(end) = batches.last().map(SharedBatch::next_offset) else { return Ok(None) };
        self.exhausted_at = None;
        let hidden = batches.extract_if(.., |batch| !is_visible(batch, &aborted));
        let blanks = hidden.map(|batch| batch.base_offset()..batch.next_offset()).collect();
        let (records, end) = self.decode(cx, batches, start..end).await?;
        let mut memory = cx.core.fetched.empty(cx.core.client_memory().account());
        memory.resize(records.iter().map(Stored::memory_bytes).sum());
        Ok(Some(Chunk { start, end, records, blanks, memory }))
    }

    /// Decodes the records in `range`, and returns them with the offset up to which they are
    /// complete.
    async fn decode(
        &self,
        cx: &Context,
        batches: Vec<SharedBatch>,
        range: Range<Offset>,
    ) -> Result<(Vec<Stored>, Offset), Error> {
        let group = cx.partition.group();
        let machine = cx.cluster.machine();
        let topic = machine.topic(group.topic).filter(|_| self.is_ordered);
        let decoder = Decoder {
            now: cx.core.now(),
            placement: topic.and_then(|topic| key_placement(topic, group.partition)),
            bytes_max: CACHE_BYTES_MAX,
        };
        let work = move |batches, bytes_max| decoder.decode(batches, bytes_max, range.clone());
        let decoded = partition::decode_in_parallel(&cx.core, batches, work).await?;
        decoded.map_err(partition::invalid_batch)
    }
}

/// The error for a record below the cursor that a new leader cannot read yet.
pub(super) fn not_on_disk(offset: Offset) -> Error {
    let message = format!("offset {offset} is not on the leader's disk yet");
    Error::new(ErrorCode::OffsetNotAvailable, message)
}

impl Chunk {
    fn first_from(&self, offset: Offset) -> Option<&Stored> {
        self.records.get(self.records.partition_point(|record| record.info.offset < offset))
    }
}
