//! Names the optional workloads and scenarios, so that a range of seeds can show that it had each.

use crate::faults::Kind;
use crate::figures::Figures;
use crate::kafka::Protocol;
use crate::plan::Plan;
use crate::recovering::WorstDay;

/// A name, with a function that tells whether a plan has the workload.
type Workload = (&'static str, fn(&Plan) -> bool);

const ALL: [Workload; 24] = [
    ("Consumer groups", |plan| plan.groups),
    ("Compaction", |plan| plan.views),
    ("Trims", |plan| plan.trims),
    ("Transactions", |plan| plan.transactions),
    ("Queues", |plan| plan.queues),
    ("Queues combined with other features", |plan| plan.combined),
    ("Conditional appends", |plan| plan.keys),
    ("Kafka producers", |plan| plan.kafka.is_some()),
    ("Kafka classic groups", |plan| has_kafka_group(plan, Protocol::Classic)),
    ("Kafka KIP-848 groups", |plan| has_kafka_group(plan, Protocol::Consumer)),
    ("Kafka transactions", |plan| plan.transactions && plan.kafka.is_some()),
    ("Follower reads", |plan| plan.racks),
    ("Mirroring", |plan| plan.mirror),
    ("Tiered storage", |plan| plan.tiering),
    ("Restore of the cluster", crate::tiering::loses_cluster),
    ("Reassignment", |plan| plan.moves),
    ("Membership changes", |plan| plan.roster.is_some()),
    ("Replacement in place", |plan| plan.replacement.is_some()),
    ("Acks without fsync", |plan| plan.powerless.is_some()),
    ("Five replicas", |plan| plan.replicas == 5),
    ("Unsafe recovery", |plan| WorstDay::of(plan).is_some()),
    ("A lost file", |plan| has_fault(plan, Kind::LostFile)),
    ("Small disks", |plan| has_fault(plan, Kind::SmallDisk)),
    ("Slow links", |plan| has_fault(plan, Kind::SlowLink)),
];

fn has_fault(plan: &Plan, kind: Kind) -> bool {
    plan.faults.iter().any(|fault| fault.kind == kind)
}

fn has_kafka_group(plan: &Plan, protocol: Protocol) -> bool {
    plan.groups && plan.kafka.is_some_and(|roles| roles.protocol == protocol)
}

/// The workloads of `plan`.
pub(crate) fn of(plan: &Plan) -> Vec<&'static str> {
    ALL.iter().filter(|(_, has)| has(plan)).map(|(name, _)| *name).collect()
}

/// The workloads that no conclusive seed has counted in `figures`.
pub(crate) fn missing(figures: &Figures) -> Vec<&'static str> {
    let names = ALL.iter().map(|(name, _)| *name);
    names.filter(|name| figures.get(&format!("workload {name}")).is_none()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_workload_is_missing_until_a_seed_counts_it() {
        let figures = Figures::read("figure workload Queues: 1");
        assert_eq!(missing(&figures).len(), ALL.len() - 1);
        assert!(!missing(&figures).contains(&"Queues"));
    }
}
