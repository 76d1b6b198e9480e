//! Repairs a corrupt replica from the other replicas of its Raft group.
//!
//! - A closed segment is repaired online, from any replica: see [`super::segment_repair`].
//! - Other corruption quarantines the replica. [`Node::repair`] then keeps the intact prefix and,
//!   bypassing openraft, copies the vote and the rest of the log from a leader that a quorum has
//!   just confirmed. It must copy the whole log: the replica may have acked the entries that it
//!   lost, and with a shorter log it could elect a leader that lacks them. If the replica had voted
//!   in a later term than the leader's, it keeps that vote, which other nodes may never have seen.
//! - Of two voters, each is in every quorum and has every committed entry. So the other one takes the
//!   leader's place in the repair. It cannot be elected without the quarantined replica.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use tidelog_log::{self as log, Damage, DamagedFile, Log, NewEntry, Salvaged, Scrub, Scrubbed};
use tidelog_types::sync::MutexExt;
use tidelog_types::{CollectTree, LogIndex, NodeId, RaftGroupId};
use tonic::{Code, Status};
use tracing::{debug, info};

use crate::config::{SnapshotData, Vote, stored_vote};
use crate::environment::hooks::RecoveryEvent;
use crate::link::peer::Peer;
use crate::link::read_log::LogStream;
use crate::link::read_records::copy_snapshot;
use crate::node::{Node, Shared};
use crate::store::completion;
use crate::store::space_budget::{NoSpace, Reservation, Work};

/// The number of log bytes that a repair checks for corruption at a time.
const SCRUB_BYTES: usize = 1024 * 1024;

