//! A broker that lost its disk never votes again under its old identity, because it has forgotten
//! its earlier votes and acknowledgements. It may vote only as a later incarnation.

use crate::votes::Votes;

/// Checks the `votes` on the new disk of a wiped broker. `identity` is the identity file there.
pub(crate) fn check(identity: &str, votes: &Votes) -> Result<(), String> {
    let incarnation = identity.lines().find_map(|line| line.strip_prefix("incarnation = "));
    if votes.is_empty() || incarnation.is_some_and(|number| number != "1") {
        return Ok(());
    }
    Err(format!("a broker without its disk has voted under its old identity: {votes:?}"))
}

#[cfg(test)]
mod tests {
    use tidelog_log::Vote;
    use tidelog_types::{RaftGroupId, Term};

    use super::*;

    #[test]
    fn vote_of_a_broker_without_its_disk_is_found() {
        let vote = Vote { term: Term(1), node: None, committed: false };
        let votes = Votes::from([(RaftGroupId::default(), vote)]);
        assert_eq!(check("broker_id = 2\nincarnation = 2\n", &votes), Ok(()));
        assert_eq!(check("", &Votes::new()), Ok(()));
        assert!(check("broker_id = 2\nincarnation = 1\n", &votes).is_err());
        assert!(check("", &votes).is_err());
    }
}
