//! Recovery after a power loss, for topics that ack writes before fsync. Any start without proof
//! that the page cache has survived counts as one.
//!
//! Such a replica may have lost entries that it acked. It therefore stays out of its Raft group
//! until it has copied the rest of the log from a leader that a quorum has confirmed since the
//! restart. That leader has every committed entry. The copy bypasses openraft.
//!
//! If a majority loses power at once, no leader can be elected and acked records may be lost, as
//! the topic's durability setting allows. To lose as few as possible, the replicas wait until every
//! voter is reachable, and then all continue from the most up-to-date log. See
//! [`waits`](crate::link::waits) for what else ends that wait.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};

use openraft::EntryPayload;
use tidelog_log::disk::BOOT_FILE;
use tidelog_log::{self as log, Log, NewEntry, Salvaged, VoteRecord, is_full};
use tidelog_types::sync::MutexExt;
use tidelog_types::{CollectTree, LogIndex, LogPosition, NodeId, RaftGroupId, canary};
use tracing::{info, warn};

use super::repair::{RepairError, RepairStats};
use super::unsafe_recovery::LogStatus;
use crate::config::Members;
use crate::link::peer::Peer;
use crate::link::read_log::LogStream;
use crate::link::waits::Loss;
use crate::node::Node;
use crate::node::error::Error;
use crate::store::entry::from_log;
use crate::store::membership_codec;
use crate::store::space_budget::Work;

/// The read size when scanning a log for membership entries.
const SEARCH_BYTES: usize = 1024 * 1024;

/// The value that `BOOT_FILE` holds after a clean shutdown in which all logs were synced.
const STOPPED: &[u8] = b"stopped";

/// The open logs of replicas that are offline while they catch up. Peers may query and read them.
#[derive(Debug, Default)]
pub(in crate::node) struct CatchUpLogs(Mutex<BTreeMap<RaftGroupId, Arc<Log>>>);

impl CatchUpLogs {
    pub(in crate::node) fn find(&self, group: RaftGroupId) -> Option<Arc<Log>> {
        self.0.locked().get(&group).cloned()
    }
}

