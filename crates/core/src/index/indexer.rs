//! The task that indexes one partition, answers its lookups and deletes its expired rows.
//!
//! In the background it works in steps, under the same throttle as a consumer that reads from disk.
//! A lookup first indexes whatever is missing, without that throttle.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tidelog_raft::{DiskSpace, Partition, ReadPause};
use tidelog_types::{Offset, RaftGroupId, Timestamp};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tracing::debug;

use super::ids::{self, Step};
use super::rows::{self, Position};
use super::{Lookup, store, unavailable, window};
use crate::api::position::read_error;
use crate::cluster::Cluster;
use crate::replicas::hosted::Replica;
use crate::{Core, Error};

/// How many bytes are read from the log in one step.
const STEP_BYTES: usize = 256 << 10;

/// How often an idle task looks for new records. A new leader has at most this much to catch up on.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The pause between two steps of a sweep or a deletion.
const SWEEP_PAUSE: Duration = Duration::from_millis(10);

/// The shortest time between two sweeps, and the time until the first.
const SWEEP_INTERVAL_MIN: Duration = Duration::from_secs(60);

struct Indexer {
    core: Arc<Core>,
    cluster: Arc<Cluster>,
    group: RaftGroupId,
    /// The replica that `position` was checked against, and how often the store had been deleted.
    source: (Weak<Replica>, u64),
    position: Option<Position>,
    pause: ReadPause,
    sweep_at: Instant,
    /// The last key of the running sweep.
    swept: Vec<u8>,
}

pub(super) async fn run(
    core: Arc<Core>,
    cluster: Arc<Cluster>,
    group: RaftGroupId,
    mut lookups: mpsc::Receiver<Lookup>,
) {
    let (stopped, sweep_at) = (core.stopped(), Instant::now() + SWEEP_INTERVAL_MIN);
    let (source, position, pause, swept) = Default::default();
    let mut indexer = Indexer { core, cluster, group, source, position, pause, sweep_at, swept };
    tokio::select! {
        biased;
        () = stopped => {}
        () = indexer.serve(&mut lookups) => {}
    }
}

impl Indexer {
    async fn serve(&mut self, lookups: &mut mpsc::Receiver<Lookup>) {
        let (mut due, mut has_responded) = (Instant::now(), false);
        loop {
            // Lookups and background work take turns, so that neither can starve the other.
            let is_works_turn = has_responded && due <= Instant::now();
            let lookup = tokio::select! {
                biased;
                Some(lookup) = lookups.recv(), if !is_works_turn => Some(lookup),
                () = sleep_until(due) => None,
            };
            has_responded = lookup.is_some();
            let Some(window) = self.window() else {
                drop(lookup);
                self.delete().await;
                if self.core.index.indexers.retire(&self.group, lookups) {
                    return;
                }
                due = Instant::now() + POLL_INTERVAL;
                continue;
            };
            let replica = self.cluster.hosted.find(self.group);
            let source = (
                replica.as_ref().map(Arc::downgrade).unwrap_or_default(),
                self.core.index.store.deletions(),
            );
            if !self.source.0.ptr_eq(&source.0) || self.source.1 != source.1 {
                (self.source, self.position) = (source, None);
            }
            match (replica.as_ref().and_then(|it| it.partition()), lookup) {
                (Some(partition), Some(lookup)) => self.respond(partition, window, lookup).await,
                (Some(partition), None) => {
                    due = self.work(partition, window).await.unwrap_or_else(|err| {
                        debug!(group = %self.group, err = err.message, "indexing is paused");
                        Instant::now() + POLL_INTERVAL
                    });
                }
                (None, _) => due = Instant::now() + POLL_INTERVAL,
            }
        }
    }

    /// The window, while the partition is indexed on this broker. Its replica may be closed for a
    /// while, for example during a repair, and keeps its rows meanwhile.
    fn window(&self) -> Option<Duration> {
        let machine = self.cluster.machine();
        let is_assigned =
            machine.partition(self.group).is_some_and(|it| machine.belongs_on(self.cluster.me, it));
        window(&machine, self.group.topic)
            .filter(|_| is_assigned || self.cluster.hosted.find(self.group).is_some())
    }

    async fn respond(&mut self, partition: &Partition, window: Duration, lookup: Lookup) {
        let Lookup { ids, end, since, reply } = lookup;
        let find = async {
            let mut position = self.position(partition, window).await?;
            while position.next < end {
                if reply.is_closed() {
                    return Err(unavailable("the caller has left"));
                }
                position = self.advance(partition, window, position).await?;
            }
            if position.last_crc.is_none() {
                return Ok(vec![None; ids.len()]);
            }
            let found = store::with(&self.core, move |map| position.find_ids(map, &ids, since));
            found.await?.ok_or_else(|| self.start_again())
        };
        let result = find.await;
        drop(reply.send(result));
    }

