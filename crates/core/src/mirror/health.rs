//! What `cluster health` reports about the mirror partitions that this broker leads, and about the
//! controller's jobs.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_raft::Partition;
use tidelog_types::sync::MutexExt;

use crate::Core;
use crate::cluster::Cluster;

/// The most warnings in a report.
pub(crate) const WARNINGS_MAX: usize = 20;
/// A problem that may pass by itself is reported after this time.
const GRACE: Duration = Duration::from_secs(10);
/// How long lost records are reported. `mirror status` keeps showing them.
const LOSS_REPORTED_MS: i64 = 24 * 3_600_000;

/// One line per problem. Partitions with the same problem share a line.
pub(crate) fn warnings(core: &Core, cluster: &Cluster) -> Vec<String> {
    let machine = cluster.machine();
    if machine.mirrors().all().is_empty() {
        return Vec::new();
    }
    let mut affected = BTreeMap::<_, Vec<_>>::new();
    for replica in cluster.hosted.all().into_iter().filter(|replica| replica.leads()) {
        if let Some(((name, _), partition)) =
            machine.mirrors().copying(replica.group.topic).zip(replica.partition())
        {
            for problem in problems(core, partition) {
                affected
                    .entry((problem, name))
                    .or_default()
                    .push(format!("{}/{}", replica.topic, replica.group.partition));
            }
        }
    }
    let of_partitions = affected.into_iter().map(|((problem, name), partitions)| match partitions
        .len()
    {
        1 => format!("mirror {name}, partition {}: {problem}", partitions[0]),
        count => format!("mirror {name}, {count} partitions such as {}: {problem}", partitions[0]),
    });
    let jobs = core.mirrors.jobs.locked().clone();
    let of_jobs = jobs.iter().flat_map(|(name, job)| {
        job.status().problems.into_iter().map(move |problem| format!("mirror {name}: {problem}"))
    });
    of_partitions.chain(of_jobs).take(WARNINGS_MAX).collect()
}

fn problems(core: &Core, partition: &Partition) -> impl Iterator<Item = String> {
    let source = &partition.write_state().source;
    let lost = source.lost.as_ref().filter(|(_, time)| core.now().0 - time.0 < LOSS_REPORTED_MS);
    let lost = lost.map(|(offsets, _)| {
        format!(
            "lost offsets {} to {}, which the source deleted before they were copied",
            offsets.start,
            offsets.end.0 - 1
        )
    });
    let seen = core
        .mirrors
        .observations
        .locked()
        .get(&partition.group())
        .and_then(|seen| seen.problem.clone());
    let waiting = seen
        .filter(|(_, since)| since.elapsed() >= GRACE)
        .map(|(problem, _)| format!("waiting: {problem}"));
    let stopped = (!source.stop.is_empty()).then(|| format!("stopped: {}", source.stop));
    lost.into_iter().chain(stopped.or(waiting))
}
