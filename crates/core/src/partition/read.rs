//! The one reader of a partition's log.
//!
//! Every disk read counts against the broker's read throttle. A caller that works in the background,
//! or for one consumer, also waits for [`LogReader::throttled_until`]. Queues and lookups by key
//! don't wait, because the requests of other clients would wait with them.
//!
//! Records that the replica has evicted come from the object store. A caller that must not wait for it
//! first asks [`Partition::download`].

use tidelog_raft::{Partition, ReadPause, Watermarks};
use tidelog_types::batch::{BatchKind, SharedBatch};
use tidelog_types::transaction::{AbortedSet, Isolation};
use tidelog_types::{ErrorCode, Offset};
use tokio::time::Instant;

use super::read_error;
use crate::{Core, Error};

/// Reads the committed batches of a local replica.
#[derive(Debug)]
pub struct LogReader {
    pub(crate) partition: Partition,
    /// The delay that this reader's disk reads have earned.
    pub(crate) pause: ReadPause,
    isolation: Isolation,
    /// The last stable offset, as of the last read or refresh. It never decreases.
    stable: Offset,
}

/// The result of one read.
#[derive(Debug)]
pub struct Batches {
    /// Whole batches, with markers and aborted batches. The first may start before the offset that
    /// was asked for.
    pub batches: Vec<SharedBatch>,
    /// The aborted transactions among them. Empty unless the read is read-committed.
    pub aborted: AbortedSet,
}

impl LogReader {
    /// Creates a reader of a replica on this broker.
    pub fn new(partition: Partition, isolation: Isolation) -> Self {
        Self { partition, pause: ReadPause::default(), isolation, stable: Offset::ZERO }
    }

    pub(crate) fn reads_committed(&self) -> bool {
        self.isolation != Isolation::ReadUncommitted
    }

    pub(crate) const fn last_stable_offset(&self) -> Offset {
        self.stable
    }

    /// Advances the last stable offset to that of `view`.
    pub fn refresh(&mut self, view: &Watermarks) {
        self.stable = self.stable.max(self.partition.last_stable_offset(view));
    }

    /// The offset at which reads stop, given the `view` of the last refresh.
    pub fn end(&self, view: &Watermarks) -> Offset {
        if self.reads_committed() { view.readable.min(self.stable) } else { view.readable }
    }

    /// When the throttle allows a read at `from`, unless it does now.
    pub(crate) fn throttled_until(&self, from: Offset) -> Option<Instant> {
        self.partition.read_due(self.pause, from)
    }

    /// Reads about `bytes_max` bytes from offset `from` on, and at least one batch if there is one.
    pub async fn read(
        &mut self,
        core: &Core,
        from: Offset,
        bytes_max: usize,
    ) -> Result<Batches, Error> {
        if self.partition.is_remote(from) {
            return self.read_remote(from, bytes_max).await;
        }
        let began = Instant::now();
        let read = self.partition.read_shared(&mut self.pause, from, bytes_max).await;
        core.counters.fetch_read_times.record(began.elapsed());
        let mut batches = read.map_err(|err| read_error(&err))?;
        debug_assert!(
            batches.is_sorted_by(|earlier, later| earlier.next_offset() <= later.base_offset()),
            "batches ascend and don't overlap"
        );
        debug_assert!(
            batches.first().is_none_or(|first| first.next_offset() > from),
            "reads advance"
        );
        self.refresh(&self.partition.watermarks());
        let mut aborted = AbortedSet::default();
        if self.reads_committed() {
            batches.truncate(batches.partition_point(|batch| batch.next_offset() <= self.stable));
            if batches.iter().any(|batch| batch.kind() != BatchKind::Plain) {
                // Box the future, which would otherwise enlarge that of every read.
                let found = Box::pin(self.partition.aborted_among(&batches)).await;
                aborted = found.map_err(|err| read_error(&err))?;
            }
        }
        Ok(Batches { batches, aborted })
    }

    /// Only stable records are uploaded, together with their aborted transactions.
    async fn read_remote(&mut self, from: Offset, bytes_max: usize) -> Result<Batches, Error> {
        let block =
            self.partition.read_remote(from, bytes_max).await.map_err(|err| read_error(&err))?;
        self.refresh(&self.partition.watermarks());
        let aborted = if self.reads_committed() { block.aborted } else { AbortedSet::default() };
        Ok(Batches { batches: block.batches, aborted })
    }
}

/// Reads the batch that holds `offset`, or the next one. `None` if the log does not reach it.
pub async fn batch_at(
    core: &Core,
    partition: &Partition,
    offset: Offset,
) -> Result<Option<SharedBatch>, Error> {
    let mut reader = LogReader::new(partition.clone(), Isolation::ReadUncommitted);
    match reader.read(core, offset, 1).await {
        Ok(read) => Ok(read.batches.into_iter().next()),
        Err(error) if error.error_code() == Ok(ErrorCode::OffsetOutOfRange) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Whether a batch has records for its reader: it is not a marker, and not in `aborted`.
pub fn is_visible(batch: &SharedBatch, aborted: &AbortedSet) -> bool {
    match batch.kind() {
        BatchKind::Plain => true,
        BatchKind::Transactional => !aborted.contains(batch.producer_id(), batch.base_offset()),
        _ => false,
    }
}
