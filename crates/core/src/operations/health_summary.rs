//! The parts of the health summary that name brokers. Each is empty if there is no such problem.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_proto::v1::{AwaitedBroker, OneWayLink};
use tidelog_raft::StorageFault;
use tidelog_types::{BrokerId, NodeId};

/// The most links, and the most faults, that the summary names.
const NAMED_MAX: usize = 4;

/// Says which brokers cannot connect to which.
pub(super) fn summarize_links(
    one_way: &[OneWayLink],
    cut: &BTreeSet<(BrokerId, BrokerId)>,
) -> String {
    let one_way = one_way.iter().map(|OneWayLink { from_broker_id, to_broker_id }| {
        format!("broker {from_broker_id} cannot connect to broker {to_broker_id}")
    });
    let cut =
        cut.iter().map(|(one, other)| format!("brokers {one} and {other} cannot reach each other"));
    first_few(cut.chain(one_way).collect())
}

pub(super) fn summarize_faults(faults: &BTreeMap<NodeId, StorageFault>) -> String {
    first_few(
        faults.iter().map(|(node, fault)| format!("on broker {}, {fault}", node.broker)).collect(),
    )
}

/// Names the absent brokers that Raft groups wait for.
pub(super) fn summarize_waits(awaited: &[AwaitedBroker]) -> String {
    let describe = |AwaitedBroker { broker_id, raft_groups, names }: &AwaitedBroker| {
        let first = names.first().map_or("", String::as_str);
        let waiting = match raft_groups {
            1 => format!("{first} waits"),
            _ => format!("{first} and {} more wait", raft_groups - 1),
        };
        format!("; {waiting} for broker {broker_id}")
    };
    awaited.iter().map(describe).collect()
}

fn first_few(parts: Vec<String>) -> String {
    let more = parts.len().saturating_sub(NAMED_MAX);
    let named: String = parts.into_iter().take(NAMED_MAX).map(|part| format!("; {part}")).collect();
    if more == 0 { named } else { format!("{named} (and {more} more)") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_names_the_first_broken_links() {
        let link = |to_broker_id| OneWayLink { from_broker_id: 1, to_broker_id };
        let links: Vec<_> = (2..=7).map(link).collect();
        let (none, cut) = ([].into(), [(BrokerId(2), BrokerId(5))].into());
        assert_eq!(summarize_links(&[], &none), "");
        assert_eq!(summarize_links(&[], &cut), "; brokers 2 and 5 cannot reach each other");
        assert_eq!(summarize_links(&links[..1], &none), "; broker 1 cannot connect to broker 2");
        assert!(summarize_links(&links, &none).ends_with("connect to broker 5 (and 2 more)"));
    }
}
