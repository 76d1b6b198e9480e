//! Uploads snapshots of the metadata and of the coordinators, and deletes the older ones.
//!
//! A snapshot's object has two frames: the time of the upload as an i64, and the snapshot.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tidelog_raft::CommandError;
use tidelog_remote::Folder;
use tidelog_state::DecodeError;
use tidelog_state::archive::ObjectId;
use tidelog_state::metadata::Machine;
use tidelog_types::{LogPosition, Term, Timestamp};
use tokio::time::{Instant, sleep};

use super::store::Context;
use super::{StoreError, failed};
use crate::cluster::hosted::can_serve;
use crate::coordinator::LocalCoordinator;

const METADATA_INTERVAL: Duration = Duration::from_secs(2);

/// The snapshots of one Raft group, as its leader knows them. After a failure, it lists them again.
#[derive(Debug)]
struct Series<V> {
    folder: Folder,
    term: Term,
    newest: Option<ObjectId>,
    /// What this leader has uploaded last.
    version: Option<V>,
    superseded: VecDeque<(ObjectId, Instant)>,
}

/// Runs until the broker stops. It works while the broker is the controller.
pub(super) async fn back_up_metadata(cx: &Context) {
    let mut series = None;
    loop {
        series = cx
            .core
            .tiering
            .problems
            .record("backup of the metadata", metadata_step(cx, series).await)
            .flatten();
        cx.cluster.node.ticker().tick(METADATA_INTERVAL).await;
    }
}

/// Runs until the broker stops, for the coordinators that it leads.
pub(super) async fn back_up_offsets(cx: &Context) {
    let mut all = BTreeMap::new();
    let mut due = Instant::now();
    loop {
        sleep(METADATA_INTERVAL.min(cx.core.config.remote.offsets_every.0)).await;
        let led = cx.cluster.led_coordinators();
        // A new leader, as after a restore, does not wait for the interval.
        if due > Instant::now() && led.iter().all(|led| all.contains_key(&led.coordinator.id())) {
            continue;
        }
        due = Instant::now() + cx.core.config.remote.offsets_every.0;
        let mut known = std::mem::take(&mut all);
        let mut outcome = Ok(());
        for led in led {
            let id = led.coordinator.id();
            outcome = outcome.and(
                offsets_step(cx, &led, known.remove(&id))
                    .await
                    .map(|series| _ = all.insert(id, series)),
            );
        }
        cx.core.tiering.problems.record("backup of the offsets", outcome);
    }
}

/// Reads the newest snapshot in a folder, and the time of its upload.
pub(super) async fn newest<T>(
    cx: &Context,
    folder: &Folder,
    decode: fn(&[u8]) -> Result<T, DecodeError>,
) -> Result<Option<(Timestamp, T)>, StoreError> {
    let Some((id, size)) = cx.bucket.ids(folder).await?.pop() else { return Ok(None) };
    let name = &folder.object(id);
    let [time, snapshot] = cx.bucket.get(name, size).await?;
    let time = time[..]
        .try_into()
        .map(i64::from_be_bytes)
        .map_err(|err| StoreError::corrupt(name, err))?;
    let snapshot = decode(&snapshot)
        .map_err(|err| failed(format_args!("cannot read object {name}: {err}")))?;
    Ok(Some((Timestamp(time), snapshot)))
}

async fn metadata_step(
    cx: &Context,
    known: Option<Series<Arc<Machine>>>,
) -> Result<Option<Series<Arc<Machine>>>, StoreError> {
    let leadership = *cx.cluster.metadata.leadership().borrow();
    if !can_serve(&leadership) {
        return Ok(None);
    }
    let mut series = Series::resume(
        cx,
        known,
        Folder::metadata(cx.bucket.cluster()),
        leadership.term,
        cx.cluster.metadata.linearize(),
    )
    .await?;
    let machine = cx.cluster.machine();
    // A cluster that waits for a restore must not look like a backup itself.
    let is_blank = series.newest.is_none()
        && machine.check_empty().is_ok()
        && machine.security().acls().is_empty();
    if !is_blank && !machine.tiering().is_restoring_cluster() {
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
    }
    series.prune(cx).await;
    Ok(Some(series))
}

async fn offsets_step(
    cx: &Context,
    led: &LocalCoordinator,
    known: Option<Series<LogPosition>>,
) -> Result<Series<LogPosition>, StoreError> {
    let folder = Folder::offsets(cx.bucket.cluster()).child(led.coordinator.id().partition);
    let mut series =
        Series::resume(cx, known, folder, led.leadership.term, led.coordinator.linearize()).await?;
    if let Some((applied, snapshot)) = led.coordinator.snapshot_after(series.version) {
        series.push(cx, snapshot).await?;
        series.version = Some(applied);
    }
    series.prune(cx).await;
    Ok(series)
}

impl<V> Series<V> {
    /// `linearize` keeps a deposed leader from numbering a stale snapshot after its successor's.
    async fn resume(
        cx: &Context,
        known: Option<Self>,
        folder: Folder,
        term: Term,
        linearize: impl Future<Output = Result<(), CommandError>>,
    ) -> Result<Self, StoreError> {
        if let Some(series) = known.filter(|series| series.term == term) {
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

    async fn push(&mut self, cx: &Context, snapshot: Vec<u8>) -> Result<(), StoreError> {
        // The previous leader may have had two snapshots to go: one in flight, and one last change.
        let step = if self.version.is_some() { 1 } else { 2 };
        let id = cx.new_id(self.newest.map_or(0, |newest| newest.number) + step, self.term);
        cx.bucket
            .put(&self.folder.object(id), vec![cx.core.now().0.to_be_bytes().into(), snapshot])
            .await?;
        self.superseded.extend(self.newest.replace(id).map(|old| (old, Instant::now())));
        Ok(())
    }

    async fn prune(&mut self, cx: &Context) {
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
