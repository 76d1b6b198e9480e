//! Replicas whose machine has lost power while their acks ran ahead of its disk.
//!
//! Such a replica may lack the end of what it has acked, so it takes part in nothing before it has caught up,
//! below the engine, with a leader that a quorum has confirmed since then: all that was acked is there.
//!
//! If a majority of a group has lost power at once, nobody can lead. Then records may be lost: that is what the
//! topic's durability says. But no more than need be: once every voter can be asked, the longest log is the one
//! that all go on with.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use openraft::EntryPayload;
use tidelog_log::{self as log, GroupRecord, Log, NewEntry, Salvaged, is_full};
use tidelog_types::{GroupId, LogIndex, LogPosition, NodeId, canary};
use tracing::{info, warn};

use super::{Error, Node, Refilled, RepairError};
use crate::config::Members;
use crate::executor;
use crate::link::peer::Peer;
use crate::link::reading::LogReading;
use crate::membership;
use crate::store::entry::from_log;

/// How much of a log is read at a time in search of its members.
const SEARCH_BYTES: usize = 1024 * 1024;

/// The file that tells in which life of the operating system the node ran last.
const LIFE: &str = "node.boot";

/// What it holds after a stop that left nothing unsynced.
const STOPPED: &[u8] = b"stopped";

/// Logs that are open though their replicas are out: others may ask how far they are.
#[derive(Debug, Default)]
pub(super) struct Behind(Mutex<BTreeMap<GroupId, Arc<Log>>>);

impl Behind {
    pub(super) fn find(&self, group: GroupId) -> Option<Arc<Log>> {
        self.logs().get(&group).cloned()
    }

    /// Ends all work on a log, if it is open; blocks.
    fn close(&self, group: GroupId) {
        let log = self.logs().remove(&group);
        if let Some(log) = log {
            log.retire();
        }
    }

    fn logs(&self) -> MutexGuard<'_, BTreeMap<GroupId, Arc<Log>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Node {
    /// Finds out whether the machine has lost power since this node last ran. If so, logs whose acks ran
    /// ahead of the disk do not open before they have caught up. Before any group is opened.
    pub(super) async fn begin_life(&self) -> Result<(), Error> {
        let (env, boot) = (self.log_env(), self.shared.env.boot.clone());
        let path = self.shared.config.data_dir.join(LIFE);
        let begin = move || -> Result<usize, log::OpenError> {
            let io = |err| log::OpenError::Io { action: "write", path: path.clone(), source: err };
            let last = log::disk::read_all(&*env.disk, &path).unwrap_or_default();
            let mut behind = 0;
            if last != boot.as_bytes() && last != STOPPED && !canary!(PowerLossForgotten) {
                let groups = env.votes.groups().into_iter();
                for (group, _) in groups.filter(|(_, record)| record.runs_ahead && !record.deleted)
                {
                    Log::mark_behind(&env, group)?;
                    behind += 1;
                }
            }
            if last != boot.as_bytes() {
                match log::disk::replace(&*env.disk, &path, boot.as_bytes()) {
                    // Without the file a power loss is assumed, and that is safe.
                    Err(err) if is_full(&err) => {
                        forget_life(&*env.disk, &path).map_err(io)?;
                    }
                    written => written.map_err(io)?,
                }
            }
            Ok(behind)
        };
        let begun = executor::run(&*self.shared.env.executor, begin).await?;
        match begun.map_err(|source| Error::Log { what: "the node".to_owned(), source })? {
            0 => {}
            groups => warn!(groups, "power was lost: replicas whose acks ran ahead must catch up"),
        }
        Ok(())
    }

    /// Notes that nothing is unsynced of what ran ahead, if so. `logs` are all that were open: nobody uses them
    /// any more.
    pub(super) async fn end_life(&self, logs: Vec<Arc<Log>>) {
        if !is_all_synced(&logs, &self.shared.votes.groups()) {
            return;
        }
        let (disk, path) =
            (Arc::clone(&self.shared.env.disk), self.shared.config.data_dir.join(LIFE));
        let note = move || log::disk::replace(&*disk, &path, STOPPED);
        if let Err(err) = executor::run(&*self.shared.env.executor, note).await.and_then(|it| it) {
            info!(%err, "that all is synced is not noted");
        }
    }

