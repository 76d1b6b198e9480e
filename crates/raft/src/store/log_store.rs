//! Implements openraft's log storage on top of one Raft group's log and the node's `votes.log`.

use std::ops::{Bound, Range, RangeBounds, RangeInclusive};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fmt, io};

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{EntryPayload, LogState, RaftLogReader};
use tidelog_log::{self as log, Log, VotesLog};
use tidelog_types::{LogIndex, RaftGroupId, canary, failpoint};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};

use super::log_start::LogStart;
use super::suspect::Suspect;
use super::{completion, disk_space, entry};
use crate::config::{Entry, LogId, TypeConfig, Vote, log_id, position, raft_vote, stored_vote};
use crate::environment::executor::{self, Executor};
use crate::throttle::background::BackgroundThrottle;

/// The error with which the log store abandons a pending write when its replica stops, so that a
/// hung disk cannot block a shutdown. openraft logs it like any storage failure.
pub const REPLICA_CLOSED: &str = "the replica is closed";

/// The maximum bytes of entries in one append request. A request always fits at least one entry.
const REPLICATION_BYTES_MAX: usize = 1024 * 1024;

/// How often a read that found corruption is retried, to see whether the data has been repaired.
const REPAIR_CHECK: Duration = Duration::from_millis(200);

/// How long one read for replication waits for a repair.
const REPAIR_WAIT_MAX: Duration = Duration::from_millis(500);

/// The maximum bytes of entries read at a time for applying, so that a restart doesn't load a whole
/// log at once.
const APPLY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Tells whether openraft is blocked until a vote or a truncation reaches the disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiskWait(Arc<AtomicBool>);

impl DiskWait {
    pub(crate) fn is_waiting(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    async fn during<T>(self, work: impl Future<Output = T>) -> T {
        self.0.store(true, Ordering::Relaxed);
        let done = work.await;
        self.0.store(false, Ordering::Relaxed);
        done
    }
}

/// The log storage of one Raft group. Clones read the same log.
#[derive(Clone, derive_more::Debug)]
#[debug("LogStore {{ group: {group:?}, .. }}")]
pub(crate) struct LogStore {
    group: RaftGroupId,
    pub(crate) log: Arc<Log>,
    votes: Arc<VotesLog>,
    pub(crate) executor: Arc<dyn Executor>,
    suspects: mpsc::Sender<Suspect>,
    background: Arc<BackgroundThrottle>,
    /// The error message for the first corruption that openraft found while reading this log.
    pub(crate) damage: Arc<OnceLock<String>>,
    /// Becomes true when the replica is closing, which aborts any wait.
    closing: watch::Receiver<bool>,
    pub(crate) disk_wait: DiskWait,
    pub(crate) start: Arc<LogStart>,
}

impl LogStore {
    pub(crate) fn new(
        group: RaftGroupId,
        log: Arc<Log>,
        votes: Arc<VotesLog>,
        executor: Arc<dyn Executor>,
        suspects: mpsc::Sender<Suspect>,
        background: Arc<BackgroundThrottle>,
        closing: watch::Receiver<bool>,
    ) -> Self {
        let (damage, disk_wait, start) = Default::default();
        Self {
            group,
            log,
            votes,
            executor,
            suspects,
            background,
            damage,
            closing,
            disk_wait,
            start,
        }
    }

    /// Waits for a write, which a full disk can delay indefinitely. Fails if the replica closes
    /// first.
    async fn wait_for_write(
        &mut self,
        done: impl Future<Output = io::Result<()>>,
    ) -> io::Result<()> {
        let closes = async {
            // If the sender of `closing` was dropped, no close signal will ever come, so wait only
            // for the write.
            if self.closing.wait_for(|closing| *closing).await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            done = done => done,
            () = closes => Err(io::Error::other(REPLICA_CLOSED)),
        }
    }

    /// Saves the vote once all earlier appends are durable. openraft takes a saved vote as proof
    /// that earlier appends are durable too, so the vote must never overtake them.
    async fn write_vote(&mut self, vote: &Vote) -> io::Result<()> {
        if canary!(VoteNotSaved) {
            return Ok(());
        }
        if !canary!(VoteOvertakesAppend) {
            let (done, flushed) = completion::channel();
            self.log.after_flush(done);
            self.wait_for_write(flushed).await?;
        }

        failpoint!("replica", "vote", Before);
        let (done, saved) = completion::channel();
        self.votes.save_vote(self.group, stored_vote(vote), done);
        self.wait_for_write(saved).await?;
        failpoint!("replica", "vote", After);
        Ok(())
    }

