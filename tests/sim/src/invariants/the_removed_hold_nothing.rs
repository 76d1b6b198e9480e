//! After membership changes, the cluster consists of exactly the remaining brokers. No partition or
//! Raft group refers to a removed broker, and every partition is fully replicated.

use std::collections::BTreeSet;

use crate::cluster::REPLICAS;

/// The state that the cluster reports.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    /// The registered brokers.
    pub(crate) brokers: BTreeSet<u32>,
    /// The total number of replicas, including those of the group coordinators.
    pub(crate) replicas: usize,
    /// The expected number of replicas.
    pub(crate) replicas_wanted: usize,
    /// The partitions of user topics.
    pub(crate) partitions: Vec<SeenPartition>,
    /// Reasons why a broker cannot be stopped safely. Any entry means that a partition or the
    /// metadata Raft group is missing a voter.
    pub(crate) needed: Vec<String>,
    /// All brokers are alive, all partitions have leaders, and all replicas are up to date.
    pub(crate) is_well: bool,
}

/// The reported state of a partition.
#[derive(Clone, Debug)]
pub(crate) struct SeenPartition {
    pub(crate) name: String,
    /// Every broker listed for the partition, in the metadata or in its Raft membership.
    pub(crate) named: BTreeSet<u32>,
    /// The number of live voters.
    pub(crate) vote: usize,
}

/// Checks the reported state against the brokers that should be `left`.
pub(crate) fn check(left: &BTreeSet<u32>, seen: &Seen) -> Result<(), String> {
    let Seen { brokers, replicas, replicas_wanted, partitions, needed, is_well } = seen;
    if brokers != left {
        return Err(format!("brokers {left:?} should be left, and {brokers:?} are listed"));
    }
    let all = REPLICAS as usize;
    let is_whole =
        |it: &&SeenPartition| it.named.is_subset(left) && it.named.len() == all && it.vote == all;
    if let Some(SeenPartition { name, named, vote }) = partitions.iter().find(|it| !is_whole(it)) {
        return Err(format!("{name} names {named:?}, of which {vote} vote; {left:?} are left"));
    }
    if replicas != replicas_wanted {
        return Err(format!("{left:?} have {replicas} replicas, {replicas_wanted} are wanted"));
    }
    if !needed.is_empty() || !is_well {
        return Err(format!(
            "{left:?} are left, which are well: {is_well}, and needed: {needed:?}"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_that_is_named_or_missed_after_it_was_removed_is_found() {
        let left = BTreeSet::from([1, 3, 4]);
        let partition = |named: [u32; 3], vote| SeenPartition {
            name: "orders/0".to_owned(),
            named: named.into(),
            vote,
        };
        let well = || Seen {
            brokers: left.clone(),
            replicas: 3,
            replicas_wanted: 3,
            partitions: vec![partition([1, 3, 4], 3)],
            needed: Vec::new(),
            is_well: true,
        };
        let check = |seen| check(&left, &seen);
        assert_eq!(check(well()), Ok(()));
        assert!(check(Seen { brokers: BTreeSet::from([1, 2, 3, 4]), ..well() }).is_err());
        assert!(check(Seen { partitions: vec![partition([1, 2, 3], 3)], ..well() }).is_err());
        assert!(check(Seen { partitions: vec![partition([1, 3, 4], 2)], ..well() }).is_err());
        assert!(check(Seen { replicas: 2, ..well() }).is_err());
        assert!(check(Seen { needed: vec!["metadata".to_owned()], ..well() }).is_err());
        assert!(check(Seen { is_well: false, ..well() }).is_err());
    }
}
