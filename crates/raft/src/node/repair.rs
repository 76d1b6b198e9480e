//! Bringing back what a replica has lost to damage, from the other replicas of its group.
//!
//! - A closed segment is mended while the group goes on, with entries of any replica: the chain vouches
//!   for them ([`Log::mend`]).
//! - Damage elsewhere takes the replica out of its group. Then [`Node::refill`] keeps what is whole and
//!   does below the engine what a leader's append would do: it takes over the vote of a leader that a
//!   quorum has just confirmed, and all that this leader holds. It must be all: the replica may have
//!   acked what it has lost, so that a shorter log here could elect a leader that lacks it. A vote for
//!   a later term than the leader's is kept: it may never have won, and then nobody else knows of it.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError};

use tidelog_log as log;
use tidelog_log::{Damage, DamagedFile, Log, Mending, NewEntry, Salvaged, Scrub, Scrubbed};
use tidelog_types::{GroupId, LogIndex, NodeId};
use tokio::sync::oneshot;
use tonic::{Code, Status};
use tracing::{debug, info};

use super::{Kind, Node, Shared};
use crate::config::{Vote, stored_vote};
use crate::executor;
use crate::link::reading::LogReading;

/// Bytes that are read again at a time.
const SCRUB_BYTES: usize = 1024 * 1024;

