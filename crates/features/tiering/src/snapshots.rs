//! Uploads snapshots of the metadata and of the coordinators, and deletes the older ones.
//!
//! A snapshot's object has two frames: the time of the upload as an i64, and the snapshot.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tidelog_core::cluster::hosted::can_serve;
use tidelog_core::coordinator::LocalCoordinator;
use tidelog_core::features::Internals;
use tidelog_metadata::Machine;
use tidelog_raft::CommandError;
use tidelog_remote::Folder;
use tidelog_state::DecodeError;
use tidelog_state::archive::ObjectId;
use tidelog_types::{LogPosition, Term, Timestamp};
use tokio::time::Instant;

use crate::intent::Intent;
use crate::schedule::{Task, Turn};
use crate::store::{Context, damage};
use crate::{StoreError, TieringRuntime, failed};

const METADATA_INTERVAL: Duration = Duration::from_secs(2);

/// The snapshots of one Raft group, as its leader knows them. After a failure, it lists them again.
#[derive(Debug)]
pub(crate) struct Series<V> {
    folder: Folder,
    term: Term,
    newest: Option<ObjectId>,
    /// What this leader has uploaded last.
    pub(crate) version: Option<V>,
    superseded: VecDeque<(ObjectId, Instant)>,
}

/// Runs until the broker stops. It works while the broker is the controller.
pub(crate) async fn back_up_metadata(cx: &Context) {
    let mut series = None;
    loop {
        let turn = Task::Metadata.next_turn(cx, METADATA_INTERVAL).await;
        let step = metadata_step(cx, series, &turn).await;
        series = turn.finish(cx, step).flatten();
    }
}

/// Runs until the broker stops, for the coordinators that it leads.
pub(crate) async fn back_up_offsets(cx: &Context) {
    let mut all = BTreeMap::new();
    let mut due = Instant::now();
    loop {
        let turn = Task::Offsets
            .next_turn(cx, METADATA_INTERVAL.min(cx.core.config.remote.offsets_every.0))
            .await;
        let led = cx.cluster.led_coordinators();
        // A new leader, as after a restore, does not wait for the interval.
        if !turn.is_requested()
            && due > Instant::now()
            && led.iter().all(|led| all.contains_key(&led.coordinator.id()))
        {
            continue;
        }
        due = Instant::now() + cx.core.config.remote.offsets_every.0;
        let mut known = std::mem::take(&mut all);
        let mut outcome = Ok(());
        for led in led {
            let id = led.coordinator.id();
            outcome = outcome.and(
                offsets_step(cx, &led, known.remove(&id), &turn)
                    .await
                    .map(|series| _ = all.insert(id, series)),
            );
        }
        turn.finish(cx, outcome);
    }
}

/// Reads the newest snapshot in a folder, and the time of its upload.
pub(crate) async fn newest<T>(
    cx: &Context,
    folder: &Folder,
    decode: fn(&[u8]) -> Result<T, DecodeError>,
) -> Result<Option<(Timestamp, T)>, StoreError> {
    let Some((id, size)) = cx.bucket.ids(folder).await?.pop() else { return Ok(None) };
    read(cx, &folder.object(id), size, decode).await.map(Some)
}

/// Reads a snapshot, and the time of its upload.
pub(crate) async fn read<T>(
    cx: &Context,
    name: &str,
    size: u64,
    decode: fn(&[u8]) -> Result<T, DecodeError>,
) -> Result<(Timestamp, T), StoreError> {
    let [time, snapshot] = cx.bucket.get(name, size).await?;
    let time = time[..]
        .try_into()
        .map(i64::from_be_bytes)
        .map_err(|err| StoreError::corrupt(name, err))?;
    let snapshot = decode(&snapshot)
        .map_err(|err| failed(format_args!("cannot read object {name}: {err}")))?;
    Ok((Timestamp(time), snapshot))
}

/// Whether a cluster has nothing to back up. One that waits for a restore must not look like a backup itself.
pub(crate) fn is_blank(machine: &Machine) -> bool {
    machine.check_empty().is_ok() && machine.security().acls().is_empty()
}