    /// Has a log catch up that lacks nothing but an end which it may have acked.
    pub(super) async fn catch_up(
        &self,
        group: GroupId,
        voters: &[NodeId],
    ) -> Result<Refilled, RepairError> {
        let log = self.open_behind(group).await?;
        let last = log.frontier().last;
        // Its last entry is compared: another log may have another one there.
        let from = last.map_or(LogIndex::ZERO, |last| last.index).max(log.first_index());

        // Members may have changed without a word to whoever names the voters.
        let configs =
            self.configs_of(&log).await?.unwrap_or_else(|| vec![voters.iter().copied().collect()]);
        let mut others: BTreeSet<NodeId> =
            configs.iter().flatten().chain(voters).copied().collect();
        others.remove(&self.id());
        for voter in &others {
            let peer = self.shared.peers.get(*voter);
            // Whoever does not lead refuses.
            let Ok(reading) = LogReading::open(&peer, group, from, None).await else { continue };
            if reading.start.is_some() {
                self.close_behind(group).await?;
                let env = self.log_env();
                let mark = move || Log::mark_damaged(&env, group);
                executor::run(&*self.shared.env.executor, mark).await??;
                let reason = "the leader's log begins later: all of it is fetched".to_owned();
                return Err(RepairError::NoHelp(reason));
            }
            self.follow_vote(group, reading.vote.as_ref()).await?;
            return self.take_end(&log, &peer, reading, None).await;
        }
        let Some((node, last)) = self.furthest(group, last, &others, &configs).await? else {
            warn!(%group, ?last, "a majority has lost power: the group goes on with the log here");
            self.finish(&log).await?;
            return Ok(Refilled::default());
        };
        warn!(%group, %node, ?last, "a majority has lost power: the group goes on with another's log");
        let peer = self.shared.peers.get(node);
        let until = Some(last.index.next());
        let reading = LogReading::open(&peer, group, from, until).await?;
        self.take_end(&log, &peer, reading, until).await
    }

    /// The voters of a group by its log: two sets of them while they change, of each of which a majority is needed.
    /// `None` if it does not tell.
    async fn configs_of(
        &self,
        log: &Arc<Log>,
    ) -> Result<Option<Vec<BTreeSet<NodeId>>>, RepairError> {
        let log = Arc::clone(log);
        let find = move || -> io::Result<Option<Members>> {
            let start = log.newest_start().map_err(io::Error::other)?;
            let mut next = start.as_ref().map_or(log.first_index(), |start| start.index);
            let stored = start.map(|start| membership::decode_stored(&mut &start.machine[..]));
            let stored = stored.transpose().map_err(io::Error::other)?;
            let mut members = stored.map(|stored| stored.membership().clone());
            let end = log.frontier().next_index();
            while next < end {
                for entry in log.load(next..end, SEARCH_BYTES).map_err(io::Error::other)? {
                    next = entry.header.position.index.next();
                    if entry.header.kind == log::Kind::Membership {
                        let entry = from_log(entry)?;
                        if let EntryPayload::Membership(found) = entry.payload {
                            members = Some(found);
                        }
                    }
                }
            }
            Ok(members)
        };
        let members = executor::run(&*self.shared.env.executor, find).await??;
        Ok(members.map(|members| members.get_joint_config().clone()).filter(|all| !all.is_empty()))
    }

    async fn open_behind(&self, group: GroupId) -> Result<Arc<Log>, RepairError> {
        if let Some(log) = self.shared.behind.find(group) {
            return Ok(log);
        }
        let (env, config) = (self.log_env(), self.commands_log_config());
        let open = move || -> Result<Option<Arc<Log>>, log::OpenError> {
            let salvaged = Log::salvage(&env, group, &config)?;
            // Damage may have been met, too: then more is missing than the end.
            Ok(match salvaged {
                Salvaged::Prefix(log) if Log::is_behind(&env, group)? => Some(log),
                _ => None,
            })
        };
        let opened = executor::run(&*self.shared.env.executor, open).await??;
        let log =
            opened.ok_or_else(|| RepairError::NoHelp("the log is damaged, too".to_owned()))?;
        self.shared.behind.logs().insert(group, Arc::clone(&log));
        Ok(log)
    }

    /// Closes a log that was opened to catch up, if it is open.
    pub(super) async fn close_behind(&self, group: GroupId) -> io::Result<()> {
        if self.shared.behind.find(group).is_none() {
            return Ok(());
        }
        let shared = Arc::clone(&self.shared);
        executor::run(&*self.shared.env.executor, move || shared.behind.close(group)).await
    }