/// Why a repair failed. A retry continues where it stopped.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// No other replica could supply the entries. Holds the reason from the last attempt.
    #[error("cannot repair from another replica: {0}")]
    NoHelp(String),
    /// The other replicas have already deleted the entries.
    #[error("the other replicas have already deleted the entries that the repair needs: {0}")]
    GivenUp(String),
    /// An operation on the local log failed.
    #[error("cannot update the local log")]
    Log(#[from] log::Error),
    /// The local log cannot be opened.
    #[error("cannot open the local log")]
    Open(#[from] log::OpenError),
    /// The disk or a thread failed.
    #[error("{0}")]
    Io(#[from] std::io::Error),
    /// The copy does not fit on the disk yet.
    #[error(transparent)]
    NoSpace(#[from] NoSpace),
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

/// The amount of data that a repair copied from another replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RepairStats {
    /// The number of entries.
    pub entries: u64,
    /// The total size of the copied entries' bodies, in bytes.
    pub bytes: u64,
}

impl Node {
    /// Repairs the log of a quarantined replica so that it can be opened again. The replica must be
    /// closed.
    ///
    /// # Errors
    /// See [`RepairError`].
    pub async fn repair(
        &self,
        group: RaftGroupId,
        voters: &[NodeId],
    ) -> Result<RepairStats, RepairError> {
        let repaired = self.repair_from_leader(group, voters).await;
        self.shared.record_repair(group, repaired.as_ref().err());
        repaired
    }

    async fn repair_from_leader(
        &self,
        group: RaftGroupId,
        voters: &[NodeId],
    ) -> Result<RepairStats, RepairError> {
        let shared = &self.shared;
        let _guard = RepairGuard::take(shared, group)?;
        if let Some(hooks) = shared.peers.hooks() {
            hooks.record(RecoveryEvent::RepairAttempt { node: self.id(), group });
        }
        let env = self.shared.log_env();
        if shared.blocking(move || Log::is_behind(&env, group)).await?? {
            return self.catch_up(group, voters).await;
        }
        if voters.iter().all(|voter| *voter == self.id()) {
            // No other voter can supply the entries, so leave the only copy untouched. The read
            // error that quarantined it may be temporary.
            return Err(RepairError::NoHelp("the Raft group has no other voter".to_owned()));
        }
        // Without a leader, leave the files untouched too, so that an operator can restore them.
        let peer = self.find_leader(group, voters).await?;
        let (env, config) = (self.shared.log_env(), self.commands_log_config());
        let salvaged = shared.blocking(move || Log::salvage(&env, group, &config)).await??;
        let from = match &salvaged {
            Salvaged::Prefix(log) => log.log_tail().next_index(),
            Salvaged::Nothing => LogIndex::ZERO,
        };
        let reading = LogStream::for_repair(&peer, group, from).await;
        let mut reading =
            reading.map_err(|status| RepairError::NoHelp(status.message().to_owned()))?;
        self.follow_vote(group, reading.vote.as_ref()).await?;
        let with_records = reading.start.take_if(|start| !start.segments.is_empty());
        let log = match (reading.start.take(), salvaged) {
            (None, Salvaged::Prefix(log)) => log,
            // If the leader sent a snapshot, it has deleted the entries before it. We don't need
            // those entries either, so start from the snapshot.
            (start, _) => {
                let (env, config) = (self.shared.log_env(), self.commands_log_config());
                let start = start.map(|start| start.checkpoint);
                shared
                    .blocking(move || Log::begin_again(&env, group, &config, start.as_ref()))
                    .await??
            }
        };
        let filled = async {
            let mut space = self.reserve(&log, &reading, voters).await?;
            let Some(snapshot) = with_records else {
                return self.complete(&log, reading, voters, &mut space).await;
            };
            let snapshot = SnapshotData { segment_bytes: reading.log_bytes, ..snapshot };
            // The stream would occupy the leader for as long as the copy takes.
            drop(reading);
            self.copy_whole(&log, &peer, snapshot, voters, &mut space).await
        };
        let filled = filled.await;
        // Close the log, so that it can be reopened safely.
        shared.blocking(move || log.retire()).await?;
        filled
    }

    /// Returns the voter that a quorum confirms as the leader, or the only other voter.
    async fn find_leader(
        &self,
        group: RaftGroupId,
        voters: &[NodeId],
    ) -> Result<Arc<Peer>, RepairError> {
        let mut responses = Vec::new();
        for voter in voters.iter().filter(|voter| **voter != self.id()) {
            let peer = self.shared.peers.get(*voter);
            match LogStream::for_repair(&peer, group, LogIndex(u64::MAX)).await {
                Ok(mut empty) => return Ok(empty.next().await.map(|_| peer)?),
                Err(status) => {
                    responses.push(format!("broker {}: {}", voter.broker, status.message()))
                }
            }
        }
        Err(RepairError::NoHelp(format!("found no leader ({})", responses.join("; "))))
    }

    /// Connects to the nodes that have connected to this node but are not in its broker registry.
    /// The connections last until the next [`Node::set_addresses`]. While the local metadata log is
    /// corrupt, this is the only way to find brokers that joined recently, and one of them may be
    /// the leader.
    pub fn connect_to_callers(&self) {
        self.shared.peers.connect_to_callers();
    }

    /// Saves the leader's term and node id (`vote`) as this replica's vote, just as an append
    /// request from the leader would. If this replica has already voted in a later term, it keeps
    /// that vote instead.
    ///
    /// Copying the leader's log is safe even then. The later term had no leader before this replica
    /// was quarantined, or one of that leader's voters would have refused to confirm the current
    /// leader. So the current leader's log has everything that this replica acked. This replica
    /// also honors its later vote, because it acks nothing to the current leader. That leader
    /// learns of the later term when this replica rejoins.
    pub(in crate::node) async fn follow_vote(
        &self,
        group: RaftGroupId,
        vote: Option<&Vote>,
    ) -> Result<(), RepairError> {
        let vote = vote.map(stored_vote);
        let vote = vote.ok_or_else(|| {
            RepairError::NoHelp(
                "the leader's response does not confirm that it was elected".to_owned(),
            )
        })?;
        let votes = &self.shared.votes;
        let held = votes.get(group).and_then(|record| record.vote);
        // If our stored vote supersedes the leader's, keep ours. Write it again anyway, because an
        // earlier repair attempt may have failed to sync it.
        let vote = held.filter(|held| !vote.may_replace(held)).unwrap_or(vote);
        let (done, saved) = completion::channel();
        votes.save_vote(group, vote, done);
        Ok(saved.await?)
    }

    /// Reserves what `log` lacks of the leader's. If that does not fit, and a majority is complete
    /// without this replica, deletes the files that were set aside, so that the next attempt may fit.
    async fn reserve(
        &self,
        log: &Arc<Log>,
        leader: &LogStream,
        voters: &[NodeId],
    ) -> Result<Reservation, RepairError> {
        let group = log.group();
        let mut space = self.shared.budget.open(group, Work::Repair);
        let Err(refusal) = space.resize(leader.log_bytes.saturating_sub(log.bytes())) else {
            return Ok(space);
        };
        let ask = |voter: &NodeId| {
            let peer = self.shared.peers.get(*voter);
            async move { LogStream::is_complete(&peer, group, LogIndex::ZERO).await }
        };
        let answers = join_all(voters.iter().filter(|voter| **voter != self.id()).map(ask)).await;
        if answers.into_iter().filter(|is_complete| *is_complete).count() * 2 > voters.len() {
            let log = Arc::clone(log);
            self.shared.blocking(move || log.remove_set_aside()).await??;
        }
        Err(refusal.into())
    }

    /// Replaces the log with the records of the leader's snapshot and the entries after it.
    async fn copy_whole(
        &self,
        log: &Arc<Log>,
        leader: &Peer,
        snapshot: SnapshotData,
        voters: &[NodeId],
        space: &mut Reservation,
    ) -> Result<RepairStats, RepairError> {
        let copy =
            copy_snapshot(leader, &*self.shared.env.executor, log, &snapshot, &mut None, space)
                .await?;
        self.shared.blocking(move || copy.finish(snapshot.checkpoint)?.install()).await??;
        let bytes = log.bytes();
        let reading = LogStream::for_repair(leader, log.group(), log.first_index()).await?;
        if reading.start.is_some() {
            return Err(RepairError::NoHelp("the leader has taken a newer snapshot".to_owned()));
        }
        self.follow_vote(log.group(), reading.vote.as_ref()).await?;
        let entries = self.complete(log, reading, voters, space).await?;
        Ok(RepairStats { bytes: entries.bytes + bytes, ..entries })
    }

    /// Appends the entries that the leader streams through `reading`, and verifies the whole log.
    async fn complete(
        &self,
        log: &Arc<Log>,
        reading: LogStream,
        voters: &[NodeId],
        space: &mut Reservation,
    ) -> Result<RepairStats, RepairError> {
        let first = if reading.keeps_records { LogIndex::ZERO } else { reading.first };
        let copied = self.append_all(log, Vec::new(), reading, space).await?;
        space.resize(0)?;
        self.forget_before(log, first).await?;
        let repaired = self.scrub_and_repair(log, &voters.iter().copied().collect_tree()).await;
        if matches!(&repaired, Err(RepairError::GivenUp(_))) {
            // The other replicas have deleted the start of a corrupt segment, so it cannot be
            // repaired. Discard the local log, so that the next attempt copies all of it again.
            self.discard(log).await?;
        }
        repaired?;
        let (whole, group) = (Arc::clone(log), log.group());
        self.shared.blocking(move || whole.finish_salvage()).await??;
        self.shared.scrubber.counters.repaired();
        info!(%group, entries = copied.entries, bytes = copied.bytes, "replica repaired");
        Ok(copied)
    }

    /// Appends the entries in `first` and then all remaining entries that another replica streams
    /// through `reading`. If the local log diverges from that replica's, it is discarded.
    pub(in crate::node) async fn append_all(
        &self,
        log: &Arc<Log>,
        first: Vec<NewEntry>,
        mut reading: LogStream,
        space: &mut Reservation,
    ) -> Result<RepairStats, RepairError> {
        let mut copied = RepairStats::default();
        let mut next = Some(first);
        while let Some(entries) = next {
            copied.entries += entries.len() as u64;
            let bytes =
                entries.iter().flat_map(|entry| &entry.body).map(|part| part.len() as u64).sum();
            space.cover(bytes)?;
            copied.bytes += bytes;
            let (done, flushed) = completion::channel();
            if let Err(err) = log.append(entries, done) {
                // The local log diverges from the leader's, so its conflicting entries were never
                // committed.
                debug!(group = %log.group(), %err, "the local log diverges from the leader's: discarding it");
                self.discard(log).await?;
                return Err(err.into());
            }
            flushed.await?;
            space.spend(bytes);
            next = reading.next().await?;
        }
        let end = log.log_tail().next_index();
        if end > reading.end {
            // Our log is longer than the leader's. The extra entries came from an earlier leader
            // and were never committed.
            self.discard(log).await?;
            let reason =
                format!("the local log ends at {end}, but the leader's ends at {}", reading.end);
            return Err(RepairError::NoHelp(format!("{reason}; discarded the local log")));
        }
        if end < reading.end {
            return Err(RepairError::NoHelp("received only part of the leader's log".to_owned()));
        }
        Ok(copied)
    }

    /// Deletes the local segments before `first`, the first index that the leader still has. They
    /// are no longer needed, and the leader could not supply their entries for a repair.
    async fn forget_before(&self, log: &Arc<Log>, first: LogIndex) -> Result<(), RepairError> {
        let Some(upto) = first.0.checked_sub(1).map(LogIndex) else { return Ok(()) };
        let log = Arc::clone(log);
        Ok(self.shared.blocking(move || log.purge(upto)).await??)
    }

    /// Verifies the whole log and repairs any corruption in its older segments, which are not read
    /// when a log is opened.
    async fn scrub_and_repair(
        &self,
        log: &Arc<Log>,
        voters: &BTreeSet<NodeId>,
    ) -> Result<(), RepairError> {
        let mut pass = Scrub::new(Arc::clone(log));
        loop {
            let step = move || {
                let stepped = pass.step(SCRUB_BYTES);
                (pass, stepped)
            };
            let (back, stepped) = self.shared.blocking(step).await?;
            pass = back;
            match stepped? {
                Scrubbed::Clean(_) | Scrubbed::Blanked(_) => {}
                Scrubbed::Over => return Ok(()),
                Scrubbed::Damaged(Damage { segment, place: DamagedFile::FirstStart, .. })
                    if self.shared.restore_checkpoint(log, segment).await => {}
                Scrubbed::Damaged(Damage { segment, place: DamagedFile::Start, .. }) => {
                    let log = Arc::clone(log);
                    let forget = move || log.remove_checkpoint(segment);
                    self.shared.blocking(forget).await??;
                }
                Scrubbed::Damaged(Damage {
                    segment,
                    place: DamagedFile::Entries,
                    is_last: false,
                    ..
                }) => {
                    self.shared.repair_segment(log, segment, voters).await?;
                }
                // The repair began by truncating the log to its intact part, so this corruption is
                // new. Leave it to the next repair attempt.
                Scrubbed::Damaged(Damage { reason, .. }) => {
                    return Err(RepairError::NoHelp(reason));
                }
            }
        }
    }

    /// Moves all of the log's files out of the way, so that the next repair attempt starts with an
    /// empty log.
    async fn discard(&self, log: &Arc<Log>) -> Result<(), RepairError> {
        let (env, group) = (self.shared.log_env(), log.group());
        let discard = move || Log::set_aside(&env, group);
        Ok(self.shared.blocking(discard).await??)
    }
}

/// The exclusive right to repair a Raft group's log. It is released on drop.
pub(in crate::node) struct RepairGuard<'a> {
    shared: &'a Shared,
    group: RaftGroupId,
}

impl<'a> RepairGuard<'a> {
    pub(in crate::node) fn take(
        shared: &'a Shared,
        group: RaftGroupId,
    ) -> Result<Self, RepairError> {
        if shared.groups().contains_key(&group) {
            return Err(RepairError::NoHelp("the local replica is still running".to_owned()));
        }
        if !shared.repairing.locked().insert(group) {
            return Err(RepairError::NoHelp("the replica is already being repaired".to_owned()));
        }
        Ok(Self { shared, group })
    }
}

impl Drop for RepairGuard<'_> {
    fn drop(&mut self) {
        self.shared.repairing.locked().remove(&self.group);
    }
}
