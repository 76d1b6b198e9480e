//! The mirror partitions that this broker leads, and the controller's jobs.

use tidelog_core::cluster::Cluster;
use tidelog_core::features::Internals;
use tidelog_core::metrics::Page;
use tidelog_core::{Core, limits};
use tidelog_proto::v1::MirrorPartition;

use crate::alarms::{self, Lack};
use crate::{MirrorRuntime, status};

tidelog_core::families! {
    "Mirrors" {
        MIRROR_LAG_RECORDS: Gauge "tidelog_mirror_lag_records" ["mirror", "topic"], "Offsets that the source had at the last contact and that are not copied, in the partitions that this broker leads.";
        MIRROR_LAG_SECONDS: Gauge "tidelog_mirror_lag_seconds" ["mirror", "topic"], "The longest time since the copy of one of those partitions was complete. It also grows while the source is unreachable, or the mirror is paused.";
        MIRROR_WAITING: Gauge "tidelog_mirror_waiting_partitions" ["mirror", "topic"], "Those partitions that retry after a problem.";
        MIRROR_STOPPED: Gauge "tidelog_mirror_stopped_partitions" ["mirror", "topic"], "Those partitions that have stopped and need an operator. A topic that the source has deleted does not count.";
        MIRROR_LOST: Gauge "tidelog_mirror_lost_offsets" ["mirror", "topic"], "The size of the last range, in each of those partitions, that the source deleted before it was copied, for a day after the loss.";
        MIRROR_PROBLEMS: Gauge "tidelog_mirror_problems" ["mirror"], "The topics, offsets, schemas, users or queues that a switch would lack, and unfinished promotions. The controller reports this.";
        MIRROR_OFFSETS_AGE: Gauge "tidelog_mirror_offsets_age_seconds" ["mirror"], "Time since the controller last copied all committed offsets.";
        MIRROR_FETCHED_BYTES: Counter "tidelog_mirror_fetched_bytes_total" [], "Bytes of batches that this broker has fetched from sources.";
    }
}

type Value<'a> = &'a dyn Fn(&MirrorPartition) -> u64;

/// Writes the current values.
pub fn show(page: &mut Page, core: &Core, cluster: &Cluster) {
    page.one(&MIRROR_FETCHED_BYTES, core.runtime::<MirrorRuntime>().fetched_bytes.value());
    let machine = cluster.machine();
    let names = machine.mirrors().all().keys().map(String::as_str);
    let mirrors: Vec<_> = names
        .map(|name| (name, status::local(core, cluster, name, &machine.mirrors().unpromoted(name))))
        .collect();
    let topics = mirrors.iter().flat_map(|(name, mirror)| {
        mirror.topics.iter().map(|topic| ([*name, &topic.name], &topic.partitions))
    });
    let topics: Vec<_> =
        topics.filter(|(_, led)| !led.is_empty()).take(limits::METRICS_REPLICAS_MAX).collect();
    let has = |report: &MirrorPartition, lack| {
        alarms::of_partition(report, core.now()).any(|found| found == lack)
    };
    let sums: [(_, Value<'_>); 4] = [
        (&MIRROR_LAG_RECORDS, &|report| if report.is_deleted { 0 } else { report.lag_records }),
        (&MIRROR_WAITING, &|report| {
            (!report.is_stopped && !report.is_deleted && !report.problem.is_empty()).into()
        }),
        (&MIRROR_STOPPED, &|report| has(report, Lack::Stopped).into()),
        (&MIRROR_LOST, &|report| {
            let lost = report.lost.filter(|_| has(report, Lack::Lost));
            lost.map_or(0, |lost| lost.end.abs_diff(lost.start))
        }),
    ];
    for (family, value) in sums {
        page.many(
            family,
            topics.iter().map(|(labels, led)| (*labels, led.iter().map(value).sum::<u64>())),
        );
    }
    let seconds = |ms: u64| ms as f64 / 1_000.0;
    let longest = |led: &[MirrorPartition]| {
        let copied = led.iter().filter(|partition| !partition.is_deleted);
        copied.filter_map(|partition| partition.lag_ms).max().map(seconds)
    };
    page.many(
        &MIRROR_LAG_SECONDS,
        topics.iter().filter_map(|(labels, led)| Some((*labels, longest(led)?))),
    );
    let jobs = || {
        mirrors.iter().filter_map(|(name, mirror)| Some(([*name], mirror, mirror.offsets_age_ms?)))
    };
    page.many(
        &MIRROR_PROBLEMS,
        jobs().map(|(labels, mirror, _)| (labels, mirror.problems.len() as u64)),
    );
    page.many(&MIRROR_OFFSETS_AGE, jobs().map(|(labels, _, age_ms)| (labels, seconds(age_ms))));
}
