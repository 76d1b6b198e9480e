//! One batch's view of the log, and its append.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use tidelog_raft::{Partition, Progress};
use tidelog_types::{ErrorCode, Offset, Term, Timestamp};
use tokio::time::Instant;

use super::Gate;
use super::unstable_ids::UnstableIds;
use crate::cluster::Cluster;
use crate::index::{self, Rows};
use crate::partition::{self, Need, Writer, fresh_view, serving, wait_until_readable};
use crate::{Core, Error, limits};

/// Exclusive use of a partition's gate, for one batch.
#[derive(derive_more::Debug)]
#[debug("Turn {{ .. }}")]
pub struct Turn<'a> {
    gate: &'a mut Gate,
    /// The partition's replica on this broker.
    pub partition: Partition,
    /// The log that the decisions are made for.
    pub progress: Progress,
    term: Term,
    /// Whether a quorum confirmed the leadership when the turn began.
    is_fresh: bool,
}

/// For each id, the offset of the newest record that has it.
type Found = Vec<Option<Offset>>;

impl<'a> Turn<'a> {
    /// Unless the last turn has finished in the same term, a batch may have been written without the
    /// gate's knowledge. A quorum must then confirm where the log ends.
    pub(super) async fn begin(gate: &'a mut Gate) -> Result<Self, Error> {
        let confirmed = gate.confirmed.take();
        let serving = serving(&gate.cluster, gate.group, Need::Leader)?;
        let partition = serving.partition().clone();
        let is_fresh = confirmed != Some(serving.term);
        if is_fresh {
            gate.unstable = UnstableIds::default();
            fresh_view(&gate.core, &gate.cluster, &partition).await?;
        }
        let progress = partition.watermarks().progress;
        Ok(Self { gate, partition, progress, term: serving.term, is_fresh })
    }

    pub(super) fn finish(self) {
        self.gate.confirmed = Some(self.term);
    }

    /// The broker.
    pub const fn core(&self) -> &Arc<Core> {
        &self.gate.core
    }

    /// The broker's cluster.
    pub const fn cluster(&self) -> &Arc<Cluster> {
        &self.gate.cluster
    }

    const fn end(&self) -> Offset {
        self.progress.high_watermark
    }

    /// Finds the ids that were appended at `since` or later. This never waits for a transaction.
    pub async fn find_ids(&mut self, ids: Vec<Bytes>, since: Timestamp) -> Result<Found, Error> {
        wait_until_readable(&self.partition, self.end()).await?;
        let indexed = index::indexable_end(self.cluster(), &self.partition).min(self.end());
        Ok(self.look_up(ids, since, indexed, |_| Ok(())).await?.0)
    }

    /// Like [`Turn::find_ids`], and also runs `read` on an index that covers the whole log.
    pub async fn find_ids_and<T: Send + 'static>(
        &mut self,
        ids: Vec<Bytes>,
        since: Timestamp,
        read: impl FnOnce(&Rows<'_>) -> io::Result<T> + Send + 'static,
    ) -> Result<(Found, T), Error> {
        wait_until_readable(&self.partition, self.end()).await?;
        self.look_up(ids, since, self.end(), read).await
    }

    /// Takes the ids below `indexed` from the index, and the others from the log.
    async fn look_up<T: Send + 'static>(
        &mut self,
        ids: Vec<Bytes>,
        since: Timestamp,
        indexed: Offset,
        read: impl FnOnce(&Rows<'_>) -> io::Result<T> + Send + 'static,
    ) -> Result<(Found, T), Error> {
        let end = self.end();
        let Gate { core, cluster, group, unstable, .. } = &mut *self.gate;
        unstable.cover(core, &self.partition, indexed..end).await?;
        let newer = Vec::from_iter(ids.iter().map(|id| unstable.find(id, since)));
        let find = move |rows: &Rows<'_>| {
            let found =
                ids.iter().zip(newer).map(|(id, newer)| Ok(newer.or(rows.find_id(id, since)?)));
            Ok((found.collect::<io::Result<Found>>()?, read(rows)?))
        };
        let (found, more) = index::read(core, cluster, *group, indexed, find).await?;
        if found.iter().flatten().any(|offset| *offset >= end) {
            // Another writer has appended that id since the turn began.
            return Err(log_has_grown());
        }
        Ok((found, more))
    }

    /// Appends the turn's batch, and returns its base offset.
    pub async fn append(&self, batch: Bytes, writer: Writer) -> Result<Offset, Error> {
        let Gate { core, cluster, group, .. } = &*self.gate;
        // Another leader may have written the same ids while the lookup was waiting.
        if serving(cluster, *group, Need::Leader)?.term != self.term {
            return Err(cluster.not_leader(*group));
        }
        // Wait as long as possible. The next batch is checked correctly only once this one is decided.
        let deadline = Instant::now() + limits::TIMEOUT_MAX;
        let base = partition::append(core, cluster, *group, batch, writer, deadline).await?;
        assert!(base >= self.end(), "a batch follows the log that it was decided for");
        Ok(base)
    }

    /// Proves that the decisions were made for the current log, in a turn that appends nothing.
    pub async fn confirm_unchanged(&self) -> Result<(), Error> {
        if self.is_fresh {
            return Ok(());
        }
        let now = fresh_view(self.core(), self.cluster(), &self.partition).await?;
        if now.progress.high_watermark == self.end() { Ok(()) } else { Err(log_has_grown()) }
    }
}

/// The error that makes the gate decide again.
fn log_has_grown() -> Error {
    Error::new(ErrorCode::ConditionFailed, "the log has grown")
}
