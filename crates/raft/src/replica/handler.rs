//! Handles the Raft requests that a replica receives from its peers.

use std::ops::Range;
use std::sync::Arc;
use tidelog_types::NodeId;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryFutureExt};
use openraft::EntryPayload;
use openraft::errors::Fatal;
use openraft::raft::{AppendEntriesRequest, AppendResult, TransferLeaderRequest, VoteResponse};
use tidelog_log::Log;
use tidelog_types::batch::SharedBatch;
use tidelog_types::{LogIndex, LogPosition, Offset, Term};
use tonic::Status;
use tracing::debug;

use super::Replica;
use super::completeness::Completeness;
use super::leadership::Role;
use crate::config::{SnapshotData, TypeConfig, Vote, log_id, position};
use crate::follower_reads::FollowerReads;
use crate::link::contact::{Claim, Verdict};
use crate::link::server::RequestHandler;
use crate::link::wire::Candidacy;
use crate::store::log_start::LogStart;

impl RequestHandler for Replica {
    fn append(
        &self,
        input: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
    ) -> BoxStream<'static, Result<AppendResult<TypeConfig>, Fatal<TypeConfig>>> {
        let (contact, failover) = (Arc::clone(&self.liveness.contact), Arc::clone(&self.failover));
        // End the stream of append requests when this replica closes. Otherwise it would keep
        // consuming requests that are meant for the replica once it is reopened.
        let mut closing = self.closing.subscribe();
        let closed = Box::pin(async move { drop(closing.wait_for(|closing| *closing).await) });
        // Any append, even an empty heartbeat, shows that the leader is alive.
        let input = input.take_until(closed).inspect(move |request| {
            if request.entries.iter().any(|entry| matches!(entry.payload, EntryPayload::Normal(_)))
            {
                contact.touch();
            }
            failover.record_leader_message(&request.vote);
        });
        let replica = self.clone();
        self.raft.stream_append(input.take_while(move |request| replica.accepts(request))).boxed()
    }

    fn heartbeat(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> BoxFuture<'static, Result<AppendResult<TypeConfig>, String>> {
        if *self.closing.borrow() {
            return Box::pin(std::future::ready(Err("the replica is closing".to_owned())));
        }
        self.failover.record_leader_message(&request.vote);
        let raft = self.raft.clone();
        Box::pin(async move { raft.append_entries(request).await.map_err(|err| err.to_string()) })
    }

    fn check_acked(&self, vote: Vote, acked: LogPosition) {
        if self.log.last() < Some(acked) {
            tokio::spawn(self.clone().raise_barrier(vote, acked));
        }
    }

    fn vote(
        &self,
        candidacy: Candidacy,
    ) -> BoxFuture<'static, Result<VoteResponse<TypeConfig>, String>> {
        let allowed = self.may_vote_for(candidacy.last);
        // If we also consider the leader failed, treat the request as a leadership transfer.
        // openraft then votes right away, even if it heard from that leader recently.
        let overrides_lease = candidacy.overrides_lease || self.supports(&candidacy);
        let replica = self.clone();
        Box::pin(async move {
            allowed?;
            let voting = replica.failover.vote();
            // openraft ignores a lease only if the request names the leader that this replica
            // follows. It is safe to name that leader for the candidate: no read relies on a lease.
            let lease_holder =
                if overrides_lease { Some(replica.current_vote().await?) } else { None };
            let request = candidacy.into_request(lease_holder);
            let response = replica.raft.vote(request).map_err(|err| err.to_string()).await?;
            if response.vote_granted {
                voting.cast();
            }
            Ok(response)
        })
    }

    fn pre_vote(
        &self,
        candidacy: Candidacy,
    ) -> BoxFuture<'static, Result<VoteResponse<TypeConfig>, String>> {
        // Read our role before our last log position. Otherwise, if we became the leader between
        // the two reads, we would report an outdated position as the end of the leader's log.
        let now = *self.leadership.borrow();
        let (last, supports) = (self.log.last().map(log_id), self.supports(&candidacy));
        if candidacy.overrides_lease {
            // This pre-vote is part of a failover (`Replica::fail_over`). Respond without involving
            // openraft, which may be blocked on the disk. The response also says whether we are the
            // leader. A replica that discarded an incomplete write needs that, because it sends the
            // same request to find out where the leader's log ends.
            let leads =
                (now.role == Role::Leader).then(|| Vote::new_committed(now.term.0, self.me));
            let response = VoteResponse::new(leads.unwrap_or(candidacy.vote), last, supports);
            return Box::pin(std::future::ready(Ok(response)));
        }
        let allowed = self.may_vote_for(candidacy.last);
        // openraft does not see coalesced heartbeats, so it would assume that the leader is gone and
        // grant the pre-vote. It would also grant one that deposes the winner of an open election.
        let has_leader = self.is_electing() || self.is_covered();
        let replica = self.clone();
        Box::pin(async move {
            allowed?;
            if has_leader || supports {
                let vote = replica.current_vote().await?;
                return Ok(VoteResponse::new(vote, last, supports && candidacy.vote >= vote));
            }
            replica.raft.pre_vote(candidacy.into_request(None)).map_err(|err| err.to_string()).await
        })
    }

    fn transfer(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> BoxFuture<'static, Result<(), String>> {
        let (raft, allowed) = (self.raft.clone(), self.may_campaign());
        // openraft waits for the flush of the leader's last entry, but does not know of the flushes
        // from before a restart until it gets a request.
        let is_synced =
            |last: LogPosition| self.log.last() == Some(last) && last.index < self.log.synced_end();
        let request = if *request.to_node_id() == self.me
            && request.last_log_id().map(position).is_some_and(is_synced)
        {
            TransferLeaderRequest::new(*request.from_leader(), self.me, None)
        } else {
            request
        };
        Box::pin(async move {
            allowed?;
            let response =
                raft.handle_transfer_leader(request).await.map_err(|err| err.to_string())?;
            response.map_err(|err| err.to_string())
        })
    }

    fn campaign(&self) -> BoxFuture<'static, Result<(), String>> {
        let replica = self.clone();
        Box::pin(async move {
            debug!(group = %replica.group, "the leader asked this replica to start an election");
            // Another election would depose the winner of the open one.
            if replica.is_electing() {
                return Err("an election is in progress".to_owned());
            }
            replica.campaign_now().await
        })
    }

    fn confirm(&self, closed: Option<NodeId>) -> BoxFuture<'static, Result<Vote, String>> {
        let replica = self.clone();
        Box::pin(async move {
            let is_in_every_quorum = closed.is_some_and(|other| replica.is_paired_with(other));
            if is_in_every_quorum {
                // This fails if the replica may have lost entries itself.
                replica.may_campaign()?;
            } else {
                replica.linearize().await.map_err(|err| err.to_string())?;
            }
            if let Completeness::Missing(missing) = replica.completeness() {
                return Err(format!("the leader cannot be copied yet: {missing}"));
            }
            let vote = replica.current_vote().await?;
            // Check that we still lead: a leader of a later term may have contacted us since the
            // quorum confirmed our leadership.
            let leads = vote.leader_id.voted_for == replica.me && vote.is_committed();
            if leads || is_in_every_quorum {
                Ok(vote)
            } else {
                Err("this broker is no longer the leader".to_owned())
            }
        })
    }

    fn follower_reads(&self) -> &Arc<FollowerReads> {
        &self.follower_reads
    }

    fn start(&self) -> &LogStart {
        &self.start
    }

    fn log(&self) -> Arc<Log> {
        Arc::clone(&self.log)
    }

    fn follow(&self, claim: Claim, last: Option<LogIndex>) -> Verdict {
        self.handle_claim(claim, last)
    }

    fn saved_term(&self) -> Option<Term> {
        Some(self.votes.get(self.group)?.vote?.term)
    }

    fn install(&self, vote: Vote, data: SnapshotData) -> BoxFuture<'static, Result<Vote, String>> {
        Box::pin(self.clone().install_snapshot(vote, data))
    }

    fn read_records(
        &self,
        offsets: Range<Offset>,
        bytes_max: usize,
    ) -> BoxFuture<'static, Result<Vec<SharedBatch>, Status>> {
        Box::pin(Arc::clone(&self.snapshots).read_records(offsets, bytes_max))
    }
}