/// Why a log is not whole again. Trying again goes on where it was.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RepairError {
    /// None of the other replicas could help; the last one's reason.
    #[error("no other replica can help: {0}")]
    NoHelp(String),
    /// None of the other replicas has it any more.
    #[error("all other replicas have given it up: {0}")]
    GivenUp(String),
    /// The log here refuses.
    #[error("log here")]
    Log(#[from] log::Error),
    /// The log here does not open.
    #[error("log here")]
    Open(#[from] log::OpenError),
    /// The disk or a thread failed.
    #[error("{0}")]
    Io(#[from] std::io::Error),
}

impl From<Status> for RepairError {
    fn from(status: Status) -> Self {
        let reason = status.message().to_owned();
        match status.code() {
            Code::OutOfRange => Self::GivenUp(reason),
            _ => Self::NoHelp(reason),
        }
    }
}

/// What came from another replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Refilled {
    /// Entries.
    pub entries: u64,
    /// Bytes of their bodies.
    pub bytes: u64,
}

impl Node {
    /// Makes the log of a quarantined replica whole again; it can be opened then. The group must not be
    /// open here.
    ///
    /// # Errors
    /// See [`RepairError`].
    pub async fn refill(&self, group: GroupId, voters: &[NodeId]) -> Result<Refilled, RepairError> {
        let shared = &self.shared;
        let _turn = Turn::take(shared, group)?;
        let (env, config) = (self.log_env(), self.commands_log_config());
        let look = {
            let env = env.clone();
            move || Log::is_behind(&env, group)
        };
        if executor::run(&*shared.env.executor, look).await?? {
            return self.catch_up(group, voters).await;
        }
        if voters.iter().all(|voter| *voter == self.id()) {
            // What is here is all there is: it stays as it is. A disk that could not be read may come round.
            return Err(RepairError::NoHelp("the group has no other voter".to_owned()));
        }
        let salvage = {
            let (env, config) = (env.clone(), config.clone());
            move || Log::salvage(&env, group, &config)
        };
        let mut salvaged = executor::run(&*shared.env.executor, salvage).await??;
        let mut problem = String::new();
        for voter in voters.iter().filter(|voter| **voter != self.id()) {
            let from = match &salvaged {
                Salvaged::Prefix(log) => log.frontier().next_index(),
                Salvaged::Nothing => LogIndex::ZERO,
            };
            let peer = shared.peers.get(*voter);
            let mut reading = match LogReading::open(&peer, group, from, None).await {
                Ok(reading) => reading,
                Err(status) => {
                    problem = format!("{voter}: {}", status.message());
                    continue;
                }
            };
            self.follow_vote(group, reading.vote.as_ref()).await?;
            let begin = match (reading.start.take(), salvaged) {
                // The leader has nothing of before its start point, so neither need this replica.
                (Some(start), _) => Some(Some(start)),
                (None, Salvaged::Nothing) => Some(None),
                (None, Salvaged::Prefix(log)) => return self.fill(&log, reading, voters).await,
            };
            let start = begin.flatten();
            let (env, config) = (env.clone(), config.clone());
            let begin = move || Log::begin_again(&env, group, &config, start.as_ref());
            let log = executor::run(&*shared.env.executor, begin).await??;
            return self.fill(&log, reading, voters).await;
        }
        drop(std::mem::replace(&mut salvaged, Salvaged::Nothing));
        Err(RepairError::NoHelp(problem))
    }

    /// Dials the nodes that have called this one, too, until [`Node::set_addresses`] says otherwise: while its metadata are
    /// damaged it knows in no other way of those that joined later, and one of them may lead.
    pub fn call_back(&self) {
        self.shared.peers.call_back();
    }

    /// Takes the leader's vote over, as its append would, unless the one here is for a later term.
    ///
    /// Then nobody was elected in that term before this replica stepped out: one of its voters would have
    /// refused to confirm the leader that gives us its log. So whatever this replica has acked is in that
    /// log. What it promised stands: it acks nothing to that leader, which hears of the later term as soon
    /// as the replica takes part again.
    pub(super) async fn follow_vote(
        &self,
        group: GroupId,
        vote: Option<&Vote>,
    ) -> Result<(), RepairError> {
        let vote = vote.filter(|vote| vote.is_committed()).map(stored_vote);
        let vote =
            vote.ok_or_else(|| RepairError::NoHelp("an answer without a vote".to_owned()))?;
        let votes = &self.shared.votes;
        let held = votes.get(group).and_then(|record| record.vote);
        // Also one that is held already: an earlier try may have left it in memory only.
        let vote = held.filter(|held| !vote.may_replace(held)).unwrap_or(vote);
        let (done, saved) = oneshot::channel();
        votes.save_vote(group, vote, Box::new(move |result| drop(done.send(result))));
        settled(saved.await)
    }

    /// Appends all that comes, and declares the log whole. Whoever opens it then finds nobody else at work there.
    async fn fill(
        &self,
        log: &Arc<Log>,
        reading: LogReading,
        voters: &[NodeId],
    ) -> Result<Refilled, RepairError> {
        let filled = self.complete(log, reading, voters).await;
        let over = Arc::clone(log);
        executor::run(&*self.shared.env.executor, move || over.retire()).await?;
        filled
    }

    async fn complete(
        &self,
        log: &Arc<Log>,
        reading: LogReading,
        voters: &[NodeId],
    ) -> Result<Refilled, RepairError> {
        let first = reading.first;
        let refilled = self.append_all(log, Vec::new(), reading).await?;
        self.forget_before(log, first).await?;
        let mended = self.mend_all(log, &voters.iter().copied().collect()).await;
        if matches!(&mended, Err(RepairError::GivenUp(_))) {
            // A segment here of which the others have no more than the end.
            self.discard(log).await?;
        }
        mended?;
        let (whole, group) = (Arc::clone(log), log.group());
        executor::run(&*self.shared.env.executor, move || whole.finish_salvage()).await??;
        self.shared.scrubber.counters.repaired();
        info!(%group, entries = refilled.entries, bytes = refilled.bytes, "a replica is whole again");
        Ok(refilled)
    }

    /// Appends `first` and all that comes. Where another history is found here, it is set aside.
    pub(super) async fn append_all(
        &self,
        log: &Arc<Log>,
        first: Vec<NewEntry>,
        mut reading: LogReading,
    ) -> Result<Refilled, RepairError> {
        let mut refilled = Refilled::default();
        let mut next = Some(first);
        while let Some(entries) = next {
            refilled.count(&entries);
            let (done, flushed) = oneshot::channel();
            let appended = log.append(entries, Box::new(move |result| drop(done.send(result))));
            if let Err(err) = appended {
                // The entries here are not the leader's: none of them was ever committed for good.
                debug!(group = %log.group(), %err, "another history is left here, it begins anew");
                self.discard(log).await?;
                return Err(err.into());
            }
            settled(flushed.await)?;
            next = reading.next().await?;
        }
        let end = log.frontier().next_index();
        if end > reading.end {
            // Of a leader that was, and never committed: this one has all that was.
            self.discard(log).await?;
            let reason = format!("the log here ends at {end}, the leader's at {}", reading.end);
            return Err(RepairError::NoHelp(format!("{reason}: it begins anew")));
        }
        if end < reading.end {
            return Err(RepairError::NoHelp("the leader's log came cut short".to_owned()));
        }
        Ok(refilled)
    }

    /// Drops the segments of which the leader has nothing any more: nobody could mend them, and nobody needs them.
    async fn forget_before(&self, log: &Arc<Log>, first: LogIndex) -> Result<(), RepairError> {
        let Some(upto) = first.0.checked_sub(1).map(LogIndex) else { return Ok(()) };
        let log = Arc::clone(log);
        Ok(executor::run(&*self.shared.env.executor, move || log.purge(upto)).await??)
    }

    /// Reads the whole log, and mends what recovery does not look at.
    async fn mend_all(&self, log: &Arc<Log>, voters: &BTreeSet<NodeId>) -> Result<(), RepairError> {
        let mut pass = Scrub::new(Arc::clone(log));
        loop {
            let step = move || {
                let stepped = pass.step(SCRUB_BYTES);
                (pass, stepped)
            };
            let (back, stepped) = executor::run(&*self.shared.env.executor, step).await?;
            pass = back;
            match stepped? {
                Scrubbed::Clean(_) | Scrubbed::Blanked(_) => {}
                Scrubbed::Over => return Ok(()),
                Scrubbed::Damaged(Damage { segment, place: DamagedFile::Start, .. }) => {
                    let log = Arc::clone(log);
                    let forget = move || log.forget_start(segment);
                    executor::run(&*self.shared.env.executor, forget).await??;
                }
                Scrubbed::Damaged(Damage {
                    segment,
                    place: DamagedFile::Entries,
                    is_last: false,
                    ..
                }) => {
                    self.shared.mend(log, segment, voters).await?;
                }
                // Damaged since it was salvaged: the next try sees to it.
                Scrubbed::Damaged(Damage { reason, .. }) => {
                    return Err(RepairError::NoHelp(reason));
                }
            }
        }
    }

    /// Sets everything aside: the next try begins with nothing.
    async fn discard(&self, log: &Arc<Log>) -> Result<(), RepairError> {
        let (env, group) = (self.log_env(), log.group());
        let discard = move || Log::set_aside(&env, group);
        Ok(executor::run(&*self.shared.env.executor, discard).await??)
    }
}

/// The right to fill a group's log up, given back when dropped.
pub(super) struct Turn<'a> {
    shared: &'a Shared,
    group: GroupId,
}