    /// Does one step of background work, and returns when the next is due.
    async fn work(&mut self, partition: &Partition, window: Duration) -> Result<Instant, Error> {
        let readable = partition.watermarks().readable;
        if self.position.is_none() && !self.can_check_position(readable).await? {
            return Ok(Instant::now() + POLL_INTERVAL);
        }
        let mut position = self.position(partition, window).await?;
        if self.sweep_at <= Instant::now() {
            self.sweep(position, window).await?;
        }
        if position.next < readable && partition.read_due(self.pause, position.next).is_none() {
            position = self.advance(partition, window, position).await?;
        }
        let next_step = match position.next < readable {
            true => partition.read_due(self.pause, position.next).unwrap_or_else(Instant::now),
            false => Instant::now() + POLL_INTERVAL,
        };
        Ok(next_step.min(self.sweep_at))
    }

    /// Whether the log reaches the stored position. A restarted replica does not know yet how much of
    /// its log is committed, so it waits for that instead of rebuilding the index.
    async fn can_check_position(&self, readable: Offset) -> Result<bool, Error> {
        Ok(readable > Offset::ZERO && self.stored().await?.is_none_or(|it| it.next <= readable))
    }

    async fn stored(&self) -> Result<Option<Position>, Error> {
        let group = self.group;
        store::with(&self.core, move |map| Position::load(map, group)).await
    }

    /// Continues from the stored position if it fits the log, and otherwise starts a new generation
    /// at the beginning of the window.
    async fn position(
        &mut self,
        partition: &Partition,
        window: Duration,
    ) -> Result<Position, Error> {
        if let Some(position) = self.position {
            return Ok(position);
        }
        if let Some(stored) = self.stored().await?
            && fits(partition, stored).await?
        {
            return Ok(*self.position.insert(stored));
        }
        let end = partition.watermarks().readable;
        let first = partition.offset_at(self.start_of(window)).await;
        let next = first.map_err(|err| read_error(&err))?.map_or(end, |(offset, _)| offset);
        debug!(group = %self.group, offset = next.0, "building the record index");
        let generation = (self.core.env.node.entropy)();
        Ok(*self.position.insert(Position { group: self.group, generation, next, last_crc: None }))
    }

    async fn advance(
        &mut self,
        partition: &Partition,
        window: Duration,
        position: Position,
    ) -> Result<Position, Error> {
        if !matches!(self.cluster.node.space(), DiskSpace::Enough | DiskSpace::Low) {
            return Err(unavailable("the disk is full or does not respond"));
        }
        let from = position.next.max(partition.watermarks().progress.log_start);
        let batches = partition.read_shared(&mut self.pause, from, STEP_BYTES).await;
        let batches = batches.map_err(|err| read_error(&err))?;
        if batches.is_empty() {
            // A trim has deleted all records that were left to index.
            self.position = None;
            return Err(unavailable("the log was trimmed"));
        }
        // Other topics need the slot too, so it is not held while the store may stall.
        let slot = match batches.iter().any(ids::is_compressed) {
            true => Arc::clone(&self.core.decompression_slots).acquire_owned().await.ok(),
            false => None,
        };
        let (since, now) = (self.start_of(window), self.core.now());
        let step = self.core.env.blocking(move || {
            let _slot = slot;
            Step::decode(batches, since, now)
        });
        let step = step.await.map_err(unavailable)?;
        let advanced = store::with(&self.core, move |map| position.advance(map, step));
        let position = advanced.await?.ok_or_else(|| self.start_again())?;
        Ok(*self.position.insert(position))
    }

    async fn sweep(&mut self, position: Position, window: Duration) -> Result<(), Error> {
        let (after, since) = (std::mem::take(&mut self.swept), self.start_of(window));
        self.sweep_at = Instant::now() + (window / 2).max(SWEEP_INTERVAL_MIN);
        let next = store::with(&self.core, move |map| position.sweep(map, &after, since));
        if let Some(next) = next.await? {
            (self.swept, self.sweep_at) = (next, Instant::now() + SWEEP_PAUSE);
        }
        Ok(())
    }

    /// Deletes the partition's rows. If that fails, the whole store is deleted.
    async fn delete(&mut self) {
        self.position = None;
        let (group, mut next) = (self.group, store::exists(&self.core).await.then(Vec::new));
        while let Some(after) = next.filter(|_| self.window().is_none()) {
            let deleted = store::with(&self.core, move |map| rows::delete(map, group, &after));
            next = deleted.await.unwrap_or_default();
            tokio::time::sleep(SWEEP_PAUSE).await;
        }
    }

    fn start_again(&mut self) -> Error {
        self.position = None;
        unavailable("it is being rebuilt")
    }

    fn start_of(&self, window: Duration) -> Timestamp {
        Timestamp(self.core.now().0.saturating_sub_unsigned(window.as_millis() as u64))
    }
}

/// Whether the log still has the batch that was indexed last. After an unsafe recovery or a restored
/// disk it may have other records at the same offsets.
async fn fits(partition: &Partition, position: Position) -> Result<bool, Error> {
    let view = partition.watermarks();
    if position.next <= view.progress.log_start || position.next > view.readable {
        return Ok(false);
    }
    let last = Offset(position.next.0 - 1);
    let batches = partition.read_shared(&mut ReadPause::default(), last, 1).await;
    let batch = batches.map_err(|err| read_error(&err))?.into_iter().next();
    let batch = batch.filter(|batch| batch.next_offset() == position.next);
    Ok(batch.map(|batch| ids::crc(&batch.into_bytes())) == position.last_crc)
}
