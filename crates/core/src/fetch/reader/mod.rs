//! Every consumer reads through a [`Reader`], so all protocols share the same memory budget, quotas
//! and metrics.
//!
//! A read-committed reader stops at the last stable offset. Kafka clients get the stored batches with
//! a list of the aborted transactions, and skip those themselves. For all other clients, the reader
//! replaces aborted batches and markers with batches that have no records.

mod rack;
mod waiting;

use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt};
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_raft::{Leadership, Partition, Progress, ReadError, Watermarks};
use tidelog_types::batch::SharedBatch;
use tidelog_types::transaction::{AbortedSet, Isolation};
use tidelog_types::user::QuotaKey;
use tidelog_types::{ErrorCode, Offset, RaftGroupId, Term};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::cluster::hosted::Replica;

use crate::partition::{Batches, LogReader, Need, Serving, epoch_end, is_visible};
use crate::partition::{complete_from, fresh_view, read_error, resolve, serving};
use crate::queue_readers::note_read;
use crate::request::{PartitionRef, invalid};
use crate::security::call_limits::Class;
use crate::security::quotas::RECHECK_INTERVAL;
use crate::security::revocation::AccessWatch;
use crate::{Error, GaugeGuard, Limit, Reservation, Session, limits};

/// The number of bytes that one read may always take, even if the fetch memory budget is exhausted,
/// so that every consumer makes progress.
pub const READ_BYTES_MIN: usize = 64 << 10;

/// Where a [`Reader`] starts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Start {
    /// The position to start reading at: an offset, a time, or one end of the log. It must be set.
    pub position: Option<Spec>,
    /// The leader epoch of the record before the start offset, to detect log truncation (KIP-320).
    pub previous_epoch: Option<i32>,
    /// The newest leader epoch that the consumer knows. A leader whose own epoch is older rejects
    /// the read.
    pub leader_epoch: Option<i32>,
    /// Which records of transactions to read.
    pub isolation: Isolation,
}

/// Reads the committed batches of one partition, in order.
///
/// [`Session::reader`] confirms the leadership with a quorum. Reads after that are local.
#[derive(Debug)]
pub struct Reader {
    session: Session,
    cluster: Arc<Cluster>,
    replica: Arc<Replica>,
    log: LogReader,
    leadership: watch::Receiver<Leadership>,
    changes: watch::Receiver<Watermarks>,
    /// The partition's log start offset and high watermark, as of the last read.
    view: Watermarks,
    /// Whether the client skips markers and aborted batches itself.
    client_filters: bool,
    /// The consumer's rack, if this replica serves it as a follower.
    follower_in: Option<Arc<str>>,
    next: Offset,
    until: Option<Offset>,
    /// Whether the reader serves only one request. Such a reader saves its disk read throttle
    /// in the replica, so that the throttle also applies to the next request.
    is_short_lived: bool,
    /// If the last read was throttled, the time at which reading is allowed again.
    held_until: Option<Instant>,
    /// Whether the last read found its records still on their way from the object store.
    awaits_download: bool,
    access: AccessWatch,
    _permit: Option<GaugeGuard>,
}

/// The batches of one read.
#[derive(Debug)]
pub struct Fetched {
    /// Whole batches. The first may start before the offset that was asked for.
    pub batches: Vec<SharedBatch>,
    /// The aborted transactions in `batches`, for a read-committed [`Session::polling_reader`].
    pub aborted: AbortedSet,
    /// The memory that `batches` have reserved from the fetch budget. Drop it once they are sent.
    pub memory: Reservation,
}

impl Fetched {
    /// The size of the batches in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.batches.iter().map(SharedBatch::size).sum()
    }
}

impl Session {
    /// How much of `wanted` one fetch response should have now, so that slow consumers leave memory for
    /// the others.
    #[must_use]
    pub fn fetch_share(&self, wanted: usize) -> usize {
        self.core.fetched.share(self.account(), wanted, READ_BYTES_MIN)
    }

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