impl<'a> Turn<'a> {
    pub(super) fn take(shared: &'a Shared, group: GroupId) -> Result<Self, RepairError> {
        if shared.groups().contains_key(&group) {
            return Err(RepairError::NoHelp("the group is open here".to_owned()));
        }
        let mut all = shared.refilling.lock().unwrap_or_else(PoisonError::into_inner);
        if !all.insert(group) {
            return Err(RepairError::NoHelp("it is being filled up already".to_owned()));
        }
        Ok(Self { shared, group })
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let all = &self.shared.refilling;
        all.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.group);
    }
}

impl Refilled {
    fn count(&mut self, entries: &[NewEntry]) {
        self.entries += entries.len() as u64;
        let bodies = entries.iter().flat_map(|entry| &entry.body);
        self.bytes += bodies.map(|part| part.len() as u64).sum::<u64>();
    }
}

impl Shared {
    /// Mends a closed segment of an open log with entries of whichever voter has them; says where the
    /// damaged bytes are kept.
    pub(super) async fn mend(
        &self,
        log: &Arc<Log>,
        segment: LogIndex,
        voters: &BTreeSet<NodeId>,
    ) -> Result<PathBuf, RepairError> {
        let mut problem = None;
        for voter in voters.iter().filter(|voter| **voter != self.config.node) {
            let begin = {
                let log = Arc::clone(log);
                move || log.mend(segment)
            };
            let mending = executor::run(&*self.env.executor, begin).await??;
            match self.mend_from(mending, log.group(), *voter).await {
                Ok(aside) => return Ok(aside),
                // Somebody else may still have what this one has given up.
                Err(RepairError::GivenUp(_)) if problem.is_some() => {}
                Err(err) => problem = Some(err),
            }
        }
        let alone = || RepairError::NoHelp("the group has no other voter".to_owned());
        Err(problem.unwrap_or_else(alone))
    }

    async fn mend_from(
        &self,
        mut mending: Mending,
        group: GroupId,
        voter: NodeId,
    ) -> Result<PathBuf, RepairError> {
        while !mending.wanted().is_empty() {
            let wanted = mending.wanted();
            let peer = self.peers.get(voter);
            let mut reading =
                LogReading::open(&peer, group, wanted.start, Some(wanted.end)).await?;
            self.has_what_tombstones_need(&mending, group, voter, &reading)?;
            while let Some(entries) = reading.next().await? {
                let push = move || mending.push(&entries).map(|()| mending);
                mending = executor::run(&*self.env.executor, push).await??;
            }
            if mending.wanted() == wanted {
                return Err(RepairError::NoHelp(format!("{voter} lacks entry {}", wanted.start)));
            }
        }
        Ok(executor::run(&*self.env.executor, move || mending.finish()).await??)
    }

    /// Refuses entries of a replica that has not compacted them, where tombstones may be gone that
    /// supersede what it still holds.
    fn has_what_tombstones_need(
        &self,
        mending: &Mending,
        group: GroupId,
        voter: NodeId,
        reading: &LogReading,
    ) -> Result<(), RepairError> {
        let needed = match self.groups().get(&group).map(|hosted| &hosted.kind) {
            Some(Kind::Partition(partition)) => {
                let goal = partition.progress.borrow().compaction;
                let mature = goal.mature.map_or(goal.tombstones_to, |mature| mature.offset);
                mature.min(mending.end_offset())
            }
            _ => return Ok(()),
        };
        if reading.compacted_to >= needed {
            return Ok(());
        }
        let to = reading.compacted_to;
        Err(RepairError::NoHelp(format!("{voter} has compacted up to {to} only, not {needed}")))
    }
}

fn settled(
    flushed: Result<Result<(), Arc<std::io::Error>>, oneshot::error::RecvError>,
) -> Result<(), RepairError> {
    let flushed = flushed.map_err(|_| std::io::Error::other("flusher stopped"))?;
    Ok(flushed.map_err(|err| std::io::Error::new(err.kind(), err))?)
}
