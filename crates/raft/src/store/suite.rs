//! Runs openraft's storage test suite against our log, on the real and the simulated disk, with the
//! real flusher.
//!
//! Ten of its 45 tests are omitted. Eight require a purge to remove single entries, but ours
//! removes whole segments before a checkpoint. The log's own tests, including its crash tests,
//! cover that. The other two use input that openraft never produces: a log without its first entry,
//! and an entry applied after a gap.

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use futures_util::Stream;
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{LogState, RaftLogReader, RaftSnapshotBuilder, StorageError};
use tempfile::TempDir;
use tidelog_log::disk::{Disk, OsDisk};
use tidelog_log::flusher::ThreadFlusher;
use tidelog_log::sim::SimDisk;
use tidelog_log::{self as log, CacheBudget, Checkpoint, Log, LogTail, VotesLog};
use tidelog_types::{LogIndex, LogPosition, NodeId, RaftGroupId, Term};
use tokio::sync::watch;

use super::applier::{Applier, as_snapshot};
use super::log_store::LogStore;
use super::machines::{MetadataMachine, Progress};
use crate::config::{
    Entry, LogId, Payload, Snapshot, SnapshotData, SnapshotMeta, StoredMembership, TypeConfig,
    Vote, log_id,
};
use crate::environment::executor::{Executor, ThreadExecutor};
use crate::throttle::background::{BackgroundLimits, BackgroundThrottle};

/// The suite starts some logs above index 0, but ours start at 0 and have no gaps. This wrapper
/// pads such a log with no-op entries and hides them.
#[derive(Clone)]
struct Padded {
    store: LogStore,
    padded: Arc<AtomicU64>,
}

impl Padded {
    fn hides(&self, index: u64) -> bool {
        index < self.padded.load(Ordering::Relaxed)
    }
}

impl RaftLogReader<TypeConfig> for Padded {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let mut entries = self.store.try_get_log_entries(range).await?;
        entries.retain(|entry| !self.hides(entry.index()));
        Ok(entries)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let mut entries = self.store.limited_get_log_entries(start, end).await?;
        entries.retain(|entry| !self.hides(entry.index()));
        Ok(entries)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.store.read_vote().await
    }
}

impl RaftLogStorage<TypeConfig> for Padded {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let mut state = self.store.get_log_state().await?;
        state.last_log_id = state.last_log_id.filter(|last| !self.hides(last.index));
        state.last_purged_log_id = state.last_purged_log_id.filter(|last| !self.hides(last.index));
        Ok(state)
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.store.save_vote(vote).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let empty = self.store.get_log_state().await?.last_log_id.is_none();
        let first = entries.first().map_or(0, Entry::index);
        if empty && first > 0 {
            self.padded.store(first, Ordering::Relaxed);
            let at = |index| LogPosition { index: LogIndex(index), ..LogPosition::default() };
            let pad = (0..first).map(|index| Entry::at(at(index), Payload::Blank));
            self.store.append(pad.collect::<Vec<_>>(), IOFlushed::noop()).await?;
        }
        self.store.append(entries, callback).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.store.truncate_after(last).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.store.purge(upto).await
    }
}

/// The suite expects a snapshot at any applied index, but ours exist only at segment boundaries.
/// This wrapper snapshots the current state and delegates everything else to the applier.
struct Pointed {
    applier: Applier,
    built: Arc<Mutex<Option<Checkpoint>>>,
}

struct PointBuilder {
    point: Checkpoint,
    built: Arc<Mutex<Option<Checkpoint>>>,
}

impl RaftSnapshotBuilder<TypeConfig> for PointBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        *self.built.lock().unwrap() = Some(self.point.clone());
        Ok(as_snapshot(self.point.clone())?.unwrap())
    }
}

impl RaftStateMachine<TypeConfig> for Pointed {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = PointBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        self.applier.applied_state().await
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        self.applier.apply(entries).await
    }

    async fn get_snapshot_builder(&mut self) -> PointBuilder {
        let last = self.applier.applied;
        let index = last.unwrap_or_default().index.next();
        let frontier = LogTail { last, ..LogTail::default() };
        let point = Checkpoint { index, frontier, machine: self.applier.encode() };
        PointBuilder { point, built: Arc::clone(&self.built) }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        start: SnapshotData,
    ) -> io::Result<()> {
        self.applier.install_snapshot(meta, start).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let built = self.built.lock().unwrap().clone();
        match built {
            Some(point) => as_snapshot(point),
            None => self.applier.get_current_snapshot().await,
        }
    }
}

/// Builds stores side by side in one directory.
struct Builder {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    built: AtomicU64,
}

