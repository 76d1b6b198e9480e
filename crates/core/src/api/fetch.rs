//! The read path. Every consumer reads through a [`Reader`], so all protocols share the same memory
//! budget, throttling and metrics.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_raft::{Leadership, Partition, Progress, Read, ReadError, ReadPause, Role, Watermarks};
use tidelog_types::batch::Info;
use tidelog_types::{ErrorCode, Offset, RaftGroupId, Term};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::position::{fresh_view, read_error, resolve, serving};
use super::{Class, PartitionRef, Session, invalid};
use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::replicas::hosted::Replica;
use crate::{Error, GaugeGuard, Reservation};

/// The size that a read may reach even if the fetch memory budget is exhausted.
pub const READ_BYTES_MIN: usize = 64 << 10;

/// Where a [`Reader`] starts.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Start {
    /// An offset, a time, or one end of the log. It is required.
    pub position: Option<Spec>,
    /// The leader epoch of the record before the start offset, to detect log truncation (KIP-320).
    pub previous_epoch: Option<i32>,
    /// The newest leader epoch that the consumer knows. A leader in an older one rejects the read.
    pub leader_epoch: Option<i32>,
}

/// Reads the committed batches of one partition from its leader, in order.
///
/// Opening a reader confirms the leadership with a quorum. Reads after that are local.
#[derive(Debug)]
pub struct Reader {
    session: Session,
    cluster: Arc<Cluster>,
    pub(super) replica: Arc<Replica>,
    partition: Partition,
    leadership: watch::Receiver<Leadership>,
    changes: watch::Receiver<Watermarks>,
    /// The watermarks as of the last read.
    view: Watermarks,
    next: Offset,
    until: Option<Offset>,
    /// Delays reads from disk, so that they yield to foreground writes.
    pub(super) pause: ReadPause,
    /// When the throttle that held back the last read ends.
    held_until: Option<Instant>,
    _permit: Option<GaugeGuard>,
}

/// The batches of one read.
#[derive(Debug)]
#[non_exhaustive]
pub struct Fetched {
    /// Whole batches. The first may start before the offset that was asked for.
    pub batches: Vec<Bytes>,
    /// Their share of the fetch memory budget. Drop it once they are sent.
    pub memory: Reservation,
}

impl Session {
    /// Opens a reader on a partition that this broker leads.
    ///
    /// # Errors
    /// If the caller is not authorized, this broker is not the leader, or `start` is out of range.
    #[inline(never)]
    pub fn reader<'a>(
        &'a self,
        at: PartitionRef<'a>,
        start: Start,
    ) -> BoxFuture<'a, Result<Reader, Error>> {
        async move {
            self.authorize(Operation::Read, Resource::Topic(at.topic))?;
            let cluster = self.core.cluster()?;
            let _permit = Some(self.admit(Class::Reader)?);
            let group = cluster.find_fresh(at.topic, at.partition, at.topic_id).await?;
            Ok(Reader { _permit, ..Reader::open(self, cluster, group, start).await? })
        }
        .boxed()
    }

    /// Counts a fetch that failed, and returns its error for the caller.
    #[must_use]
    pub fn fetch_failed(&self, error: Error) -> Error {
        self.core.counters.fetch_errors.count(error.code);
        self.locate(error)
    }
}

impl Reader {
    pub(super) async fn open(
        session: &Session,
        cluster: Arc<Cluster>,
        group: RaftGroupId,
        start: Start,
    ) -> Result<Self, Error> {
        let (replica, partition) = serving(&cluster, group, start.leader_epoch)?;
        let view = fresh_view(session, &cluster, &partition).await?;
        let position = start.position.ok_or_else(|| {
            invalid("start is missing: set an offset, a time, or a bound (earliest or latest)")
        })?;
        let next = resolve(&partition, view, &position).await?;
        if let (Spec::Offset(_), Some(epoch @ 0..)) = (position, start.previous_epoch) {
            check_history(&partition, next, epoch).await?;
        }
        Ok(Self {
            session: session.clone(),
            cluster,
            replica,
            leadership: partition.leadership(),
            changes: partition.watch_watermarks(),
            partition,
            view,
            next,
            until: None,
            pause: ReadPause::default(),
            held_until: None,
            _permit: None,
        })
    }

    /// Makes the reader stop at `end`, exclusive.
    pub fn stop_at(&mut self, end: Offset) {
        self.until = Some(end);
    }

    /// Whether the reader has reached the offset given to [`Reader::stop_at`].
    #[must_use]
    pub fn is_at_end(&self) -> bool {
        self.until.is_some_and(|until| self.next >= until)
    }

    /// The offset of the next read.
    #[must_use]
    pub const fn next_offset(&self) -> Offset {
        self.next
    }

    /// The range from the log start offset to the high watermark, as of the last read.
    #[must_use]
    pub fn retained(&self) -> std::ops::Range<Offset> {
        // The high watermark may have advanced during the read.
        self.view.progress.log_start..self.view.progress.high_watermark.max(self.next)
    }

    /// The partition's leader epoch.
    #[must_use]
    pub fn leader_epoch(&self) -> i32 {
        self.leadership.borrow().term.to_leader_epoch()
    }

