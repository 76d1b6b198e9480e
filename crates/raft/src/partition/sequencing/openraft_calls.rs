//! The sequencer's calls into openraft.

use futures_util::future::BoxFuture;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use tidelog_state::partition::Settlement;
use tidelog_types::Term;

use crate::config::{LeaderId, Outcome, Proposal};
use crate::replica::Replica;

/// Returns a copy of the applied state, or `None` if openraft has stopped.
pub(super) async fn machine(replica: Replica) -> Option<tidelog_state::partition::Machine> {
    let copy = replica.raft.with_state_machine(|applier| {
        Box::pin(std::future::ready(applier.machine.partition().cloned()))
    });
    copy.await.ok()?
}

/// Proposes an entry that only the leader of `term` may append. It is rejected in any later term,
/// even on this node. Resolves when openraft has queued the proposal, and returns a future of its
/// outcome.
pub(super) async fn propose(
    replica: &Replica,
    proposal: Proposal,
    term: Term,
) -> BoxFuture<'static, Settlement> {
    replica.wake_leader().await;
    replica.count_proposal();
    let (responder, outcome) = ProgressResponder::complete_only();
    let write = replica.raft.write(proposal).with_leader(LeaderId::new(term.0));
    match write.responder(responder).await {
        Ok(()) => Box::pin(async move {
            match outcome.await {
                Ok(Ok(written)) => match written.data {
                    Outcome::Partition(outcome) => Settlement::Applied(outcome),
                    other => unreachable!("unexpected outcome from a partition: {other}"),
                },
                Ok(Err(ClientWriteError::ForwardToLeader(_))) => Settlement::Refused,
                // A later leader truncated the entry, or openraft stopped. The entry may still
                // commit elsewhere.
                Ok(Err(_)) | Err(_) => Settlement::Lost,
            }
        }),
        // openraft has stopped, and may or may not have appended the entry.
        Err(_) => Box::pin(std::future::ready(Settlement::Lost)),
    }
}
