//! The queues of the partitions that this broker leads, and its queue clients.

use tidelog_proto::v1::QueuePartition;
use tidelog_types::queue::DropReason;

use super::catalogue as m;
use super::page::Page;
use crate::core::Core;
use crate::{Limit, limits};

type Value<'a> = &'a dyn Fn(&QueuePartition) -> f64;

pub(super) fn show(page: &mut Page, core: &Core) {
    let queues = &core.queues;
    page.one(&m::QUEUE_CONSUMERS, core.counts.of(Limit::QueueConsumers).used());
    page.one(&m::QUEUE_DELIVERED, queues.delivered.value());
    page.one(&m::QUEUE_ACKED, queues.acked.value());
    page.one(&m::QUEUE_DEAD_LETTERED, queues.dead_lettered.value());
    let dropped = |reason: DropReason| queues.dropped(reason).value();
    page.one(&m::QUEUE_TRIMMED, dropped(DropReason::Deleted) + dropped(DropReason::Compacted));
    let by_reason = DropReason::ALL.iter().map(|reason| ([reason.name()], dropped(*reason)));
    page.many(&m::QUEUE_DROPPED, by_reason);
    page.one(&m::QUEUE_UNROUTABLE, queues.unroutable.value());
    page.one(&m::QUEUE_MISSED, queues.missed.total.value());
    let mut by_name = std::collections::BTreeMap::new();
    let missed = queues.missed.by_queue();
    for misses in &missed {
        // A queue that was created again has another id.
        let name = &misses.queue.name;
        *by_name.entry([&*name.namespace, &*name.name]).or_insert(0) += misses.messages;
    }
    page.many(&m::QUEUE_MISSED_BY_QUEUE, by_name);

    let rows = queues.progress.all().into_iter().take(limits::METRICS_REPLICAS_MAX);
    let rows: Vec<_> =
        rows.map(|row| (row.queue, row.partition.to_string(), row.progress)).collect();
    let now = core.now().0;
    let age =
        |it: &QueuePartition| it.oldest_time_ms.map_or(0, |time| now.saturating_sub(time).max(0));
    let gauges: [(_, Value<'_>); 7] = [
        (&m::QUEUE_READY, &|it| it.ready as f64),
        (&m::QUEUE_LEASED, &|it| it.leased as f64),
        (&m::QUEUE_DELAYED, &|it| it.delayed as f64),
        (&m::QUEUE_DYING, &|it| it.dying as f64),
        (&m::QUEUE_SET_ASIDE, &|it| it.set_aside_count as f64),
        (&m::QUEUE_MISPLACED, &|it| it.misplaced as f64),
        (&m::QUEUE_OLDEST_SECONDS, &|it| age(it) as f64 / 1_000.0),
    ];
    for (family, value) in gauges {
        let samples = rows.iter().map(|(queue, partition, it)| {
            ([&*queue.name.namespace, &*queue.name.name, partition], value(it))
        });
        page.many(family, samples);
    }
    let drops = rows.iter().flat_map(|(queue, partition, progress)| {
        progress.drops.iter().map(move |drops| {
            ([&*queue.name.namespace, &*queue.name.name, partition, &drops.reason], drops.records)
        })
    });
    page.many(&m::QUEUE_LIFETIME_DROPS, drops);
}
