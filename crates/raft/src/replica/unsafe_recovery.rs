//! The replica's part of an unsafe recovery: it becomes the only member of its Raft group.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::raft::AppendEntriesRequest;
use tidelog_types::{LogPosition, NodeId, Term, Tree};
use tokio::time::timeout;
use tracing::debug;

use super::Replica;
use super::leadership::Role;
use crate::config::{Entry, Members, Payload, Vote, log_id, position};

/// The number of election attempts after an unsafe recovery, and the timeout of each.
const ELECTION_TRIES: u32 = 20;
const ELECTION_TIMEOUT: Duration = Duration::from_millis(500);

impl Replica {
    /// Returns the current term and the last entry, from which an unsafe recovery would continue.
    pub(crate) fn recovery_base(
        &self,
    ) -> BoxFuture<'_, Result<(Term, Option<LogPosition>), String>> {
        Box::pin(async move {
            self.barrier.check_recreated(&self.log)?;
            let seen = self.raft.with_raft_state(|state| {
                let last = state.log_ids.last().map(position);
                (Term(state.vote_ref().leader_id().term), last)
            });
            seen.await.map_err(|err| err.to_string())
        })
    }

    /// Makes this replica the only member of its Raft group, and waits until it is the leader. To
    /// do so, it hands openraft a simulated append request from the lost node `leader`. The request
    /// appends and commits the new membership entry at position `at`, directly after `last`, the
    /// log's last entry.
    pub(crate) fn recover_alone(
        &self,
        leader: NodeId,
        last: Option<LogPosition>,
        at: LogPosition,
    ) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let members = Members::new_with_defaults(vec![BTreeSet::from_items([self.me])], []);
            let request = AppendEntriesRequest {
                vote: Vote::new_committed(at.term.0, leader),
                prev_log_id: last.map(log_id),
                leader_commit: Some(log_id(at)),
                entries: vec![Entry::at(at, Payload::Membership(members))],
            };
            let response =
                self.raft.append_entries(request).await.map_err(|err| err.to_string())?;
            response.map_err(|err| {
                format!("the replica's log or term changed during the recovery: {err}")
            })?;
            self.barrier.clear();
            let mut leadership = self.leadership.clone();
            for _ in 0..ELECTION_TRIES {
                // Starting an election fails if openraft has just started one by itself. That is
                // harmless, because the only voter wins either election.
                if let Err(err) = self.campaign_now().await {
                    debug!(group = %self.group, err, "cannot start the election after an unsafe recovery");
                }
                let leads = leadership
                    .wait_for(|now| now.term > at.term && now.role == Role::Leader && now.ready);
                if matches!(timeout(ELECTION_TIMEOUT, leads).await, Ok(Ok(_))) {
                    return Ok(());
                }
            }
            Err("the replica is now the only member of its Raft group, but has not become the leader yet".to_owned())
        })
    }
}
