//! Repairs a corrupt closed segment from any other voter.
//!
//! A segment of the Raft log gets entries, and the chained checksums prove that they are the right ones
//! ([`Log::repair_segment`]). A released segment gets committed batches ([`Log::repair_records`]). If
//! another voter has already released the entries, this replica releases the segment too.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tidelog_log::Log;
use tidelog_types::{LogIndex, NodeId, Offset, RaftGroupId};
use tokio::time::{sleep, timeout};

use super::repair::RepairError;
use crate::link::peer::Peer;
use crate::link::read_log::LogStream;
use crate::link::read_records;
use crate::node::{Kind, Shared};
use crate::store::space_budget::Work;

/// How long a repair waits for openraft, since other repairs wait with it.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

impl Shared {
    /// Returns the path where the corrupt file is kept.
    pub(in crate::node) async fn repair_segment(
        &self,
        log: &Arc<Log>,
        segment: LogIndex,
        voters: &BTreeSet<NodeId>,
    ) -> Result<PathBuf, RepairError> {
        // The repair writes the segment again, and keeps a copy of the corrupt file.
        let damaged = log.segments().into_iter().find(|other| other.first_index == segment);
        let mut space = self.budget.open(log.group(), Work::Repair);
        space.resize(damaged.map_or(0, |damaged| damaged.bytes * 2))?;
        let mut problem = None;
        for voter in voters.iter().filter(|voter| **voter != self.config.node) {
            match self.repair_from(log, segment, &self.peers.get(*voter)).await {
                Ok(aside) => return Ok(aside),
                // This voter has already deleted the entries, but another voter may still have
                // them. Report them as deleted only if every voter says so.
                Err(RepairError::GivenUp(_)) if problem.is_some() => {}
                Err(err) => problem = Some(err),
            }
        }
        let alone = || RepairError::NoHelp("the Raft group has no other voter".to_owned());
        Err(problem.unwrap_or_else(alone))
    }

    async fn repair_from(
        &self,
        log: &Arc<Log>,
        segment: LogIndex,
        peer: &Peer,
    ) -> Result<PathBuf, RepairError> {
        if segment >= log.first_index() {
            match self.repair_entries(log, segment, peer).await? {
                Some(aside) => return Ok(aside),
                None => self.release_corrupt(log, segment).await?,
            }
        }
        let damaged = Arc::clone(log);
        let mut repair = self.blocking(move || damaged.repair_records(segment)).await??;
        while !repair.wanted().is_empty() {
            let fetched = read_records::fetch(peer, log.group(), repair.wanted()).await?;
            self.check_source_compacted(
                log.group(),
                repair.wanted().end,
                peer.node(),
                fetched.compacted_to,
            )?;
            repair = self.blocking(move || repair.push(fetched.batches).map(|()| repair)).await??;
        }
        Ok(self.blocking(move || repair.finish()).await??)
    }

    /// Returns `None` if `peer` has released the entries.
    async fn repair_entries(
        &self,
        log: &Arc<Log>,
        segment: LogIndex,
        peer: &Peer,
    ) -> Result<Option<PathBuf>, RepairError> {
        let damaged = Arc::clone(log);
        let mut repair = self.blocking(move || damaged.repair_segment(segment)).await??;
        while !repair.wanted().is_empty() {
            let wanted = repair.wanted();
            let mut reading =
                LogStream::open(peer, log.group(), wanted.start, Some(wanted.end)).await?;
            if reading.keeps_records && wanted.start < reading.first {
                return Ok(None);
            }
            self.check_source_compacted(
                log.group(),
                repair.end_offset(),
                peer.node(),
                reading.compacted_to,
            )?;
            while let Some(entries) = reading.next().await? {
                repair = self.blocking(move || repair.push(&entries).map(|()| repair)).await??;
            }
            if repair.wanted() == wanted {
                return Err(RepairError::NoHelp(format!(
                    "the replica on node {} does not have log entry {}",
                    peer.node(),
                    wanted.start
                )));
            }
        }
        Ok(Some(self.blocking(move || repair.finish()).await??))
    }

    /// Takes a corrupt segment out of the Raft log, as another voter has done with its entries.
    async fn release_corrupt(&self, log: &Arc<Log>, segment: LogIndex) -> Result<(), RepairError> {
        let pending =
            || RepairError::NoHelp("the segment must first leave the Raft log".to_owned());
        let mut later = log.segments().into_iter().filter(|next| next.first_index > segment);
        let end = later.find(|next| next.started).ok_or_else(pending)?.first_index;
        log.request_release(end);
        let replica = self.groups().get(&log.group()).map(|hosted| hosted.replica.clone());
        let Some(replica) = replica else {
            let log = Arc::clone(log);
            return Ok(self.blocking(move || log.purge(LogIndex(end.0 - 1))).await??);
        };
        let released = async {
            replica.clean().await;
            while log.first_index() <= segment {
                sleep(RELEASE_TIMEOUT / 10).await;
                // A leader purges no entries that it is trying to send. It sends the snapshot instead
                // once that attempt has failed.
                replica.liveness.contact.restart_appends.notify_waiters();
            }
        };
        timeout(RELEASE_TIMEOUT, released).await.map_err(|_| pending())
    }

    /// Fails if the `source` of the records below `end` has not compacted its log far enough. Copying
    /// them could bring back deleted keys whose tombstones this replica has already removed.
    pub(super) fn check_source_compacted(
        &self,
        group: RaftGroupId,
        end: Offset,
        source: NodeId,
        compacted_to: Offset,
    ) -> Result<(), RepairError> {
        let needed = match self.groups().get(&group).map(|hosted| &hosted.kind) {
            Some(Kind::Partition(partition)) => {
                let goal = partition.progress.borrow().compaction;
                goal.mature.map_or(goal.tombstones_to, |mature| mature.offset).min(end)
            }
            _ => return Ok(()),
        };
        if compacted_to >= needed {
            return Ok(());
        }
        Err(RepairError::NoHelp(format!(
            "node {source} has compacted up to offset {compacted_to}, but must reach offset {needed} before its log can be copied"
        )))
    }
}
