//! When a node becomes leader, a majority of its Raft group has persisted a vote for it. A node
//! that forgot its vote in a crash could vote twice in one term.

use tidelog_types::{BrokerId, RaftGroupId, Term};

use crate::votes::Votes;

/// Checks that at least `enough` of the `disks` hold a vote for `leader` in `term`, or a vote in a
/// later term.
pub(crate) fn check(
    (leader, group, term): (BrokerId, &str, Term),
    disks: &[Votes],
    enough: usize,
) -> Result<(), String> {
    let of_group = |votes: &Votes| {
        let found = votes.iter().find(|(id, _)| RaftGroupId::to_string(id) == group);
        found.map(|(_, vote)| *vote)
    };
    let votes: Vec<_> = disks.iter().map(of_group).collect();
    let granted = votes.iter().flatten().filter(|vote| {
        let same = vote.node.is_some_and(|node| node.broker == leader);
        vote.term > term || vote.term == term && same
    });
    let granted = granted.count();
    if granted >= enough {
        return Ok(());
    }
    Err(format!(
        "broker {leader} leads {group} in term {term} by {granted} durable votes: {votes:?}"
    ))
}

#[cfg(test)]
mod tests {
    use tidelog_log::Vote;
    use tidelog_types::NodeId;

    use super::*;

    #[test]
    fn leader_by_its_own_vote_alone_is_found() {
        let vote = |broker| {
            let node = Some(NodeId::new(broker, 1));
            Votes::from([(RaftGroupId::default(), Vote { term: Term(3), node, committed: false })])
        };
        let group = RaftGroupId::default().to_string();
        let check = |disks: &[Votes], enough| check((BrokerId(1), &group, Term(3)), disks, enough);
        assert_eq!(check(&[vote(1), vote(1), Votes::new()], 2), Ok(()));
        assert!(check(&[vote(1), vote(1), Votes::new()], 3).is_err());
        assert!(check(&[vote(1), vote(2), Votes::new()], 2).is_err());
    }
}