async fn metadata_step(
    cx: &Context,
    known: Option<Series<Arc<Machine>>>,
    turn: &Turn,
) -> Result<Option<Series<Arc<Machine>>>, StoreError> {
    let leadership = *cx.cluster.metadata.leadership().borrow();
    if !can_serve(&leadership) {
        return Ok(None);
    }
    let mut series = Series::resume(
        cx,
        turn,
        known,
        Folder::metadata(cx.bucket.cluster()),
        leadership.term,
        cx.cluster.metadata.linearize(),
    )
    .await?;
    if turn.is_requested() {
        cx.catch_up().await?;
    }
    let machine = cx.cluster.machine();
    if (series.newest.is_some() || !is_blank(&machine)) && !machine.tiering().is_restoring_cluster()
    {
        if series
            .version
            .as_ref()
            .is_none_or(|last| !Arc::ptr_eq(last, &machine) && !last.has_same_definitions(&machine))
        {
            let state = Arc::clone(&machine);
            series
                .push(cx, cx.core.env.blocking(move || state.encode()).await.map_err(failed)?)
                .await?;
        }
        series.version = Some(machine);
        cx.core
            .runtime::<TieringRuntime>()
            .metadata_number
            .store(series.newest.map_or(0, |id| id.number), Ordering::Relaxed);
    }
    series.prune(cx).await;
    Ok(Some(series))
}

async fn offsets_step(
    cx: &Context,
    led: &LocalCoordinator,
    known: Option<Series<LogPosition>>,
    turn: &Turn,
) -> Result<Series<LogPosition>, StoreError> {
    let folder = Folder::offsets(cx.bucket.cluster()).child(led.coordinator.id().partition);
    let mut series =
        Series::resume(cx, turn, known, folder, led.leadership.term, led.coordinator.linearize())
            .await?;

    if let Some((applied, snapshot)) = led.coordinator.snapshot_after(series.version) {
        series.push(cx, snapshot).await?;
        series.version = Some(applied);
    }
    series.prune(cx).await;
    Ok(series)
}

impl<V> Series<V> {
    /// `linearize` keeps a deposed leader from numbering a stale snapshot after its successor's.
    pub(crate) async fn resume(
        cx: &Context,
        turn: &Turn,
        known: Option<Self>,
        folder: Folder,
        term: Term,
        linearize: impl Future<Output = Result<(), CommandError>>,
    ) -> Result<Self, StoreError> {
        if let Some(series) = known.filter(|series| series.term == term)
            && (!turn.is_requested() || series.is_intact(cx).await?)
        {
            return Ok(series);
        }
        let mut superseded = VecDeque::from_iter(
            cx.bucket.ids(&folder).await?.into_iter().map(|(id, _)| (id, Instant::now())),
        );
        linearize.await.map_err(failed)?;
        Ok(Self {
            folder,
            term,
            newest: superseded.pop_back().map(|(id, _)| id),
            version: None,
            superseded,
        })
    }

    /// Whether a restore would take the last upload, and could read it.
    async fn is_intact(&self, cx: &Context) -> Result<bool, StoreError> {
        let listed = cx.bucket.ids(&self.folder).await?.pop();
        let Some((id, size)) = listed.filter(|(id, _)| Some(*id) == self.newest) else {
            return Ok(false);
        };
        Ok(damage(cx.bucket.get::<2>(&self.folder.object(id), size).await)?.is_ok())
    }

    pub(crate) async fn push(&mut self, cx: &Context, snapshot: Vec<u8>) -> Result<(), StoreError> {
        cx.confirm_store(Intent::Upload).await?;
        // The previous leader may have had two snapshots to go: one in flight, and one last change.
        let step = if self.version.is_some() { 1 } else { 2 };
        let id = cx.new_id(self.newest.map_or(0, |newest| newest.number) + step, self.term);
        cx.bucket
            .put(&self.folder.object(id), vec![cx.core.now().0.to_be_bytes().into(), snapshot])
            .await?;
        cx.note_upload();
        self.superseded.extend(self.newest.replace(id).map(|old| (old, Instant::now())));
        Ok(())
    }

    pub(crate) async fn prune(&mut self, cx: &Context) {
        let count = self
            .superseded
            .partition_point(|(_, since)| since.elapsed() >= cx.core.config.remote.delete_after.0);
        let names = self.superseded.range(..count).map(|(id, _)| self.folder.object(id)).collect();
        // A later call tries again. The partitions report why deletions fail.
        if cx.delete(names).await.is_ok() {
            self.superseded.drain(..count);
        }
    }
}
