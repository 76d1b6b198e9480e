//! Tracks which voters rejected a replica's pre-vote. openraft doesn't report this, so a pre-vote
//! that failed would look the same as one that is still in progress.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;

use tidelog_types::NodeId;
use tidelog_types::sync::MutexExt;

/// The voters that rejected a pre-vote or could not be reached.
#[derive(Debug, Default)]
pub(crate) struct PreVoteRejections {
    voters: Mutex<BTreeSet<NodeId>>,
    /// How many responses have refused a pre-vote, since the replica was opened.
    pub(crate) refusals: AtomicU64,
}

impl PreVoteRejections {
    pub(super) fn record(&self, voter: NodeId) {
        self.voters.locked().insert(voter);
    }

    /// Forgets all rejections. Call this before starting a new pre-vote.
    pub(crate) fn clear(&self) {
        self.voters.locked().clear();
    }

    /// Whether the pre-vote can no longer succeed: the `live` voters that have not rejected it are
    /// too few for a majority of `voters`.
    pub(crate) fn leave_no_majority(
        &self,
        voters: &BTreeSet<NodeId>,
        live: &BTreeSet<NodeId>,
    ) -> bool {
        let rejected = self.voters.locked();
        let may_agree = voters.intersection(live).filter(|voter| !rejected.contains(voter));
        may_agree.count() <= voters.len() / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_voter_counts_as_a_rejection() {
        let [me, silent, late] = [1, 2, 3].map(|broker| NodeId::new(broker, 1));
        let (voters, live, rejections) =
            ([me, silent, late].into(), [me, late].into(), PreVoteRejections::default());
        assert!(!rejections.leave_no_majority(&voters, &live));
        rejections.record(late);
        assert!(rejections.leave_no_majority(&voters, &live));
    }

    #[test]
    fn a_majority_is_possible_until_half_have_rejected() {
        for (count, needed) in [(2, 1), (3, 2), (4, 2), (5, 3)] {
            let voters = (1..=count).map(|broker| NodeId::new(broker, 1)).collect();
            let rejections = PreVoteRejections::default();
            for broker in 1..=needed {
                assert!(!rejections.leave_no_majority(&voters, &voters), "{broker} of {count}");
                rejections.record(NodeId::new(broker, 1));
            }
            assert!(rejections.leave_no_majority(&voters, &voters), "{count}");
            rejections.clear();
            assert!(!rejections.leave_no_majority(&voters, &voters), "{count}");
        }
    }
}
