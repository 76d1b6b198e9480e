//! The consumer groups whose coordinators this broker leads.

use super::catalogue as m;
use super::page::Page;
use crate::cluster::Cluster;
use crate::{Core, limits};

/// Writes the group metrics from the last lag measurement, and requests a new one. See
/// [`crate::groups::coordinator::Lags`].
pub(super) fn show(page: &mut Page, core: &Core, cluster: &std::sync::Arc<Cluster>) {
    let led = cluster.led_coordinators();
    let groups: Vec<_> = led.iter().flat_map(|led| led.coordinator.groups()).collect();
    page.one(&m::CONSUMER_GROUPS, groups.len());
    let (running, empty): (Vec<_>, Vec<_>) =
        groups.iter().partition(|(_, group)| group.member_count() > 0);
    let shown = running.iter().chain(&empty).take(limits::METRICS_GROUPS_MAX.max(running.len()));
    let members = shown.map(|(name, group)| ([name.as_str()], group.member_count()));
    page.many(&m::GROUP_MEMBERS, members);

    let measured = core.lags.latest();
    let now = cluster.node.now();
    let lags = || {
        measured
            .topics()
            .filter_map(|(group, lag)| Some(([group.as_str(), &lag.topic], lag.overdue?)))
    };
    page.many(&m::GROUP_LAG_RECORDS, lags().map(|(labels, lag)| (labels, lag.records)));
    let seconds = lags().filter_map(|(labels, lag)| Some((labels, lag.age(now)?.as_secs_f64())));
    page.many(&m::GROUP_LAG_SECONDS, seconds);
    page.many(&m::GROUP_OVERRUN, lags().map(|(labels, lag)| (labels, lag.overrun)));
    page.one(&m::GROUP_PARTITIONS_UNKNOWN, measured.unknown());
}
