//! Reads a local replica by key: finds rows in the index, and loads their records from the log.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use tidelog_core::cluster::Cluster;
use tidelog_core::gate::Turn;
use tidelog_core::index::{self, IndexKey, KeyRow, Removed, Rows};
use tidelog_core::partition::headers::header;
use tidelog_core::partition::{
    self, batch_at, complete_from, invalid_batch, record_to_proto, wait_until_readable,
};
use tidelog_core::{Core, Error};
use tidelog_proto::v1::KeyRecord;
use tidelog_raft::{Partition, Progress};
use tidelog_types::batch::{self, BatchError, SharedBatch};
use tidelog_types::key::{VERSION, version_in};
use tidelog_types::{ErrorCode, Offset, RaftGroupId, canary};

/// A replica, and how far it had applied the log when a read began.
pub(crate) struct View<'a> {
    core: &'a Arc<Core>,
    cluster: &'a Arc<Cluster>,
    partition: Partition,
    progress: Progress,
}

impl<'a> View<'a> {
    /// A view of everything that the replica knows to be committed.
    pub(crate) fn local(
        core: &'a Arc<Core>,
        cluster: &'a Arc<Cluster>,
        partition: Partition,
    ) -> Self {
        Self { core, cluster, progress: partition.watermarks().progress, partition }
    }

    /// The log that a turn of the gate decides for.
    pub(crate) fn of_turn(turn: &'a Turn<'_>) -> Self {
        let partition = turn.partition.clone();
        Self { core: turn.core(), cluster: turn.cluster(), partition, progress: turn.progress }
    }

    pub(crate) fn group(&self) -> RaftGroupId {
        self.partition.group()
    }

    pub(crate) const fn start(&self) -> Offset {
        self.progress.log_start
    }

    pub(crate) const fn end(&self) -> Offset {
        self.progress.high_watermark
    }

    pub(crate) fn complete_from(&self) -> Offset {
        complete_from(&self.progress)
    }

    /// Runs `read` on the index, once that has every record below [`View::end`].
    pub(crate) async fn rows<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Rows<'_>) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        wait_until_readable(&self.partition, self.end()).await?;
        index::read(self.core, self.cluster, self.group(), self.end(), read).await
    }

    /// The latest record of a key.
    pub(crate) async fn latest(&self, key: &IndexKey) -> Result<Option<KeyRow>, Error> {
        let (key, end) =
            (key.clone(), if canary!(KeyReadSkipsIndexing) { self.start() } else { self.end() });
        wait_until_readable(&self.partition, end).await?;
        index::read(self.core, self.cluster, self.group(), end, move |rows| rows.latest(&key)).await
    }

    /// Loads the records of `rows`, in that order. Leaves out those that retention or compaction has
    /// removed.
    pub(crate) async fn records(
        &self,
        rows: &[(&IndexKey, KeyRow)],
    ) -> Result<Vec<KeyRecord>, Error> {
        let mut loaded = self.load(rows.iter().map(|(_, row)| row.offset).collect()).await?;
        let mut records = Vec::with_capacity(rows.len());
        for (key, row) in rows {
            let Some(record) = loaded.remove(&row.offset) else { continue };
            let stored = record.record.as_ref().and_then(|it| it.key.as_deref()).map(IndexKey::of);
            if stored.as_ref() != Some(*key) {
                return Err(index::discard(self.core, row.offset).await);
            }
            records.push(record);
        }
        // If the log has just lost a record, a newer one may have replaced it since the lookup.
        let is_changed =
            Removed::of(&self.partition.watermarks().progress) != Removed::of(&self.progress);
        if records.len() < rows.len() && is_changed {
            let message = "retention or compaction removed a record during the read: retry";
            return Err(Error::new(ErrorCode::OffsetNotAvailable, message));
        }
        Ok(records)
    }

    /// Loads the records at those of `offsets` that have one. Reads each batch once.
    pub(crate) async fn load(
        &self,
        mut offsets: Vec<Offset>,
    ) -> Result<BTreeMap<Offset, KeyRecord>, Error> {
        wait_until_readable(&self.partition, self.end()).await?;
        offsets.sort_unstable();
        let (mut rest, mut records) = (&offsets[..], BTreeMap::new());
        while let Some(first) = rest.first() {
            let batch = batch_at(self.core, &self.partition, *first).await?;
            let end = batch.as_ref().map_or(*first, SharedBatch::next_offset).max(first.next());
            let (wanted, later) = rest.split_at(rest.partition_point(|offset| *offset < end));
            if let Some(batch) = batch {
                let number = self.group().partition.0;
                let wanted = wanted.to_vec();
                let work = move |batches, bytes_max| decode(batches, bytes_max, number, &wanted);
                let found = partition::decode_in_parallel(self.core, vec![batch], work).await?;
                records.extend(found.map_err(invalid_batch)?);
            }
            rest = later;
        }
        Ok(records)
    }
}

fn decode(
    mut batches: Vec<SharedBatch>,
    decompressed_bytes_max: usize,
    partition: u32,
    wanted: &[Offset],
) -> Result<Vec<(Offset, KeyRecord)>, BatchError> {
    let mut found = Vec::with_capacity(wanted.len());
    let batch = batches.pop().expect("the caller passes one batch").into_bytes();
    for record in batch::records(&batch, decompressed_bytes_max)? {
        let record = record?;
        let offset = record.offset;
        match wanted.binary_search(&offset) {
            Err(after) if after == wanted.len() => break,
            Err(_) => continue,
            Ok(_) => {}
        }
        let record = record_to_proto(record).record;
        let version =
            record.as_ref().and_then(|it| header(it, VERSION)).map_or(0, |it| version_in(it));
        found.push((offset, KeyRecord { partition, offset: offset.to_wire(), version, record }));
    }
    Ok(found)
}