    /// Opens a reader for a single fetch request from a consumer that tracks its own offset.
    /// Normally this does not confirm the leadership with a quorum, because that would restart the
    /// Raft heartbeats of an idle partition. It does so only before it reports `offset` as out of
    /// range. The reader returns markers and aborted batches as they are stored.
    ///
    /// # Errors
    /// The same errors as [`Session::reader`]. Also fails if `leader_epoch` is set and is not the
    /// current leader epoch.
    #[inline(never)]
    pub fn polling_reader<'a>(
        &'a self,
        at: PartitionRef<'a>,
        offset: i64,
        leader_epoch: Option<i32>,
        isolation: Isolation,
    ) -> BoxFuture<'a, Result<Reader, Error>> {
        async move {
            self.authorize(Operation::Read, Resource::Topic(at.topic))?;
            let cluster = self.core.cluster()?;
            let group = cluster.find(at.topic, at.partition, at.topic_id)?;
            let serving =
                serving(&cluster, group, leader_epoch.map_or(Need::Leader, Need::LeaderIn))?;
            let partition = serving.partition();
            let negative =
                || Error::new(ErrorCode::OffsetOutOfRange, format!("offset {offset} is negative"));
            let next = Offset::from_wire(offset).ok_or_else(negative)?;
            let mut view = partition.watermarks();
            if partition.may_be_deposed() {
                view = Box::pin(fresh_view(&self.core, &cluster, partition)).await?;
            }
            if !(view.progress.log_start..=view.progress.high_watermark).contains(&next) {
                // The offset is rarely out of range. Box the futures that handle this case, because
                // they would otherwise enlarge the future of every call.
                view = Box::pin(fresh_view(&self.core, &cluster, partition)).await?;
                Box::pin(resolve(partition, view, &Spec::Offset(offset), isolation)).await?;
            }
            let reader = Reader::at(self, cluster, serving, isolation, view, next).short_lived();
            Ok(Reader { client_filters: true, ..reader })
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
        let serving =
            serving(&cluster, group, start.leader_epoch.map_or(Need::Leader, Need::LeaderSince))?;
        let partition = serving.partition();
        // A deposed leader would resolve "latest" to an old offset, so a quorum confirms this one.
        let view = fresh_view(&session.core, &cluster, partition).await?;
        let position = start.position.ok_or_else(|| {
            invalid("the start position is missing: set an offset, a time, earliest or latest")
        })?;
        let next = resolve(partition, view, &position, start.isolation).await?;
        // After an unsafe recovery, the consumer's offset may name another record than before (KIP-320).
        if let (Spec::Offset(_), Some(epoch @ 0..)) = (position, start.previous_epoch) {
            check_history(partition, next, epoch).await?;
        }
        Ok(Self::at(session, cluster, serving, start.isolation, view, next))
    }

    fn at(
        session: &Session,
        cluster: Arc<Cluster>,
        serving: Serving,
        isolation: Isolation,
        view: Watermarks,
        next: Offset,
    ) -> Self {
        note_read(session, &cluster.machine(), serving.replica.group.topic);
        let mut log = LogReader::new(serving.partition().clone(), isolation);
        log.refresh(&view);
        Self {
            session: session.clone(),
            cluster,
            replica: serving.replica,
            leadership: log.partition.leadership(),
            changes: log.partition.watch_watermarks(),
            log,
            client_filters: false,
            follower_in: None,
            view,
            next,
            until: None,
            is_short_lived: false,
            held_until: None,
            awaits_download: false,
            access: session.watch_access(),
            _permit: None,
        }
    }

    /// Marks the reader as serving only one request. Such readers share the replica's disk read
    /// throttle, so that throttling continues from one request to the next.
    pub(super) fn short_lived(mut self) -> Self {
        self.log.pause = *self.replica.read_pause.borrow();
        Self { is_short_lived: true, ..self }
    }

    /// Whether records were left unread by the last read.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.next < self.readable()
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

    /// The range from the log start offset to the end that this reader can see, as of the last read.
    #[must_use]
    pub fn retained(&self) -> std::ops::Range<Offset> {
        let end = if self.log.reads_committed() {
            self.last_stable_offset().max(self.next)
        } else {
            self.high_watermark()
        };
        self.view.progress.log_start..end
    }

    /// The partition's current [`complete_from`] offset. The view of the last read would miss a
    /// compaction that ran during that read.
    pub(super) fn complete_from(&self) -> Offset {
        complete_from(&self.log.partition.watermarks().progress)
    }

    /// The high watermark, as of the last read.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        // More records may have been committed during the last read.
        self.view.progress.high_watermark.max(self.next).max(self.last_stable_offset())
    }

    /// The last stable offset, as of the last read.
    #[must_use]
    pub const fn last_stable_offset(&self) -> Offset {
        self.log.last_stable_offset()
    }

    /// The offset up to which this reader can read now.
    fn readable(&self) -> Offset {
        self.log.end(&self.view)
    }

    fn refresh(&mut self) {
        self.view = *self.changes.borrow_and_update();
        self.log.refresh(&self.view);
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
        self.read_between(bytes_min, bytes_max, usize::MAX).await
    }

    /// Like [`Reader::read`] with no `bytes_min`, but never exceeds `bytes_max` or the fetch memory
    /// budget, even if that means reading nothing. Use it only to add to a response that already
    /// has a batch, so that the consumer still makes progress.
    ///
    /// # Errors
    /// As for [`Reader::read`].
    pub async fn read_within(&mut self, bytes_max: usize) -> Result<Option<Fetched>, Error> {
        let is_exhausted = self.session.core.fetched.is_exhausted_for(self.session.account());
        let bytes_max = if is_exhausted { 0 } else { bytes_max };
        self.read_between(0, bytes_max, bytes_max).await
    }

    async fn read_between(
        &mut self,
        bytes_min: usize,
        bytes_wanted: usize,
        bytes_max: usize,
    ) -> Result<Option<Fetched>, Error> {
        // An ACL can be revoked while the stream is open, so every read checks it.
        self.session.authorize(Operation::Read, Resource::Topic(self.replica.topic.as_str()))?;
        if !self.is_served() || self.session.core.is_stopping() {
            return Err(self.cluster.not_leader(self.replica.group));
        }
        self.refresh();
        let (offset, Progress { log_start, high_watermark, .. }) = (self.next, self.view.progress);
        if offset < log_start {
            let error = read_error(&ReadError::OutOfRange { offset, log_start, high_watermark });
            return Err(self.for_consumer(error));
        }
        self.held_until = self.log.throttled_until(self.next).max(self.over_quota_until());
        let wants_read = bytes_wanted > 0 && self.next < self.readable();
        if wants_read {
            self.held_until = self.held_until.or_else(|| self.out_of_memory_until());
        }
        let may_read = wants_read && self.held_until.is_none();
        self.awaits_download = may_read && self.log.partition.download(self.next).is_some();
        if !may_read || self.awaits_download {
            return Ok(None);
        }
        let (mut fetched, next) = self.read_batches(bytes_wanted).await?;
        let bytes = fetched.bytes();
        // The read has reserved its maximum. Keep only what the response holds.
        fetched.memory.resize(bytes);
        // Ignore `bytes_min` if the read stopped at its size limit or at the reader's end offset:
        // waiting for more records would not make it larger.
        let is_full = next < self.readable() || self.until.is_some_and(|end| next >= end);
        if (bytes < bytes_min && !is_full) || bytes > bytes_max {
            return Ok(None);
        }
        self.session.charge(QuotaKey::FetchRate, bytes);
        let records = self.log.partition.write_state().gaps.records_in(offset..next);
        self.advance(next, fetched.batches.len(), records, bytes);
        Ok(Some(fetched))
    }

    /// A read beyond the fetch budget takes the clients' shared memory, and waits while that is low.
    fn out_of_memory_until(&self) -> Option<Instant> {
        let core = &self.session.core;
        if !core.fetched.budget().is_exhausted() || !self.session.client_memory().must_wait() {
            return None;
        }
        core.limits.report(Limit::FetchBytes, None);
        Some(Instant::now() + limits::RETRY_AFTER)
    }

    fn over_quota_until(&self) -> Option<Instant> {
        let delay = self.session.quota_delay(QuotaKey::FetchRate);
        (!delay.is_zero()).then(|| Instant::now() + delay.min(RECHECK_INTERVAL))
    }

    /// Reads from the log within the fetch memory budget, without advancing. Also returns the
    /// offset after the read.
    pub(super) async fn read_batches(
        &mut self,
        bytes_max: usize,
    ) -> Result<(Fetched, Offset), Error> {
        let core = &self.session.core;
        let memory = core.fetched.reserve_up_to(self.session.account(), bytes_max, READ_BYTES_MIN);
        let read = self.log.read(core, self.next, memory.bytes()).await;
        if self.is_short_lived {
            self.replica.read_pause.send_replace(self.log.pause);
        }
        let Batches { mut batches, aborted } = read.map_err(|error| self.for_consumer(error))?;
        let mut without_batches = self.next;
        if let Some(until) = self.until
            && batches.last().is_some_and(|last| last.base_offset() >= until)
        {
            batches.retain(|batch| batch.base_offset() < until);
            without_batches = until;
        }
        let next = batches.last().map_or(without_batches, SharedBatch::next_offset);
        if !self.client_filters {
            for batch in batches.iter_mut().filter(|batch| !is_visible(batch, &aborted)) {
                *batch = batch.clone().into_placeholder();
            }
        }
        Ok((Fetched { batches, aborted, memory }, next))
    }

    /// Moves the reader to offset `next`, and adds the delivered batches, records and bytes to the
    /// fetch metrics.
    pub(super) fn advance(&mut self, next: Offset, batches: usize, records: u64, bytes: usize) {
        let counters = &self.session.core.counters;
        counters.fetch_batches.add(batches as u64);
        counters.fetch_records.add(records);
        counters.fetch_bytes.add(bytes as u64);
        if self.follower_in.is_some() {
            counters.follower_fetch_bytes.add(bytes as u64);
        }
        self.replica.traffic.fetched_bytes.add(bytes as u64);
        self.next = next;
    }
}

/// Detects log truncation, as in KIP-320. `epoch` is the leader epoch of the last record that the
/// client read, the one before offset `next`. Fails if that epoch now ends before `next`, which
/// means that records the client has read are no longer in the log.
async fn check_history(partition: &Partition, next: Offset, epoch: i32) -> Result<(), Error> {
    match epoch_end(partition, Term(epoch as u64)).await? {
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
