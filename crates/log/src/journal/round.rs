//! Rounds: flushing all waiting logs with one write to the journal and one fdatasync.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, Weak};

use tracing::warn;

use super::drain::{JournalFile, Member};
use super::file::{self, Writer};
use super::frame::Frame;
use super::{Journal, PAUSE_TICKS, lock};
use crate::flusher::FlushJob;
use crate::log::{JournaledFlush, Log};

/// The flush job that runs rounds while logs are waiting. A broker has at most one. Logs that get
/// entries during a round wait for the next, so rounds grow with the load.
pub(super) struct Rounds {
    journal: Arc<Journal>,
    waiting: Mutex<VecDeque<Arc<Log>>>,
}

impl FlushJob for Rounds {
    fn flush(&self) {
        let logs = Vec::from(std::mem::take(&mut *lock(&self.waiting)));
        let mut rest = &logs[..];
        while !rest.is_empty() {
            rest = self.journal.run_round(rest);
        }
        let mut state = self.journal.state();
        if lock(&self.waiting).is_empty() {
            state.rounds = Weak::new();
            return;
        }
        let me = state.rounds.upgrade().expect("the flusher holds the job that it runs");
        drop(state);
        self.journal.flusher.submit(me);
    }
}

impl Journal {
    /// Flushes `log` in the next round.
    pub(crate) fn submit(self: &Arc<Self>, log: Arc<Log>) {
        let mut state = self.state();
        if let Some(rounds) = state.rounds.upgrade() {
            return lock(&rounds.waiting).push_back(log);
        }
        let waiting = Mutex::new([log].into());
        let rounds = Arc::new(Rounds { journal: Arc::clone(self), waiting });
        state.rounds = Arc::downgrade(&rounds);
        drop(state);
        self.flusher.submit(rounds);
    }

    /// Flushes as many of `logs` as fit in one frame, and returns the others.
    fn run_round<'a>(self: &Arc<Self>, mut logs: &'a [Arc<Log>]) -> &'a [Arc<Log>] {
        let (mut frame, mut flushes) = (Frame::new(), Vec::with_capacity(logs.len()));
        let is_active = self.state().is_active();
        while let Some((log, rest)) = logs.split_first().filter(|_| !frame.is_full()) {
            if is_active {
                flushes.extend(log.begin_journaled_flush(&mut frame));
            } else {
                self.flusher.submit(Arc::clone(log) as _);
            }
            logs = rest;
        }
        if flushes.is_empty() {
            return logs;
        }
        match self.append(frame, flushes.iter().map(JournaledFlush::member)) {
            Ok(()) => flushes.into_iter().for_each(JournaledFlush::finish),
            Err(err) => {
                warn!(%err, "cannot write to the journal: syncing each partition separately for a while");
                flushes.into_iter().for_each(JournaledFlush::sync_and_finish);
            }
        }
        logs
    }

    /// Durably appends a frame with writes of the logs `members`. After a failure, the file is
    /// never written or synced again.
    fn append(
        self: &Arc<Self>,
        frame: Frame,
        members: impl Iterator<Item = Member>,
    ) -> io::Result<()> {
        let mut writer = lock(&self.writer);
        let to_create = {
            let mut state = self.state();
            state.idle_ticks = 0;
            let mut to_create = None;
            if writer.is_none() {
                *writer = state.spare.take();
                let path =
                    writer.as_ref().map(|spare| spare.path().to_owned()).unwrap_or_else(|| {
                        state.next_number += 1;
                        let path = file::path(&self.data, state.next_number);
                        to_create = Some((path.clone(), state.next_generation()));
                        path
                    });
                state.files.push(JournalFile::new(path));
            }
            // Record the members first: a write that fails may still reach the disk.
            let file = state.files.last_mut().expect("the file that is being written is listed");
            members.for_each(|member| file.add(member));
            to_create
        };
        let appended = (|| {
            if let Some((path, generation)) = to_create {
                *writer = Some(Writer::create(&*self.disk, &self.data, path, generation)?);
            }
            let writer = writer.as_mut().expect("the file was just created");
            let start = writer.bytes();
            writer.append(frame)?;
            self.stats.count(writer.bytes() - start);
            Ok(writer.bytes())
        })();
        let mut state = self.state();
        if appended.is_err() {
            state.paused_ticks = PAUSE_TICKS;
        }
        if let (Some(file), Some(writer)) = (state.files.last_mut(), &*writer) {
            file.bytes = writer.file_bytes();
        }
        let takes_more = appended.as_ref().is_ok_and(|bytes| !state.is_file_full(*bytes));
        if !takes_more {
            state.finished = writer.take().filter(|_| appended.is_ok());
            drop((state, writer));
            self.drain_later();
        }
        appended.map(drop)
    }
}
