//! Finds the transactions that are open at an offset, so that a queue can start there without
//! splitting one.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_core::Error;
use tidelog_core::partition::{LogReader, append_time_at, read_error, wait_until_readable};
use tidelog_proto::v1::{BoundaryTransaction, QueueBoundary};
use tidelog_state::queue::Boundary;
use tidelog_types::batch::BatchKind;
use tidelog_types::transaction::Isolation;
use tidelog_types::{Offset, ProducerId};

use super::Context;
use crate::{Queue, interrupted};

/// About how much of the log before an offset is searched for open transactions.
const SEARCH_BYTES_MAX: u64 = 256 << 20;

/// How many bytes are read at a time.
const READ_BYTES: usize = 1 << 20;

/// How long after its timeout a transaction may still lack its marker, for example in an outage.
const MARKER_DELAY_MAX: Duration = Duration::from_secs(60 * 60);

impl Context {
    /// The boundary at the end of the log.
    pub(super) fn end_boundary(&self, queue: &Queue) -> Boundary {
        // The partition publishes its transactions before its watermarks. If the transactions are the
        // same before and after reading the watermark, they belong to it.
        loop {
            let transactions = self.partition.transactions();
            let end = self.partition.watermarks().progress.high_watermark;
            if std::sync::Arc::ptr_eq(&transactions, &self.partition.transactions()) {
                let open = transactions.open().iter().filter(|_| queue.settings.read_committed);
                return Boundary::new(end, open.map(|(producer, open)| (*producer, open.first)));
            }
        }
    }

    /// The boundary at `offset`. The partition remembers only the transactions that are open now,
    /// so the others are searched for in the log.
    pub(super) async fn boundary_at(
        &self,
        queue: &Queue,
        offset: Offset,
    ) -> Result<Boundary, Error> {
        let at_end = self.end_boundary(queue);
        let log_start = self.partition.watermarks().progress.log_start;
        let mut open = BTreeMap::new();
        let restored_end = self.partition.archive().adopted.map(|(end, _)| end).unwrap_or_default();
        if queue.settings.read_committed
            && (log_start.next()..at_end.end).contains(&offset)
            && (offset < restored_end
                || self.partition.has_had_transactions().await.map_err(|err| read_error(&err))?)
        {
            wait_until_readable(&self.partition, offset.next()).await?;
            open = self.open_between(self.search_start(offset).await?, offset).await?;
            // A restored transaction has ended, even if its marker was not uploaded.
            open.retain(|_, first| offset < restored_end || *first >= restored_end);
        }
        open.extend(at_end.open.into_iter().filter(|(_, first)| *first < offset));
        let kept = open.into_iter().map(|(producer, first)| (producer, first.max(log_start)));
        Ok(Boundary::new(offset, kept))
    }

    /// An offset before which no transaction has begun that is still open at `offset`.
    async fn search_start(&self, offset: Offset) -> Result<Offset, Error> {
        let progress = self.partition.watermarks().progress;
        let offsets = self
            .partition
            .write_state()
            .gaps
            .records_in(progress.log_start..progress.high_watermark);
        let bytes_per_offset =
            self.partition.log_bytes().max(self.partition.archive().extent.bytes) / offsets.max(1);
        let distance_max = SEARCH_BYTES_MAX / bytes_per_offset.max(1);
        let earliest = Offset(offset.0.saturating_sub(distance_max)).max(progress.log_start);
        let time_of = |offset| append_time_at(&self.partition, offset);
        let duration_max = self.core.config.transactions.timeout_max.0 + MARKER_DELAY_MAX;
        let since = time_of(offset).await?.map(|time| time.saturating_sub(duration_max));
        let mut distance = 1_024;
        while offset.0 - earliest.0 > distance {
            let start = Offset(offset.0 - distance);
            if time_of(start).await? < since {
                return Ok(start);
            }
            distance *= 2;
        }
        Ok(earliest)
    }

    /// The transactions that have a record in `next..end`, but not their marker.
    async fn open_between(
        &self,
        mut next: Offset,
        end: Offset,
    ) -> Result<BTreeMap<ProducerId, Offset>, Error> {
        let mut open = BTreeMap::new();
        let mut reader = LogReader::new(self.partition.clone(), Isolation::ReadUncommitted);
        while next < end {
            let batches = reader.read(&self.core, next, READ_BYTES).await?.batches;
            next = batches.last().ok_or_else(interrupted)?.next_offset();
            for batch in batches.iter().filter(|batch| batch.base_offset() < end) {
                match batch.kind() {
                    BatchKind::Plain => {}
                    BatchKind::Transactional => {
                        open.entry(batch.producer_id()).or_insert(batch.base_offset());
                    }
                    _ => _ = open.remove(&batch.producer_id()),
                }
            }
        }
        Ok(open)
    }
}

pub(super) fn to_wire(boundary: &Boundary) -> QueueBoundary {
    let open = boundary.open.iter().map(|(producer, first)| BoundaryTransaction {
        producer_id: producer.0,
        first_offset: first.0,
    });
    QueueBoundary { end: boundary.end.0, open: open.collect() }
}

pub(super) fn from_wire(boundary: &QueueBoundary) -> Boundary {
    let open = boundary.open.iter();
    let open = open.map(|open| (ProducerId(open.producer_id), Offset(open.first_offset)));
    Boundary::new(Offset(boundary.end), open)
}