impl Node {
    /// Detects a possible power loss: the node's last run ended without a clean shutdown, and the
    /// machine has rebooted or the file system was mounted again since. Logs that ack writes before
    /// fsync may then have lost entries. This marks those logs, so that their replicas catch up before
    /// they open. Call this before opening any Raft group.
    pub(in crate::node) async fn detect_power_loss(&self) -> Result<(), Error> {
        let (env, boot) = (self.shared.log_env(), self.shared.env.boot.clone());
        let path = self.shared.config.data_dir.join(BOOT_FILE);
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
                    // The disk is too full to store the new boot id, so remove the old one. Without
                    // the file, the next start assumes a power loss, which is safe.
                    Err(err) if is_full(&err) => {
                        remove_boot_file(&*env.disk, &path).map_err(io)?;
                    }
                    written => written.map_err(io)?,
                }
            }
            Ok(behind)
        };
        let begun = self.shared.blocking(begin).await?;
        match begun.map_err(|source| Error::Log { what: "the node".to_owned(), source })? {
            0 => {}
            groups => warn!(
                groups,
                "the broker did not shut down cleanly, and its unsynced writes may be gone: replicas \
                 that ack before fsync stay offline until they have caught up"
            ),
        }
        Ok(())
    }

    /// Records a clean shutdown if every log that acks before fsync is fully synced. `logs` are all
    /// the logs that were open, and must no longer be in use.
    pub(in crate::node) async fn record_clean_shutdown(&self, logs: Vec<Arc<Log>>) {
        if !is_all_synced(&logs, &self.shared.votes.groups()) {
            return;
        }
        let (disk, path) =
            (Arc::clone(&self.shared.env.disk), self.shared.config.data_dir.join(BOOT_FILE));
        let note = move || log::disk::replace(&*disk, &path, STOPPED);
        if let Err(err) = self.shared.blocking(note).await.and_then(|it| it) {
            info!(%err, "cannot record on disk that the shutdown was clean");
        }
    }

    /// Restores the acked entries that a power loss may have removed from the end of the local log
    /// of `group`, by fetching them from another voter. The rest of the log must be intact.
    pub(in crate::node) async fn catch_up(
        &self,
        group: RaftGroupId,
        voters: &[NodeId],
    ) -> Result<RepairStats, RepairError> {
        let log = self.open_catch_up_log(group).await?;
        let last = log.log_tail().last;
        // Fetch our last entry too, to check that the other log has the same entry at that index.
        let from = last.map_or(LogIndex::ZERO, |last| last.index).max(log.first_index());

        // Prefer the membership in the log, because the caller's `voters` may be out of date.
        let configs = self
            .configs_of(&log)
            .await?
            .unwrap_or_else(|| vec![voters.iter().copied().collect_tree()]);
        let mut others: BTreeSet<NodeId> =
            configs.iter().flatten().chain(voters).copied().collect_tree();
        others.remove(&self.id());
        for voter in &others {
            let peer = self.shared.peers.get(*voter);
            // Ask each voter for the rest of its log. Only the leader accepts such a request.
            let Ok(reading) = LogStream::open(&peer, group, from, None).await else { continue };
            self.shared.peers.waits.clear(group, Loss::UnsyncedWrites);
            if reading.start.is_some() {
                self.close_catch_up_log(group).await?;
                let env = self.shared.log_env();
                let mark = move || Log::mark_damaged(&env, group);
                self.shared.blocking(mark).await??;
                let reason =
                    "the leader has purged the missing entries, so its whole log will be copied"
                        .to_owned();
                return Err(RepairError::NoHelp(reason));
            }
            self.follow_vote(group, reading.vote.as_ref()).await?;
            return self.copy_tail(&log, &peer, reading, None).await;
        }
        let Some((node, last)) = self.find_best_log(group, last, &others, &configs).await? else {
            warn!(%group, ?last, "found no leader with a quorum: continuing from the local log, which is the most up to date");
            self.finish(&log).await?;
            return Ok(RepairStats::default());
        };
        warn!(%group, %node, ?last, "found no leader with a quorum: continuing from the most up-to-date log");
        let peer = self.shared.peers.get(node);
        let until = Some(last.index.next());
        let reading = LogStream::open(&peer, group, from, until).await?;
        self.copy_tail(&log, &peer, reading, until).await
    }

    /// Returns the voters according to the log, or `None` if it has no membership. During a
    /// membership change there are two sets, and a quorum needs a majority of each.
    async fn configs_of(
        &self,
        log: &Arc<Log>,
    ) -> Result<Option<Vec<BTreeSet<NodeId>>>, RepairError> {
        let log = Arc::clone(log);
        let find = move || -> io::Result<Option<Members>> {
            let start = log.newest_checkpoint().map_err(io::Error::other)?;
            let mut next = start.as_ref().map_or(log.first_index(), |start| start.index);
            let stored =
                start.map(|start| membership_codec::decode_stored(&mut &start.machine[..]));
            let stored = stored.transpose().map_err(io::Error::other)?;
            let mut members = stored.map(|stored| stored.membership().clone());
            let end = log.log_tail().next_index();
            while next < end {
                for entry in log.load(next..end, SEARCH_BYTES).map_err(io::Error::other)? {
                    next = entry.header.position.index.next();
                    if entry.header.kind == log::Kind::Membership
                        && let EntryPayload::Membership(found) = from_log(entry)?.payload
                    {
                        members = Some(found);
                    }
                }
            }
            Ok(members)
        };
        let members = self.shared.blocking(find).await??;
        Ok(members.map(|members| members.get_joint_config().clone()).filter(|all| !all.is_empty()))
    }

    async fn open_catch_up_log(&self, group: RaftGroupId) -> Result<Arc<Log>, RepairError> {
        if let Some(log) = self.shared.behind.find(group) {
            return Ok(log);
        }
        let (env, config) = (self.shared.log_env(), self.commands_log_config());
        let open = move || -> Result<Option<Arc<Log>>, log::OpenError> {
            let salvaged = Log::salvage(&env, group, &config)?;
            // A corrupt log may lack more than its last entries, so it needs a full repair instead.
            Ok(match salvaged {
                Salvaged::Prefix(log) if Log::is_behind(&env, group)? => Some(log),
                _ => None,
            })
        };
        let opened = self.shared.blocking(open).await??;
        let log = opened.ok_or_else(|| {
            RepairError::NoHelp("the local log is corrupt, so it needs a full repair".to_owned())
        })?;
        self.shared.behind.0.locked().insert(group, Arc::clone(&log));
        Ok(log)
    }

    /// Closes a log that was opened to catch up, if it is open, and waits for its I/O to finish.
    pub(in crate::node) async fn close_catch_up_log(&self, group: RaftGroupId) -> io::Result<()> {
        self.shared.peers.waits.clear(group, Loss::UnsyncedWrites);
        if self.shared.behind.find(group).is_none() {
            return Ok(());
        }
        let shared = Arc::clone(&self.shared);
        let close = move || {
            let log = shared.behind.0.locked().remove(&group);
            if let Some(log) = log {
                log.retire();
            }
        };
        self.shared.blocking(close).await
    }

    /// Appends another replica's entries after our last one, up to `until`, and marks the log as
    /// complete.
    ///
    /// If the other log has our last entry, nothing is truncated, because our copy of the entries
    /// may be needed until the catch-up finishes. If the two logs diverge, ours is truncated back
    /// to the last entry that we know to be committed, since all replicas agree up to that entry.
    async fn copy_tail(
        &self,
        log: &Arc<Log>,
        peer: &Peer,
        mut reading: LogStream,
        until: Option<LogIndex>,
    ) -> Result<RepairStats, RepairError> {
        let (group, held) = (log.group(), log.log_tail());
        let mut first = Vec::new();
        if let Some(last) = held.last {
            first = reading.next().await?.unwrap_or_default();
            let is_held =
                |entry: &NewEntry| entry.position == last && entry.expect_chain == Some(held.chain);
            if first.first().is_some_and(is_held) {
                first.remove(0);
            } else {
                let commit = self.shared.votes.get(group).and_then(|record| record.commit);
                let committed = commit.max(log.newest_checkpoint_position()).min(Some(last));
                let from = committed.map_or(LogIndex::ZERO, |last| last.index.next());
                let from = from.max(log.first_index());
                reading = LogStream::open(peer, group, from, until).await?;
                first.clear();
                let (cut, last) = (Arc::clone(log), from.0.checked_sub(1).map(LogIndex));
                let cut = move || cut.truncate_after(last);
                self.shared.blocking(cut).await??;
            }
        }
        if until.is_some_and(|until| reading.end != until) {
            return Err(RepairError::NoHelp(
                "the most up-to-date replica truncated its log while it was being copied"
                    .to_owned(),
            ));
        }
        let mut space = self.shared.budget.open(group, Work::Repair);
        let copied = match self.append_all(log, first, reading, &mut space).await {
            Ok(copied) => copied,
            Err(err) => {
                // If the log diverged from the other replica's, its files were just discarded, so
                // don't keep it open.
                self.close_catch_up_log(group).await?;
                return Err(err);
            }
        };
        self.finish(log).await?;
        Ok(copied)
    }

    async fn finish(&self, log: &Arc<Log>) -> Result<(), RepairError> {
        let whole = Arc::clone(log);
        self.shared.blocking(move || whole.finish_salvage()).await??;
        Ok(self.close_catch_up_log(log.group()).await?)
    }

    /// Returns the voter with the most up-to-date log. `mine` is the last position of the local
    /// log. Returns `None` if no voter's log is ahead of it.
    ///
    /// # Errors
    /// An absent voter may have entries that this replica acked, or enough replicas are online to
    /// elect a leader.
    async fn find_best_log(
        &self,
        group: RaftGroupId,
        mine: Option<LogPosition>,
        others: &BTreeSet<NodeId>,
        configs: &[BTreeSet<NodeId>],
    ) -> Result<Option<(NodeId, LogPosition)>, RepairError> {
        let peers = &self.shared.peers;
        let statuses = self.log_statuses(group, others).await;
        let is_quorum = |includes: &dyn Fn(&NodeId) -> bool| {
            configs.iter().all(|all| all.iter().filter(|it| includes(it)).count() * 2 > all.len())
        };
        // A replica whose votes are restricted may be waiting for this one.
        let can_elect = is_quorum(&|voter| {
            statuses.get(voter).is_some_and(|status| !status.is_out && !status.is_restricted)
        });
        // The leader of this replica's last term has every entry that this replica acked.
        let term = self.log_status(group).map(|own| own.term);
        let has_leader = statuses.values().any(|it| it.leads.is_some() && it.leads == term);
        let mut absent = others.clone();
        absent.retain(|voter| {
            !has_leader && !statuses.contains_key(voter) && !peers.is_given_up(*voter)
        });
        let is_blocked =
            !can_elect && is_quorum(&|voter| *voter == self.id() || statuses.contains_key(voter));
        let awaited = if is_blocked { absent.clone() } else { BTreeSet::new() };
        peers.publish_wait(group, Loss::UnsyncedWrites, awaited);
        if can_elect {
            return Err(RepairError::NoHelp("no leader has been elected yet".to_owned()));
        }
        if let Some(voter) = absent.first() {
            return Err(RepairError::NoHelp(format!(
                "the replica on broker {} is offline, and may have the most up-to-date log",
                voter.broker
            )));
        }
        let logs = statuses.iter().filter_map(|(voter, status)| Some((*voter, status.last?)));
        Ok(logs.filter(|(_, last)| Some(*last) > mine).max_by_key(|(_, last)| *last))
    }

    /// Returns the status of each of `voters` that responds and knows where its log ends. A replica
    /// that is corrupt or not open yet does not.
    async fn log_statuses(
        &self,
        group: RaftGroupId,
        voters: &BTreeSet<NodeId>,
    ) -> BTreeMap<NodeId, LogStatus> {
        let mut statuses = BTreeMap::new();
        for voter in voters {
            let surveyed = self.survey(*voter, &BTreeSet::new(), None, &[group]).await;
            let status = surveyed.ok().and_then(|mut statuses| statuses.remove(&group));
            statuses.extend(status.filter(|it| !it.is_out || it.is_behind).map(|it| (*voter, it)));
        }
        statuses
    }
}

/// Whether every log that acks before fsync is fully synced. Returns `false` if there is no such
/// log.
fn is_all_synced(open: &[Arc<Log>], groups: &[(RaftGroupId, VoteRecord)]) -> bool {
    let is_synced = |log: &&Arc<Log>| log.unsynced() == 0 && log.poisoned().is_none();
    let synced: BTreeSet<RaftGroupId> =
        open.iter().filter(is_synced).map(|log| log.group()).collect_tree();
    let mut ahead = groups.iter().filter(|(_, it)| it.runs_ahead && !it.deleted).peekable();
    // A log that this process never opened counts as unsynced, because it may have unsynced writes
    // from the previous process.
    ahead.peek().is_some() && ahead.all(|(group, _)| synced.contains(group))
}

fn remove_boot_file(disk: &dyn log::disk::Disk, path: &std::path::Path) -> io::Result<()> {
    match disk.remove_file(path) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => {}
        removed => removed?,
    }
    path.parent().map_or(Ok(()), |dir| disk.sync_dir(dir))
}