impl StoreBuilder<TypeConfig, Padded, Pointed, ()> for Builder {
    async fn build(&self) -> Result<((), Padded, Pointed), StorageError<TypeConfig>> {
        let data = self.root.join(self.built.fetch_add(1, Ordering::Relaxed).to_string());
        self.disk.create_dir(&data).unwrap();
        let flusher = Arc::new(ThreadFlusher::new(2).unwrap());
        let votes = data.join("votes.log");
        let node = NodeId::new(1, 1);
        let votes = VotesLog::open(Arc::clone(&self.disk), votes, flusher.clone(), node).unwrap();
        let generation = AtomicU64::new(1);
        let env = log::Env {
            disk: Arc::clone(&self.disk),
            data,
            votes: Arc::clone(&votes),
            flusher,
            generations: Arc::new(move || generation.fetch_add(1, Ordering::Relaxed)),
        };
        let config = log::Config::new(Arc::new(CacheBudget::new(1024 * 1024)));
        let log = Log::create(env, RaftGroupId::METADATA, config).unwrap();
        let executor: Arc<dyn Executor> = Arc::new(ThreadExecutor::new(1).unwrap());
        let store = LogStore::new(
            RaftGroupId::METADATA,
            log,
            votes,
            executor,
            tokio::sync::mpsc::channel(1).0,
            BackgroundThrottle::new(BackgroundLimits::default()),
            tokio::sync::watch::channel(false).1,
        );
        let machine = MetadataMachine::new(
            watch::Sender::new(Arc::default()),
            watch::Sender::new(Progress::default()),
        );
        let applier = Applier::open(store.clone(), Box::new(machine)).unwrap();
        let store = Padded { store, padded: Arc::default() };
        Ok(((), store, Pointed { applier, built: Arc::default() }))
    }
}

type Tests = Suite<TypeConfig, Padded, Pointed, Builder, ()>;

/// Runs each test on a fresh store and collects the failures.
macro_rules! run {
    ($builder:expr, $failed:expr, $($name:ident)*) => {
        $(
            let ((), log, machine) = $builder.build().await.unwrap();
            let ran = tokio::spawn(Tests::$name(log, machine)).await;
            if !matches!(&ran, Ok(Ok(_))) {
                $failed.push(format!("{}: {ran:?}", stringify!($name)));
            }
        )*
    };
}

fn passes_on(disk: Arc<dyn Disk>, root: PathBuf) {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    let builder = Builder { disk, root, built: AtomicU64::new(0) };
    let failed = runtime.block_on(async {
        let mut failed: Vec<String> = Vec::new();
        run!(builder, failed,
            last_membership_in_log_initial
            last_membership_in_log
            last_membership_in_log_multi_step
            get_membership_initial
            get_membership_from_log_and_empty_sm
            get_membership_from_empty_log_and_sm
            get_membership_from_log_le_sm_last_applied
            get_membership_from_log_gt_sm_last_applied_1
            get_membership_from_log_gt_sm_last_applied_2
            get_initial_state_without_init
            get_initial_state_membership_from_empty_log_and_sm
            get_initial_state_membership_from_sm_inlog_is_smaller
            get_initial_state_with_state
            get_initial_state_last_log_gt_sm
            get_initial_state_last_log_lt_sm
            get_initial_state_inverted_log_order
            get_initial_state_conflict_at_same_index
            get_initial_state_re_apply_committed
            save_vote
            get_log_entries
            limited_get_log_entries
            leader_bounded_stream
            entries_stream
            log_reader_reads_new_entries
            initial_logs
            last_id_in_log
            delete_logs_after_11
            delete_logs_after_5
            delete_logs_after_0
            delete_logs_after_none
            snapshot_meta
            snapshot_meta_optional
            apply_single
            apply_multiple
        );
        if let Err(err) = Tests::transfer_snapshot(&builder).await {
            failed.push(format!("transfer_snapshot: {err}"));
        }
        failed
    });
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

#[test]
fn storage_suite_passes_on_the_os_disk() {
    let dir = TempDir::new().unwrap();
    passes_on(Arc::new(OsDisk), dir.path().to_owned());
}

#[test]
fn storage_suite_passes_on_the_simulated_disk() {
    let disk = SimDisk::new();
    let root = PathBuf::from("data");
    disk.create_dir(&root).unwrap();
    passes_on(Arc::new(disk), root);
}

/// After a power loss, another leader may have written a different entry at the saved commit index.
#[tokio::test]
async fn a_saved_commit_that_does_not_match_the_log_is_ignored() {
    let disk = SimDisk::new();
    let root = PathBuf::from("data");
    disk.create_dir(&root).unwrap();
    let builder = Builder { disk: Arc::new(disk), root, built: AtomicU64::new(0) };
    let ((), Padded { mut store, .. }, _) = builder.build().await.unwrap();
    let at = |term, index| LogPosition { term: Term(term), index: LogIndex(index) };
    let blank = |at| Entry::at(at, Payload::Blank);
    let old: Vec<_> = (0..5).map(|index| blank(at(1, index))).collect();
    store.append(old, IOFlushed::noop()).await.unwrap();
    let noted = Some(log_id(at(1, 4)));
    store.save_committed(noted).await.unwrap();
    assert_eq!(store.read_committed().await.unwrap(), noted);

    store.truncate_after(Some(log_id(at(1, 2)))).await.unwrap();
    assert_eq!(store.read_committed().await.unwrap(), Some(log_id(at(1, 2))));
    let new: Vec<_> = (3..6).map(|index| blank(at(2, index))).collect();
    store.append(new, IOFlushed::noop()).await.unwrap();
    assert_eq!(store.read_committed().await.unwrap(), None);
}