    /// Takes what another replica has behind the last entry here, up to `until`, and declares the log whole.
    ///
    /// Nothing is cut off that the other one has as well: until the rest is here, this copy may be needed. Only
    /// where the two differ the log here is cut, to what is known to be committed, which is the same everywhere.
    async fn take_end(
        &self,
        log: &Arc<Log>,
        peer: &Peer,
        mut reading: LogReading,
        until: Option<LogIndex>,
    ) -> Result<Refilled, RepairError> {
        let (group, held) = (log.group(), log.frontier());
        let mut first = Vec::new();
        if let Some(last) = held.last {
            first = reading.next().await?.unwrap_or_default();
            let is_held =
                |entry: &NewEntry| entry.position == last && entry.expect_chain == Some(held.chain);
            if first.first().is_some_and(is_held) {
                first.remove(0);
            } else {
                let commit = self.shared.votes.get(group).and_then(|record| record.commit);
                let committed = commit.max(log.newest_start_position()).min(Some(last));
                let from = committed.map_or(LogIndex::ZERO, |last| last.index.next());
                let from = from.max(log.first_index());
                reading = LogReading::open(peer, group, from, until).await?;
                first.clear();
                let (cut, last) = (Arc::clone(log), from.0.checked_sub(1).map(LogIndex));
                let cut = move || cut.truncate_after(last);
                executor::run(&*self.shared.env.executor, cut).await??;
            }
        }
        if until.is_some_and(|until| reading.end != until) {
            return Err(RepairError::NoHelp("the longest log was cut meanwhile".to_owned()));
        }
        let refilled = match self.append_all(log, first, reading).await {
            Ok(refilled) => refilled,
            Err(err) => {
                // It is open no more where its history was another one.
                self.close_behind(group).await?;
                return Err(err);
            }
        };
        self.finish(log).await?;
        Ok(refilled)
    }

    async fn finish(&self, log: &Arc<Log>) -> Result<(), RepairError> {
        let whole = Arc::clone(log);
        executor::run(&*self.shared.env.executor, move || whole.finish_salvage()).await??;
        Ok(self.close_behind(log.group()).await?)
    }

    /// Who else has a longer log than the one here, which ends at `mine`; `None`: nobody.
    ///
    /// # Errors
    /// A voter cannot be asked that is not lost for good, or enough of them are in service to elect a leader.
    async fn furthest(
        &self,
        group: GroupId,
        mine: Option<LogPosition>,
        others: &BTreeSet<NodeId>,
        configs: &[BTreeSet<NodeId>],
    ) -> Result<Option<(NodeId, LogPosition)>, RepairError> {
        let lost = self.lost();
        let mut serving = BTreeSet::new();
        let mut best = None;
        for voter in others {
            if lost.contains(voter) {
                continue;
            }
            let standings = self.survey(*voter, &BTreeSet::new(), None, &[group]).await;
            let standings = standings.map_err(|err| RepairError::NoHelp(err.to_string()))?;
            let standing = standings.get(&group).ok_or_else(|| {
                RepairError::NoHelp(format!("{voter} does not tell how far its replica is"))
            })?;
            // It is damaged, or not open yet: it may hold more than all others.
            if standing.is_out && !standing.is_behind {
                return Err(RepairError::NoHelp(format!("what {voter} holds is not known yet")));
            }
            if !standing.is_out {
                serving.insert(*voter);
            }
            if standing.last > best.map_or(mine, |(_, last)| Some(last)) {
                best = standing.last.map(|last| (*voter, last));
            }
        }
        if configs.iter().all(|voters| voters.intersection(&serving).count() * 2 > voters.len()) {
            return Err(RepairError::NoHelp("no leader has been elected yet".to_owned()));
        }
        Ok(best)
    }
}

/// Whether everything is on stable storage of each log that runs ahead; `false` where none does.
fn is_all_synced(open: &[Arc<Log>], groups: &[(GroupId, GroupRecord)]) -> bool {
    let is_synced = |log: &&Arc<Log>| log.unsynced() == 0 && log.poisoned().is_none();
    let synced: BTreeSet<GroupId> = open.iter().filter(is_synced).map(|log| log.group()).collect();
    let mut ahead = groups.iter().filter(|(_, it)| it.runs_ahead && !it.deleted).peekable();
    // One that was not open may have been left unsynced by the process before this one.
    ahead.peek().is_some() && ahead.all(|(group, _)| synced.contains(group))
}

fn forget_life(disk: &dyn log::disk::Disk, path: &std::path::Path) -> io::Result<()> {
    match disk.remove_file(path) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => {}
        removed => removed?,
    }
    path.parent().map_or(Ok(()), |dir| disk.sync_dir(dir))
}
