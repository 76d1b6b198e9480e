//! Opens or creates a replica's log, and decides what damaged or missing files mean for the replica.

use std::io;
use std::sync::Arc;

use tidelog_log::{self as log, Log, NewEntry, NewLog};
use tidelog_types::{RaftGroupId, Term};
use tracing::{error, warn};

use super::Node;
use super::error::Error;
use super::recovery::scrub;
use crate::replica::torn_tail::Discarded;
use crate::store::completion;

const NO_VOTE_RECORD: &str = "votes.log has no record of it, so it may have forgotten a vote; move the \
                              partition to another broker, or empty this broker's disk and replace it";

impl Node {
    /// Opens the Raft group's log. If this node has never stored the log, creates it with the entry
    /// `first`. A replica with missing files is quarantined. If its vote record is missing, it cannot be
    /// repaired, because it may have forgotten a vote.
    ///
    /// Also returns the incomplete write that was discarded from the log's end, until the other
    /// replicas confirm that no committed entry was lost.
    pub(super) async fn open_log(
        &self,
        group: RaftGroupId,
        config: log::Config,
        first: Option<NewEntry>,
    ) -> Result<(Arc<Log>, Option<Discarded>), Error> {
        let (env, shared) = (self.shared.log_env(), &self.shared);
        let opened = if self.holds(group) {
            let open =
                move || (Log::open(env.clone(), group, config), Log::has_torn_marker(&env, group));
            let (opened, has_marker) = shared.blocking(open).await?;
            opened.map(|opened| {
                // A marker file records that an incomplete write was discarded in an earlier run.
                // If we cannot tell whether the file exists, assume that it does. That is safe,
                // because it only restricts this replica's votes.
                let is_torn = opened.torn_bytes > 0 || has_marker.unwrap_or(true);
                let (from, bytes) = (opened.log.log_tail().next_index(), opened.torn_bytes);
                let discarded = match opened.is_only_tear && bytes > 0 {
                    true => Discarded::Known { from, bytes },
                    false => Discarded::Unknown,
                };
                (report_recovery(opened, &shared.scrubber.counters), is_torn.then_some(discarded))
            })
        } else {
            let build = move || NewLog::build(env, group, config, first);
            shared.log_creator.create(&*shared.env.executor, build).await?.map(|log| (log, None))
        };
        let quarantined =
            |reason, is_repairable| Err(Error::Quarantined { group, reason, is_repairable });
        match opened {
            Ok(opened) => Ok(opened),
            Err(err @ (log::OpenError::Corrupt { .. } | log::OpenError::Missing { .. })) => {
                Err(self.count_corruption(group, err.to_string()))
            }
            // The corruption was already counted when it was found and the log was marked as
            // corrupt.
            Err(err @ log::OpenError::Unfinished { .. }) => quarantined(err.to_string(), true),
            Err(log::OpenError::Exists { .. }) => quarantined(NO_VOTE_RECORD.to_owned(), false),
            // The caller should retry.
            Err(full @ log::OpenError::Full { .. }) => {
                Err(io::Error::new(io::ErrorKind::StorageFull, full).into())
            }
            Err(source) => Err(Error::Log { what: group.to_string(), source }),
        }
    }

    /// Raises a vote that is older than the log's last entry, which means that `votes.log` was rolled
    /// back. That entry's term had a leader, so this replica must not vote in it again.
    pub(super) async fn cover_log_with_vote(&self, log: &Log) -> io::Result<()> {
        let (group, term) = (log.group(), log.last().unwrap_or_default().term);
        let saved = self.shared.votes.get(group).and_then(|record| record.vote);
        if saved.map_or(Term(0), |vote| vote.term) >= term {
            return Ok(());
        }
        error!(%group, %term, ?saved, "the saved vote is older than the log: votes.log has been rolled back");
        let (done, written) = completion::channel();
        let vote = log::Vote { term, node: Some(self.id()), committed: false };
        self.shared.votes.save_vote(group, vote, done);
        written.await?;
        self.shared.scrubber.counters.found();
        self.shared.scrubber.counters.repaired();
        Ok(())
    }

    /// Counts a corruption that prevents a replica from opening, and returns the error that
    /// quarantines the replica. The repair is often so quick that monitoring never sees the replica
    /// offline, and notices the corruption only through this counter.
    pub(super) fn count_corruption(&self, group: RaftGroupId, reason: String) -> Error {
        self.shared.scrubber.counters.found();
        Error::Quarantined { group, reason, is_repairable: true }
    }
}

/// Logs and counts any repairs that were made while a log was being opened, and returns the log.
fn report_recovery(opened: log::Opened, counters: &scrub::Counters) -> Arc<Log> {
    let group = opened.log.group();
    if opened.torn_bytes > 0 {
        warn!(%group, bytes = opened.torn_bytes, "discarded an incomplete write at the end of the log; checking with the other replicas that no committed entry was lost");
    }
    for segment in opened.damaged_starts {
        error!(%group, %segment, "replica repaired: replaced a corrupt snapshot file from its backup or from the log");
        counters.found();
        counters.repaired();
    }
    opened.log
}
