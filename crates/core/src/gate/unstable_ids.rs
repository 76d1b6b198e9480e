//! The ids behind an open transaction.
//!
//! An index with keys stops at the last stable offset. A send must not wait for the transaction, so
//! the gate reads the ids beyond that offset itself, and keeps them until the index has them.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use tidelog_raft::Partition;
use tidelog_types::transaction::Isolation;
use tidelog_types::{ErrorCode, Offset, Timestamp};

use crate::Core;
use crate::partition::{LogReader, decode};
use crate::{Error, index, limits};

/// The most memory for the ids of one partition.
const BYTES_MAX: usize = 32 << 20;

/// The memory that an id takes, apart from its text.
const ID_OVERHEAD_BYTES: usize = 128;

/// How many bytes are read from the log at a time.
const READ_BYTES: usize = 256 << 10;

#[derive(Debug, Default)]
pub(super) struct UnstableIds {
    /// The newest record of each id.
    newest: BTreeMap<Arc<[u8]>, (Offset, Timestamp)>,
    /// All records with an id, oldest first.
    records: VecDeque<(Offset, Arc<[u8]>)>,
    bytes: usize,
    /// The next offset to read.
    next: Offset,
}

impl UnstableIds {
    /// The offset of the newest record with this id, unless it is older than `since`.
    pub(super) fn find(&self, id: &[u8], since: Timestamp) -> Option<Offset> {
        self.newest.get(id).filter(|(_, time)| *time >= since).map(|(offset, _)| *offset)
    }

    /// Makes this hold the ids of the records in `range`, which must be readable.
    pub(super) async fn cover(
        &mut self,
        core: &Core,
        partition: &Partition,
        range: Range<Offset>,
    ) -> Result<(), Error> {
        self.forget_below(range.start);
        self.next = self.next.max(range.start);
        while self.next < range.end {
            if self.bytes > BYTES_MAX {
                let message =
                    "too many ids wait behind an open transaction: retry after it has ended";
                let error = Error::new(ErrorCode::OffsetNotAvailable, message);
                return Err(error.with_retry_after(limits::RETRY_AFTER));
            }
            self.read(core, partition).await?;
        }
        Ok(())
    }

    async fn read(&mut self, core: &Core, partition: &Partition) -> Result<(), Error> {
        let from = self.next;
        let mut reader = LogReader::new(partition.clone(), Isolation::ReadUncommitted);
        let batches = reader.read(core, from, READ_BYTES).await?.batches;
        if batches.is_empty() {
            return Err(Error::new(ErrorCode::OffsetNotAvailable, "the log has changed: retry"));
        }
        let now = core.now();
        let (ids, next) =
            decode(core, batches, move |batches| index::ids_in(batches, from, now)).await?;
        for (id, offset, time) in ids {
            let id: Arc<[u8]> = id.into();
            self.bytes += id.len() + ID_OVERHEAD_BYTES;
            self.newest.insert(Arc::clone(&id), (offset, time));
            self.records.push_back((offset, id));
        }
        self.next = next;
        Ok(())
    }

    fn forget_below(&mut self, start: Offset) {
        let count = self.records.partition_point(|(offset, _)| *offset < start);
        for (offset, id) in self.records.drain(..count) {
            self.bytes -= id.len() + ID_OVERHEAD_BYTES;
            if self.newest.get(&id).is_some_and(|(newest, _)| *newest == offset) {
                self.newest.remove(&id);
            }
        }
    }
}
