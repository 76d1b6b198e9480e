//! Broker-wide metrics, from its counters, Raft node and disk.

use tidelog_raft::{Role, StorageFault};

use super::catalogue as m;
use super::page::Page;
use crate::cluster::Cluster;
use crate::counters::ByCode;
use crate::{Core, limits};

/// Writes the metrics that exist even before the broker has found its cluster.
pub(super) fn show(page: &mut Page, core: &Core) {
    let c = &core.counters;
    page.one(&m::PRODUCE_BATCHES, c.produce_batches.value());
    page.one(&m::PRODUCE_RECORDS, c.produce_records.value());
    page.one(&m::PRODUCE_BYTES, c.produce_bytes.value());
    page.histogram(&m::PRODUCE_SECONDS, &c.produce_times);
    page.many(&m::PRODUCE_ERRORS, errors(&c.produce_errors));
    page.one(&m::PRODUCE_THROTTLED, c.produce_throttled.value());
    page.one(&m::IN_FLIGHT_BYTES, core.in_flight.used());

    page.one(&m::FETCH_BATCHES, c.fetch_batches.value());
    page.one(&m::FETCH_RECORDS, c.fetch_records.value());
    page.one(&m::FETCH_BYTES, c.fetch_bytes.value());
    page.one(&m::FOLLOWER_FETCH_BYTES, c.follower_fetch_bytes.value());
    page.histogram(&m::FETCH_READ_SECONDS, &c.fetch_read_times);
    page.many(&m::FETCH_ERRORS, errors(&c.fetch_errors));
    page.one(&m::FETCH_STREAMS, core.counts.of(crate::Limit::FetchStreams).used());
    page.one(&m::FETCHED_BYTES, core.fetched.used());

    core.kafka_counters().show(page, core.fetch_sessions());
    page.one(&m::AMQP_CONNECTIONS, core.amqp_counters().connections());
    page.many(&m::AMQP_REQUESTS, core.amqp_counters().requests());
    page.one(&m::SQS_CONNECTIONS, core.sqs_counters().connections());
    page.many(&m::SQS_REQUESTS, core.sqs_counters().requests());

    let software = &core.env.software;
    page.many(&m::BUILD_INFO, [([software.version(), software.commit()], 1)]);
    page.one(&m::READY, u8::from(core.not_ready().is_none()));
    page.one(&m::PANICS, crate::tasks::panics());
    page.one(
        &m::LOG_LINES_DROPPED,
        core.env.log_filter.as_ref().map_or(0, |log| log.dropped_lines()),
    );
    page.one(&m::CALLS, core.open_calls());
    page.many(
        &m::LIMIT_REACHED,
        core.limits.counts().map(|(limit, count)| ([limit.label()], count)),
    );
    page.one(&m::CLIENT_BYTES, core.client_memory().used());
    page.one(&m::RECEIVE_BYTES, core.received.used());
    let stored = core.running().map_or(0, |cluster| {
        let machine = cluster.machine();
        let rules = machine.security().acls().len() + machine.security().users().len();
        cluster.hosted.all().len() as u64 * limits::MEMORY_PER_REPLICA
            + rules as u64 * limits::MEMORY_PER_ACL
    });
    page.one(&m::MEMORY_MAX, limits::total_memory_bytes_max(&core.config) + stored);
    page.one(&m::DISK_FREE_MIN_BYTES, core.config.storage.free_min.bytes());
    page.histogram(&m::FDATASYNC_SECONDS, &core.env.syncs);
}

/// Writes the metrics that exist only once the broker is part of a cluster.
pub(super) fn show_node(page: &mut Page, core: &Core, cluster: &Cluster) {
    page.one(&m::BROKERS_KNOWN, cluster.machine().brokers().len());
    page.one(&m::BROKERS_ALIVE, cluster.live_brokers().len());
    let controls = *cluster.metadata.leadership().borrow();
    page.one(&m::CONTROLLER, u8::from(controls.role == Role::Leader && controls.ready));
    page.one(&m::ELECTIONS_WON, core.counters.elections_won.value());
    page.one(&m::LEADER_CHANGES, core.counters.leader_changes.value());
    page.one(&m::HANDED_BACK, core.counters.leadership_transfers.value());

    let (machine, waits) = (cluster.machine(), cluster.node.waits());
    let waits = waits.iter().flat_map(|(group, absent)| {
        absent.iter().map(|node| [machine.partition_name(*group), node.broker.to_string()])
    });
    let waits = Vec::from_iter(waits.take(limits::HEALTH_PARTITIONS_MAX));
    page.many(&m::REPLICA_WAITING, waits.iter().map(|[group, broker]| ([&**group, &**broker], 1)));

    let stats = cluster.node.stats();
    page.one(&m::GROUPS, stats.groups);
    page.one(&m::GROUPS_ASLEEP, stats.groups_asleep);
    page.one(&m::RAFT_PROPOSALS, stats.proposed_entries);
    page.many(
        &m::RAFT_REQUESTS,
        [
            (["entries"], stats.entry_requests),
            (["commit"], stats.commit_requests),
            (["heartbeat"], stats.heartbeat_requests),
        ],
    );
    page.one(&m::FDATASYNC_CALLS, stats.fdatasync_calls);
    page.one(&m::SYNCED_BYTES, stats.synced_bytes);
    page.one(&m::SCRUBBED_BYTES, stats.scrubbed_bytes);
    page.one(&m::DAMAGE_FOUND, stats.damage_found);
    page.one(&m::DAMAGE_REPAIRED, stats.damage_repaired);
    page.one(&m::COMPACTED_BYTES, stats.compacted_bytes);
    page.one(&m::COMPACTED_RECORDS, stats.compacted_records);
    let fault = cluster.node.storage_faults().remove(&cluster.me);
    page.one(&m::LOW_ON_SPACE, u8::from(fault == Some(StorageFault::LowSpace)));
    let failures = [
        ("no_inodes", StorageFault::NoInodes),
        ("hangs", StorageFault::Hangs),
        ("metadata_failed", StorageFault::MetadataFailed),
    ];
    page.many(
        &m::STORAGE_FAULT,
        failures.map(|(name, kind)| ([name], u8::from(fault == Some(kind)))),
    );
    if let Some(free) = cluster.node.free_bytes() {
        page.one(&m::DISK_FREE_BYTES, free);
    }
    if let Some(disk) = cluster.disks().get(&cluster.me.broker) {
        page.one(&m::DISK_TOTAL_BYTES, disk.total);
    }
    let balancer = cluster.balancer.borrow().clone().unwrap_or_default();
    page.one(&m::MOVES_STUCK, balancer.stuck_moves);
    page.one(&m::BALANCER_GOALS_UNMET, balancer.unmet_goals);
}

/// One sample for each error code that has occurred.
fn errors(by_code: &ByCode) -> impl Iterator<Item = ([&'static str; 1], u64)> {
    by_code.counted().map(|(code, count)| ([code.name()], count))
}