    /// Reads about `bytes_max` bytes at most, and advances. Returns `None` if fewer than
    /// `bytes_min` bytes are available, the reader is throttled, or `bytes_max` is 0.
    ///
    /// # Errors
    /// If the caller lost its authorization, leadership moved, or the records were deleted.
    pub async fn read(
        &mut self,
        bytes_min: usize,
        bytes_max: usize,
    ) -> Result<Option<Fetched>, Error> {
        self.session.authorize(Operation::Read, Resource::Topic(self.replica.topic.as_str()))?;
        let leadership = *self.leadership.borrow_and_update();
        if leadership.role != Role::Leader || !leadership.ready || self.session.core.is_stopping() {
            return Err(self.cluster.not_leader(self.replica.group));
        }
        self.view = *self.changes.borrow_and_update();
        let (offset, Progress { log_start, high_watermark, .. }) = (self.next, self.view.progress);
        if offset < log_start {
            return Err(read_error(&ReadError::OutOfRange { offset, log_start, high_watermark }));
        }
        self.held_until = self.throttled_until();
        if bytes_max == 0 || self.next >= self.view.readable || self.held_until.is_some() {
            return Ok(None);
        }
        let (read, mut memory) = self.read_batches(bytes_max).await?;
        memory.resize(read.bytes());
        // Waiting cannot enlarge a read that stopped at its size limit or at the end of its range.
        let is_full =
            read.next < self.view.readable || self.until.is_some_and(|end| read.next >= end);
        if read.bytes() < bytes_min && !is_full {
            return Ok(None);
        }
        let records = read.next.0.saturating_sub(offset.0);
        self.advance(read.next, read.batches.len(), records, read.bytes());
        Ok(Some(Fetched { batches: read.batches, memory }))
    }

    /// Waits until another [`Reader::read`] may have a different result, at most until `deadline`.
    /// Cancel safe, so a front end can wait on many readers.
    ///
    /// # Errors
    /// If the replica was removed from this broker.
    pub async fn changed(&mut self, deadline: Instant) -> Result<(), Error> {
        let deadline = self.held_until.map_or(deadline, |until| until.min(deadline));
        let changed = tokio::select! {
        biased;
        changed = self.leadership.changed() => changed,
        () = self.session.core.stopped() => Ok(()),
        changed = self.changes.changed() => changed,
        () = sleep_until(deadline) => Ok(()),
        };
        changed.map_err(|_| self.cluster.not_leader(self.replica.group))
    }

    /// Waits until there are records or `deadline` passes, and then for the throttle.
    pub(super) async fn wait_for_records(&mut self, deadline: Instant) {
        let next = self.next;
        // A timeout is not an error: the read is just empty.
        let _ = timeout_at(deadline, self.changes.wait_for(|view| view.readable > next)).await;
        if let Some(until) = self.throttled_until() {
            sleep_until(until).await;
        }
        self.view = *self.changes.borrow();
    }

    fn throttled_until(&self) -> Option<Instant> {
        self.partition.read_due(self.pause, self.next)
    }

    /// Reads from the log within the fetch memory budget, without advancing.
    pub(super) async fn read_batches(
        &mut self,
        bytes_max: usize,
    ) -> Result<(Read, Reservation), Error> {
        let core = &self.session.core;
        let memory = core.fetched.reserve_up_to(bytes_max, READ_BYTES_MIN);
        let began = Instant::now();
        let read = self.partition.read_throttled(&mut self.pause, self.next, memory.bytes()).await;
        core.counters.fetch_read_times.record(began.elapsed());
        let mut read = read.map_err(|err| read_error(&err))?;
        if let Some(until) = self.until {
            truncate_read(&mut read, until);
        }
        Ok((read, memory))
    }

    /// Moves to `next`, and counts what was delivered in the metrics.
    pub(super) fn advance(&mut self, next: Offset, batches: usize, records: u64, bytes: usize) {
        let counters = &self.session.core.counters;
        counters.fetch_batches.add(batches as u64);
        counters.fetch_records.add(records);
        counters.fetch_bytes.add(bytes as u64);
        self.replica.traffic.fetched_bytes.add(bytes as u64);
        self.next = next;
    }
}

/// Detects log truncation (as in KIP-320). The client read the record before `next` in leader epoch
/// `epoch`. Fails if that epoch now ends earlier, because other records have replaced the ones that
/// the client read.
async fn check_history(partition: &Partition, next: Offset, epoch: i32) -> Result<(), Error> {
    let end = partition.term_end(Term(epoch as u64)).await.map_err(|err| read_error(&err))?;
    match end {
        Some(end) if end < next => {
            let message = format!(
                "log truncation detected: the record before offset {next} was read in \
                 leader epoch {epoch}, which now ends at {end}; the log has lost records \
                 and reused their offsets"
            );
            Err(Error::new(ErrorCode::OffsetOutOfRange, message))
        }
        _ => Ok(()),
    }
}

/// Drops the batches that begin at `until` or later.
fn truncate_read(read: &mut Read, until: Offset) {
    let below = |batch: &Bytes| Info::read(batch).is_ok_and(|info| info.base_offset < until);
    let keep = read.batches.iter().take_while(|batch| below(batch)).count();
    if keep < read.batches.len() {
        read.batches.truncate(keep);
        let last = read.batches.last().and_then(|batch| Info::read(batch).ok());
        read.next = last.map_or(until, |info| info.next_offset());
    }
}
