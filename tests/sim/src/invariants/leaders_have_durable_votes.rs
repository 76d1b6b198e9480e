//! When a node becomes leader, a majority of its Raft group has persisted a vote for it. A node
//! that forgot its vote in a crash could vote twice in one term.

use tidelog_log::Vote;
use tidelog_types::{BrokerId, RaftGroupId, Term};

use crate::votes::Votes;

/// Checks that at least `enough` brokers hold a vote for `leader` in `term`, or a vote in a later
/// term. Each element of `brokers` lists the disks that one broker has had. A broker counts once,
/// because no majority includes two of its incarnations.
pub(crate) fn check(
    (leader, group, term): (BrokerId, &str, Term),
    brokers: &[Vec<&Votes>],
    enough: usize,
) -> Result<(), String> {
    let of_group = |votes: &&Votes| {
        let found = votes.iter().find(|(id, _)| RaftGroupId::to_string(id) == group);
        found.map(|(_, vote)| *vote)
    };
    let votes: Vec<Vec<_>> =
        brokers.iter().map(|disks| disks.iter().filter_map(of_group).collect()).collect();
    let grants = |vote: &Vote| {
        let same = vote.node.is_some_and(|node| node.broker == leader);
        vote.term > term || vote.term == term && same
    };
    let granted = votes.iter().filter(|of_broker| of_broker.iter().any(grants)).count();
    if granted >= enough {
        return Ok(());
    }
    Err(format!(
        "broker {leader} leads {group} in term {term} by {granted} durable votes: {votes:?}"
    ))
}

#[cfg(test)]
mod tests {
    use tidelog_types::NodeId;

    use super::*;

    fn vote_for(broker: u32) -> Votes {
        let node = Some(NodeId::new(broker, 1));
        Votes::from([(RaftGroupId::default(), Vote { term: Term(3), node, committed: false })])
    }

    fn check_broker_1(brokers: &[Vec<&Votes>], enough: usize) -> Result<(), String> {
        check((BrokerId(1), &RaftGroupId::default().to_string(), Term(3)), brokers, enough)
    }

    #[test]
    fn leader_by_its_own_vote_alone_is_found() {
        let (yes, no, none) = (&vote_for(1), &vote_for(2), &Votes::new());
        assert_eq!(check_broker_1(&[vec![yes], vec![yes], vec![none]], 2), Ok(()));
        assert!(check_broker_1(&[vec![yes], vec![yes], vec![none]], 3).is_err());
        assert!(check_broker_1(&[vec![yes], vec![no], vec![none]], 2).is_err());
    }

    #[test]
    fn a_broker_with_two_disks_counts_once() {
        let (yes, none) = (&vote_for(1), &Votes::new());
        assert_eq!(check_broker_1(&[vec![yes], vec![none, yes], vec![none]], 2), Ok(()));
        assert!(check_broker_1(&[vec![yes, yes], vec![none], vec![none]], 2).is_err());
    }
}