    /// Reads the entries in `range` for applying, without their record batches. Returns only a
    /// prefix of a large range.
    async fn read_headers(&self, range: Range<LogIndex>) -> io::Result<Vec<Entry>> {
        if let Some(entries) = self.log.in_memory(range.clone(), APPLY_BYTES_MAX) {
            return entries.into_iter().map(entry::from_log).collect();
        }
        let log = Arc::clone(&self.log);
        let read = executor::run(&*self.executor, move || {
            let entries = log.entries(range, APPLY_BYTES_MAX);
            entries.map(|entries| entries.into_iter().map(entry::from_log).collect())
        });
        read.await?.map_err(|err| self.storage_error(err))?
    }

    /// Converts a log error to an I/O error for openraft. If the error reports corruption, it is
    /// also saved in `damage`, because openraft keeps only an error's message and not its kind.
    fn storage_error(&self, err: log::Error) -> io::Error {
        if err.is_damage() {
            // Keep only the first corruption.
            let _ = self.damage.set(err.to_string());
        }
        io::Error::other(err)
    }

    /// Reads the entries in `range` for replication, including their record batches.
    async fn read_whole(&self, range: Range<LogIndex>) -> io::Result<Vec<Entry>> {
        if let Some(entries) = self.log.in_memory(range.clone(), REPLICATION_BYTES_MAX) {
            return entries.into_iter().map(entry::from_log).collect();
        }
        // If the entries are corrupt, wait for them to be repaired. Waiting stalls only the
        // follower that needs them. Returning an error would stop the leader, which may be the only
        // replica with the whole log. But openraft runs no command behind a purge until this read ends.
        // So the wait ends with no entries, which openraft sends as a heartbeat before it reads again.
        let load = move |log: &Log| log.load(range.clone(), REPLICATION_BYTES_MAX);
        let entries = match self.read(REPAIR_WAIT_MAX, load).await? {
            Err(err) if err.is_damage() && !*self.closing.borrow() => Vec::new(),
            entries => entries.map_err(|err| self.storage_error(err))?,
        };
        entries.into_iter().map(entry::from_log).collect()
    }

    /// Runs a disk read. On corruption, notifies the scrubber and retries until the data is
    /// repaired, `wait_max` has elapsed or the replica closes.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        wait_max: Duration,
        read: impl Fn(&Log) -> Result<T, log::Error> + Clone + Send + 'static,
    ) -> io::Result<Result<T, log::Error>> {
        let begun = Instant::now();
        loop {
            let (log, read) = (Arc::clone(&self.log), read.clone());
            match executor::run(&*self.executor, move || read(&log)).await? {
                Err(err) if err.is_damage() => {
                    Suspect::report(&self.suspects, self.group, &err);
                    if *self.closing.borrow() || begun.elapsed() >= wait_max {
                        return Ok(Err(err));
                    }
                    sleep(REPAIR_CHECK).await;
                }
                found => return Ok(found),
            }
        }
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + fmt::Debug + Send>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let wanted = bounds(&range, self.log.log_tail().last.map(|last| last.index));
        let mut entries: Vec<Entry> = Vec::new();
        while entries.len() < (wanted.end.0.saturating_sub(wanted.start.0)) as usize {
            let from = wanted.start.plus(entries.len() as u64);
            let more = self.read_headers(from..wanted.end).await?;
            if more.is_empty() {
                break;
            }
            entries.extend(more);
        }
        debug_assert!(
            entries
                .windows(2)
                .all(|pair| pair[1].position().index == pair[0].position().index.next()),
            "the log entries read for the range {wanted:?} have a gap"
        );
        Ok(entries)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read_whole(LogIndex(start)..LogIndex(end)).await
    }

    async fn get_key_log_ids(&mut self, range: RangeInclusive<LogId>) -> io::Result<Vec<LogId>> {
        Positions(self.clone()).get_key_log_ids(range).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.votes.get(self.group).and_then(|record| raft_vote(&record.vote?)))
    }
}

/// Presents every entry as blank, so that openraft's search for the ends of terms reads only headers.
struct Positions(LogStore);

