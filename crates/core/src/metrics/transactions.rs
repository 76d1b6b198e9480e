//! The transactions that this broker coordinates, and those that are open in its partitions.

use std::sync::Arc;

use tidelog_raft::Role;

use super::catalogue as m;
use super::page::Page;
use crate::cluster::Cluster;
use crate::transactions::describe::is_unfinished;
use crate::{Core, limits};

pub(super) fn show(page: &mut Page, core: &Core, cluster: &Arc<Cluster>) {
    let (mut ids, mut unfinished) = (0, 0);
    for led in cluster.led_coordinators() {
        led.coordinator.transactions(|table| {
            ids += table.len();
            unfinished += table.unfinished().filter(|(id, it)| is_unfinished(core, id, it)).count();
        });
    }
    page.one(&m::TRANSACTIONAL_IDS, ids);
    page.one(&m::TRANSACTIONS_UNFINISHED, unfinished);
    let counters = &core.counters;
    let ended = [
        (["commit"], &counters.transactions_committed),
        (["abort"], &counters.transactions_aborted),
    ];
    page.many(
        &m::TRANSACTIONS,
        ended.into_iter().map(|(labels, counter)| (labels, counter.value())),
    );
    page.one(&m::TRANSACTIONS_EXPIRED, counters.transactions_expired.value());

    let now = cluster.node.now();
    let held_back = cluster.hosted.all().into_iter().filter_map(|replica| {
        let since =
            replica.partition()?.transactions().open().values().map(|open| open.since).min()?;
        replica.leadership().filter(|it| it.role == Role::Leader)?;
        let seconds = now.0.saturating_sub(since.0).max(0) as f64 / 1_000.0;
        Some((replica.topic.to_string(), replica.group.partition.to_string(), seconds))
    });
    let held_back: Vec<_> = held_back.take(limits::METRICS_REPLICAS_MAX).collect();
    let rows =
        held_back.iter().map(|(topic, partition, seconds)| ([topic.as_str(), partition], *seconds));
    page.many(&m::PARTITION_OPEN_TRANSACTION_SECONDS, rows);
}
