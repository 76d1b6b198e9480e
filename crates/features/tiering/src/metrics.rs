//! This broker's use of the object store.

use std::sync::atomic::Ordering::Relaxed;

use tidelog_core::Core;
use tidelog_core::cluster::Cluster;
use tidelog_core::metrics::Page;
use tidelog_remote::{Counters, Request};

use crate::{health, status};

tidelog_core::families! {
    "Tiered storage" {
        REMOTE_BYTES: Gauge "tidelog_remote_bytes" [], "Bytes in the object store of the partitions that this broker leads.";
        REMOTE_PENDING_BYTES: Gauge "tidelog_remote_pending_bytes" [], "An estimate of their bytes that wait for an upload.";
        REMOTE_LAG: Gauge "tidelog_remote_lag_seconds" [], "The age of their oldest record that is not uploaded. A restore would lose this much.";
        REMOTE_OVERDUE: Gauge "tidelog_remote_overdue_seconds" [], "The most by which such an age exceeds its topic's upload interval, unless its uploads are paused.";
        REMOTE_PROBLEMS: Gauge "tidelog_remote_problems" [], "Different problems of this broker with the store. `tidelog remote status` names them.";
        REMOTE_CACHE_BYTES: Gauge "tidelog_remote_cache_bytes" [], "The used part of `remote.cache`.";
        REMOTE_REQUESTS: Counter "tidelog_remote_requests_total" ["operation"], "Requests to the store, without retries: `put`, `get`, `list` or `delete`.";
        REMOTE_FAILURES: Counter "tidelog_remote_failed_requests_total" ["operation"], "Those that have failed.";
        REMOTE_UPLOADED_BYTES: Counter "tidelog_remote_uploaded_bytes_total" [], "Bytes that this broker has uploaded.";
        REMOTE_DOWNLOADED_BYTES: Counter "tidelog_remote_downloaded_bytes_total" [], "Bytes that this broker has downloaded.";
        REMOTE_DAMAGED_READS: Counter "tidelog_remote_damaged_reads_total" [], "Reads that have failed because an object is missing or corrupt.";
    }
}

/// Writes the current values.
pub fn show(page: &mut Page, core: &Core, cluster: &Cluster) {
    let led = status::led(core, cluster);
    let seconds = |ms: Option<u64>| ms.unwrap_or_default() as f64 / 1_000.0;
    let overdue = led.iter().filter(|(policy, _)| !policy.is_paused).map(|(policy, partition)| {
        partition.lag_ms.saturating_sub(policy.upload_interval.as_millis() as u64)
    });
    page.one(&REMOTE_BYTES, led.iter().map(|(_, partition)| partition.remote_bytes).sum::<u64>());
    page.one(
        &REMOTE_PENDING_BYTES,
        led.iter().map(|(_, partition)| partition.pending_bytes).sum::<u64>(),
    );
    page.one(&REMOTE_LAG, seconds(led.iter().map(|(_, partition)| partition.lag_ms).max()));
    page.one(&REMOTE_OVERDUE, seconds(overdue.max()));
    page.one(&REMOTE_PROBLEMS, health::problems(core, cluster).len() as u64);

    let bucket = cluster.node.bucket();
    let unused = Counters::default();
    let counters = bucket.map_or(&unused, |bucket| bucket.counters());
    page.one(&REMOTE_CACHE_BYTES, bucket.map_or(0, |bucket| bucket.cached_bytes()));
    for (family, counts) in
        [(&REMOTE_REQUESTS, &counters.requests), (&REMOTE_FAILURES, &counters.failures)]
    {
        page.many(
            family,
            Request::ALL
                .into_iter()
                .map(|(kind, name)| ([name], counts[kind as usize].load(Relaxed))),
        );
    }
    page.one(&REMOTE_UPLOADED_BYTES, counters.uploaded_bytes.load(Relaxed));
    page.one(&REMOTE_DOWNLOADED_BYTES, counters.downloaded_bytes.load(Relaxed));
    page.one(&REMOTE_DAMAGED_READS, counters.damaged_reads.load(Relaxed));
}