impl RaftLogReader<TypeConfig> for Positions {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + fmt::Debug + Send>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let log = Arc::clone(&self.0.log);
        let wanted = bounds(&range, log.log_tail().last.map(|last| last.index));
        let read = executor::run(&*self.0.executor, move || {
            let blank =
                |index| Ok(Entry::at(log.peek_position(LogIndex(index))?, EntryPayload::Blank));
            (wanted.start.0..wanted.end.0).map(blank).collect::<Result<_, log::Error>>()
        });
        read.await?.map_err(|err| self.0.storage_error(err))
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.0.read_vote().await
    }
}

/// Converts `range` to a half-open range of indexes, clamped to the end of the log.
fn bounds(range: &impl RangeBounds<u64>, last: Option<LogIndex>) -> Range<LogIndex> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start + 1,
        Bound::Unbounded => 0,
    };
    let log_end = last.map_or(0, |last| last.0 + 1);
    let end = match range.end_bound() {
        Bound::Included(end) => end + 1,
        Bound::Excluded(end) => *end,
        Bound::Unbounded => log_end,
    };
    LogIndex(start)..LogIndex(end.min(log_end).max(start))
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let purged = self.log.purged().map(log_id);
        let last = self.log.log_tail().last.map(log_id);
        Ok(LogState { last_purged_log_id: purged, last_log_id: last.or(purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.disk_wait.clone().during(self.write_vote(vote)).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        if let Some(committed) = committed {
            self.votes.note_commit(self.group, position(&committed));
        }
        Ok(())
    }

    /// Returns the saved commit position, but never a position past the end of the log, which
    /// openraft would reject. The saved position can be past the end after a crash, because the
    /// followers can commit an entry before this replica has synced it.
    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let saved = self.votes.get(self.group).and_then(|record| record.commit);
        let start = self.log.newest_checkpoint_position();
        let last = self.log.log_tail().last;
        // If the saved commit position cannot be used, fall back to `start`, the position of the
        // newest checkpoint. A checkpoint covers only applied entries, so `start` is committed.
        if canary!(SavedCommitTrusted) {
            return Ok(saved.max(start).map(log_id));
        }
        let (Some(last), Some(saved)) = (last, saved.filter(|saved| Some(*saved) > start)) else {
            return Ok(start.map(log_id));
        };
        // The log may end before the saved commit position. If its last entry is from the same term
        // as that position, the entry precedes a committed entry and so is committed too.
        let commit = if saved.term == last.term { saved.min(last) } else { saved };
        let log = Arc::clone(&self.log);
        let at = executor::run(&*self.executor, move || log.position_of(commit.index))
            .await?
            .map_err(|err| self.storage_error(err))?;
        // Use the commit position only if the log has that entry with the same term. A power loss
        // may have erased it, and a different entry at the same index may be uncommitted.
        Ok(at.filter(|at| *at == commit).max(start).map(log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries = entries.into_iter().map(entry::into_new).collect::<io::Result<Vec<_>>>()?;
        self.background.record_write(self.group, bytes_of_records(&entries));
        let done: log::Done = Box::new(move |result| {
            failpoint!("replica", "append", After);
            callback.io_completed(result.map_err(|err| io::Error::new(err.kind(), err)));
        });
        failpoint!("replica", "append", Before);
        // The produce path has verified a leader's batches, and `link::wire` a follower's.
        self.log.append_verified(entries, done).map_err(io::Error::other)?;
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let log = Arc::clone(&self.log);
        let last = last.map(|id| LogIndex(id.index));
        failpoint!("replica", "truncate", Before);
        let cut = disk_space::retry_while_full(&*self.executor, self.group, move || {
            log.truncate_after(last)
        });
        self.disk_wait.clone().during(cut).await?;
        failpoint!("replica", "truncate", After);
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let log = Arc::clone(&self.log);
        failpoint!("replica", "purge", Before);
        executor::run(&*self.executor, move || log.purge(LogIndex(upto.index)))
            .await?
            .map_err(io::Error::other)?;
        failpoint!("replica", "purge", After);
        Ok(())
    }
}

fn bytes_of_records(entries: &[log::NewEntry]) -> usize {
    let records = entries.iter().filter(|entry| entry.kind == log::Kind::Records);
    records.flat_map(|entry| &entry.body).map(|batch| batch.len()).sum()
}
