//! The mirror partitions that this broker leads, and the controller's jobs.

use tidelog_proto::v1::MirrorPartition;

use super::catalogue as m;
use super::page::Page;
use crate::cluster::Cluster;
use crate::core::Core;
use crate::limits;
use crate::mirror::lacks::{self, Lack};
use crate::mirror::status;

type Value<'a> = &'a dyn Fn(&MirrorPartition) -> u64;

pub(super) fn show(page: &mut Page, core: &Core, cluster: &Cluster) {
    page.one(&m::MIRROR_FETCHED_BYTES, core.mirrors.fetched_bytes.value());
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
        lacks::of_partition(report, core.now()).any(|found| found == lack)
    };
    let sums: [(_, Value<'_>); 4] = [
        (&m::MIRROR_LAG_RECORDS, &|report| if report.is_deleted { 0 } else { report.lag_records }),
        (&m::MIRROR_WAITING, &|report| {
            (!report.is_stopped && !report.is_deleted && !report.problem.is_empty()).into()
        }),
        (&m::MIRROR_STOPPED, &|report| has(report, Lack::Stopped).into()),
        (&m::MIRROR_LOST, &|report| {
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
        &m::MIRROR_LAG_SECONDS,
        topics.iter().filter_map(|(labels, led)| Some((*labels, longest(led)?))),
    );
    let jobs = || {
        mirrors.iter().filter_map(|(name, mirror)| Some(([*name], mirror, mirror.offsets_age_ms?)))
    };
    page.many(
        &m::MIRROR_PROBLEMS,
        jobs().map(|(labels, mirror, _)| (labels, mirror.problems.len() as u64)),
    );
    page.many(&m::MIRROR_OFFSETS_AGE, jobs().map(|(labels, _, age_ms)| (labels, seconds(age_ms))));
}
