//! The queues of the partitions that this broker leads, and its queue clients.

use tidelog_core::features::Internals;
use tidelog_core::metrics::Page;
use tidelog_core::{Core, Limit, limits};
use tidelog_proto::v1::QueuePartition;
use tidelog_types::queue::DropReason;

use crate::QueueRuntime;

tidelog_core::families! {
    "Queues" {
        QUEUE_READY: Gauge "tidelog_queue_ready_records" ["queue_namespace", "queue", "partition"], "Records that wait for a worker. It is an upper bound, which counts offsets for the records that the queue has not read. The partition's leader reports this and the other metrics with these labels.";
        QUEUE_LEASED: Gauge "tidelog_queue_leased_records" ["queue_namespace", "queue", "partition"], "Records that a worker has.";
        QUEUE_DELAYED: Gauge "tidelog_queue_delayed_records" ["queue_namespace", "queue", "partition"], "Records that wait for their due time or a retry.";
        QUEUE_DYING: Gauge "tidelog_queue_dying_records" ["queue_namespace", "queue", "partition"], "Records whose dead letter is not written yet.";
        QUEUE_SET_ASIDE: Gauge "tidelog_queue_set_aside_records" ["queue_namespace", "queue", "partition"], "Dying records that can be neither delivered nor dead-lettered.";
        QUEUE_MISPLACED: Gauge "tidelog_queue_misplaced_records" ["queue_namespace", "queue", "partition"], "Records of an ordered queue whose key belonged in another partition, since the queue was created.";
        QUEUE_LIFETIME_DROPS: Gauge "tidelog_queue_lifetime_drops" ["queue_namespace", "queue", "partition", "reason"], "Records that were given up without an ack or a dead letter, since the queue was created. A reason appears with its first drop.";
        QUEUE_OLDEST_SECONDS: Gauge "tidelog_queue_oldest_record_seconds" ["queue_namespace", "queue", "partition"], "Time since the first unfinished record entered the queue. 0 if there is none.";
        QUEUE_DELIVERED: Counter "tidelog_queue_delivered_records_total" [], "Records that this broker has leased to workers, including redeliveries.";
        QUEUE_ACKED: Counter "tidelog_queue_acked_records_total" [], "Records that workers have acked on this broker's partitions.";
        QUEUE_DEAD_LETTERED: Counter "tidelog_queue_dead_lettered_records_total" [], "Dead letters that this broker has written.";
        QUEUE_TRIMMED: Counter "tidelog_queue_trimmed_records_total" [], "Unfinished records that retention, a trim or compaction has deleted.";
        QUEUE_DROPPED: Counter "tidelog_queue_dropped_records_total" ["reason"], "Records that queues have given up on this broker's partitions, without an ack or a dead letter.";
        QUEUE_UNROUTABLE: Counter "tidelog_queue_unroutable_messages_total" [], "AMQP messages that this broker could route to no queue.";
        QUEUE_MISSED: Counter "tidelog_queue_missed_messages_total" [], "Copies of messages that this broker did not write, because the route to their queue was suspended. Their publishes failed.";
        QUEUE_MISSED_BY_QUEUE: Gauge "tidelog_queue_missed_messages" ["queue_namespace", "queue"], "The same for each queue, since this broker started. A queue appears with its first miss.";
        QUEUE_CONSUMERS: Gauge "tidelog_queue_consumers" [], "AMQP consumers and Work streams that are connected to this broker.";
    }
}

type Value<'a> = &'a dyn Fn(&QueuePartition) -> f64;

/// Writes the current values.
pub fn show(page: &mut Page, core: &Core) {
    let queues = core.runtime::<QueueRuntime>();
    page.one(&QUEUE_CONSUMERS, core.counts.of(Limit::QueueConsumers).used());
    page.one(&QUEUE_DELIVERED, queues.delivered.value());
    page.one(&QUEUE_ACKED, queues.acked.value());
    page.one(&QUEUE_DEAD_LETTERED, queues.dead_lettered.value());
    let dropped = |reason: DropReason| queues.dropped(reason).value();
    page.one(&QUEUE_TRIMMED, dropped(DropReason::Deleted) + dropped(DropReason::Compacted));
    let by_reason = DropReason::ALL.iter().map(|reason| ([reason.name()], dropped(*reason)));
    page.many(&QUEUE_DROPPED, by_reason);
    page.one(&QUEUE_UNROUTABLE, queues.unroutable.value());
    page.one(&QUEUE_MISSED, queues.missed.total.value());
    let mut by_name = std::collections::BTreeMap::new();
    let missed = queues.missed.by_queue();
    for misses in &missed {
        // A queue that was created again has another id.
        let name = &misses.queue.name;
        *by_name.entry([&*name.namespace, &*name.name]).or_insert(0) += misses.messages;
    }
    page.many(&QUEUE_MISSED_BY_QUEUE, by_name);

    let rows = queues.progress.all().into_iter().take(limits::METRICS_REPLICAS_MAX);
    let rows: Vec<_> =
        rows.map(|row| (row.queue, row.partition.to_string(), row.progress)).collect();
    let now = core.now().0;
    let age =
        |it: &QueuePartition| it.oldest_time_ms.map_or(0, |time| now.saturating_sub(time).max(0));
    let gauges: [(_, Value<'_>); 7] = [
        (&QUEUE_READY, &|it| it.ready as f64),
        (&QUEUE_LEASED, &|it| it.leased as f64),
        (&QUEUE_DELAYED, &|it| it.delayed as f64),
        (&QUEUE_DYING, &|it| it.dying as f64),
        (&QUEUE_SET_ASIDE, &|it| it.set_aside_count as f64),
        (&QUEUE_MISPLACED, &|it| it.misplaced as f64),
        (&QUEUE_OLDEST_SECONDS, &|it| age(it) as f64 / 1_000.0),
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
    page.many(&QUEUE_LIFETIME_DROPS, drops);
}
