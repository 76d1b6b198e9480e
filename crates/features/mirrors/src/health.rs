//! What `cluster health` reports about the mirror partitions that this broker leads, and about the
//! controller's jobs.

use std::collections::BTreeMap;

use tidelog_core::Core;
use tidelog_core::cluster::Cluster;
use tidelog_core::limits::FEATURE_WARNINGS_MAX;

use crate::{alarms, status};

/// One line per problem. Partitions with the same problem share a line.
pub fn warnings(core: &Core, cluster: &Cluster) -> Vec<String> {
    let machine = cluster.machine();
    let mut warnings = Vec::new();
    for name in machine.mirrors().all().keys() {
        let mirror = status::local(core, cluster, name, &machine.mirrors().unpromoted(name));
        let mut affected = BTreeMap::<_, Vec<_>>::new();
        for topic in &mirror.topics {
            for report in &topic.partitions {
                for lack in alarms::of_partition(report, core.now()) {
                    let partitions = affected.entry(lack.text(report)).or_default();
                    partitions.push(format!("{}/{}", topic.name, report.partition));
                }
            }
        }
        warnings.extend(affected.iter().map(|(problem, partitions)| match &partitions[..] {
            [only] => format!("mirror {name}, partition {only}: {problem}"),
            all => format!("mirror {name}, {} partitions such as {}: {problem}", all.len(), all[0]),
        }));
        warnings.extend(mirror.problems.iter().map(|problem| format!("mirror {name}: {problem}")));
    }
    warnings.truncate(FEATURE_WARNINGS_MAX);
    warnings
}
