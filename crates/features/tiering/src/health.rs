//! The problems of tiered storage, for the log, `remote status` and `cluster health`.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_core::Core;
use tidelog_core::cluster::Cluster;
use tidelog_core::cluster::hosted::Replica;
use tidelog_core::features::Internals;
use tidelog_core::limits::FEATURE_WARNINGS_MAX;
use tidelog_metadata::{Machine, TierMode};
use tidelog_raft::Partition;
use tidelog_types::Offset;
use tidelog_types::sync::MutexExt;
use tokio::time::Instant;

use crate::TieringRuntime;
use crate::problems::{line, missing_records};
use crate::store::is_tiered;
use crate::worker::integrity::damage_in;

/// How long the free space is watched before its trend is reported.
const TREND_TIME_MIN: Duration = Duration::from_secs(10);

/// This broker's lines for `cluster health`.
pub fn warnings(core: &Core, cluster: &Cluster) -> Vec<String> {
    let lines = problems(core, cluster);
    let forecast = time_until_full(core, cluster).filter(|_| !lines.is_empty());
    let forecast =
        forecast.map(|minutes| format!("at its recent rate, the disk is full in {minutes:.0} min"));
    let lines = lines.into_iter().take(FEATURE_WARNINGS_MAX - 1).chain(forecast);
    lines.map(|line| format!("tiered storage on broker {}: {line}", cluster.me.broker)).collect()
}

/// One line per problem. Partitions with the same problem share a line.
pub(crate) fn problems(core: &Core, cluster: &Cluster) -> Vec<String> {
    let machine = cluster.machine();
    let mut affected = BTreeMap::<_, Vec<_>>::new();
    for replica in cluster.hosted.all() {
        if let Some(problem) = of_replica(core, &machine, &replica) {
            affected.entry(problem).or_default().push(replica.group);
        }
    }
    let of_partitions = affected.into_iter().map(|(problem, groups)| match groups.len() {
        1 => format!("{}: {problem}", machine.partition_name(groups[0])),
        count => {
            format!("{count} partitions such as {}: {problem}", machine.partition_name(groups[0]))
        }
    });
    core.runtime::<TieringRuntime>().problems.all().into_iter().chain(of_partitions).collect()
}

/// A replica's most important problem.
pub(crate) fn of_replica(core: &Core, machine: &Machine, replica: &Replica) -> Option<String> {
    let partition = replica.partition()?;
    let Some(remote) = partition.remote() else {
        let topic = replica.group.topic;
        let is_wanted = machine.tier_policy(topic).mode == TierMode::On
            || partition.archive().manifest.is_some()
            || machine.refuse_restoring(topic).is_err();
        return is_wanted
            .then(|| "remote.url is not set, so nothing is uploaded or evicted".to_owned());
    };
    // This comes first, because the other problems that it causes would advise accepting the loss.
    if is_tiered(machine, replica)
        && let Some(missing) = missing_records(partition)
    {
        return Some(missing);
    }
    let worker = core.runtime::<TieringRuntime>().workers.locked().get(&replica.group).cloned()?;
    // The leader reports known damage for all replicas.
    let all = Offset::ZERO..Offset(u64::MAX);
    let known = || damage_in(partition, all).filter(|_| partition.leadership().borrow().ready);
    let read = remote.problem().or_else(known).map(|err| line("reading", &err));
    worker
        .leader_problems
        .all()
        .pop()
        .or(worker.problems.all().pop())
        .or(read)
        .or_else(|| held_tombstones(machine, partition))
}

/// Says so if compaction keeps its tombstones until an operator acts.
fn held_tombstones(machine: &Machine, partition: &Partition) -> Option<String> {
    let progress = partition.watermarks().progress;
    let archive = partition.archive();
    let topic = partition.group().topic;
    let mature = machine.topic_config(topic)?.compaction.and(progress.compaction.mature)?;
    let reason = if archive.may_be_only_copy(progress.log_start) {
        "older values may be only in the store"
    } else if machine.tier_policy(topic).mode == TierMode::Off {
        "they are not uploaded"
    } else {
        return None;
    };
    (!archive.releases_tombstones(progress.log_start, mature.offset))
        .then(|| format!("compaction keeps all tombstones, because {reason}: see docs/tiering.md"))
}

/// Notes the free disk space when uploads or evictions start to fail.
pub(crate) fn track_outage(core: &Core, cluster: &Cluster) {
    let is_failing = core.runtime::<TieringRuntime>().workers.locked().values().any(|worker| {
        [&worker.problems, &worker.leader_problems]
            .iter()
            .any(|problems| !problems.errors.locked().is_empty())
    });
    let mut outage = core.runtime::<TieringRuntime>().outage.locked();
    *outage = outage
        .or(cluster.node.free_bytes().map(|free| (Instant::now(), free)))
        .filter(|_| is_failing);
}

/// In minutes, if the free space has shrunk since the problems began.
fn time_until_full(core: &Core, cluster: &Cluster) -> Option<f64> {
    let (since, before) = core
        .runtime::<TieringRuntime>()
        .outage
        .locked()
        .filter(|(since, _)| since.elapsed() >= TREND_TIME_MIN)?;
    let free = cluster.node.free_bytes().filter(|free| *free < before)?;
    let usable = free.saturating_sub(core.config.storage.free_min.0);
    Some(since.elapsed().as_secs_f64() / 60.0 * usable as f64 / (before - free) as f64)
}
