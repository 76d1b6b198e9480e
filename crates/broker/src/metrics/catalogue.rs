//! Every metric of a broker. Names follow Prometheus' conventions: base units, `_total` for counters.

/// What the samples of a metric are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Goes up only, and begins at 0 with the process or the replica.
    Counter,
    /// Goes up and down.
    Gauge,
    /// Durations in buckets, in seconds.
    Histogram,
}

impl Kind {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

/// A metric.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Family {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) labels: &'static [&'static str],
    /// One line.
    pub(super) help: &'static str,
}

macro_rules! families {
    ($($chapter:literal { $($ident:ident: $kind:ident $name:literal [$($label:literal),*], $help:literal;)* })*) => {
        $($(pub(super) const $ident: Family =
            Family { name: $name, kind: Kind::$kind, labels: &[$($label),*], help: $help };)*)*

        /// All metrics, by the chapters of their page.
        #[cfg(test)]
        pub(super) const ALL: &[(&str, &[Family])] = &[$(($chapter, &[$($ident),*])),*];
    };
}

families! {
    "Producers" {
        PRODUCE_BATCHES: Counter "tidelog_produce_batches_total" [], "Batches that were acked.";
        PRODUCE_RECORDS: Counter "tidelog_produce_records_total" [], "Records that were acked.";
        PRODUCE_BYTES: Counter "tidelog_produce_bytes_total" [], "Bytes of batches that were acked, as they are stored.";
        PRODUCE_SECONDS: Histogram "tidelog_produce_seconds" [], "From when a batch was checked and queued to its ack, which means synced at a majority, or until it was given up.";
        PRODUCE_ERRORS: Counter "tidelog_produce_errors_total" ["code"], "Batches answered with an error, by its code (docs/errors.md).";
        PRODUCE_THROTTLED: Counter "tidelog_produce_throttled_total" [], "Batches that were not taken for lack of room, or beyond the rate of their partition; producers try again.";
        IN_FLIGHT_BYTES: Gauge "tidelog_in_flight_bytes" [], "Bytes of batches that wait for their ack, of limits.in_flight_bytes.";
    }
    "Consumers" {
        FETCH_BATCHES: Counter "tidelog_fetch_batches_total" [], "Batches sent to consumers.";
        FETCH_RECORDS: Counter "tidelog_fetch_records_total" [], "Records sent to consumers; offsets, where compaction has taken records out.";
        FETCH_BYTES: Counter "tidelog_fetch_bytes_total" [], "Bytes of batches sent to consumers.";
        FETCH_READ_SECONDS: Histogram "tidelog_fetch_read_seconds" [], "How long reads for fetch streams took, from memory or from the disk.";
        FETCH_ERRORS: Counter "tidelog_fetch_errors_total" ["code"], "Fetch streams that ended with an error, by its code.";
        FETCH_STREAMS: Gauge "tidelog_fetch_streams" [], "Open fetch streams.";
        FETCHED_BYTES: Gauge "tidelog_fetched_bytes" [], "Bytes of batches read for consumers and not taken yet, of limits.fetch_bytes.";
    }
    "Consumer groups" {
        CONSUMER_GROUPS: Gauge "tidelog_consumer_groups" [], "Consumer groups whose coordinators this broker leads; of them as many as the limit have metrics of their own.";
        GROUP_MEMBERS: Gauge "tidelog_group_members" ["group"], "Members of the group.";
        GROUP_LAG_RECORDS: Gauge "tidelog_group_lag_records" ["group", "topic"], "Retained records that the group has not committed, over all partitions with a committed offset. An upper bound for compacted topics.";
        GROUP_LAG_SECONDS: Gauge "tidelog_group_lag_seconds" ["group", "topic"], "Age of the oldest record that the group has not committed, the worst partition; 0 at the end.";
        GROUP_OVERRUN: Gauge "tidelog_group_partitions_overrun" ["group", "topic"], "Partitions in which records were deleted, by retention or a trim, before the group committed them.";
        GROUP_PARTITIONS_UNKNOWN: Gauge "tidelog_group_partitions_unknown" [], "Partitions whose lag is not known: their leader does not answer, or there are more than the limit.";
    }
    "Partitions" {
        REPLICAS: Gauge "tidelog_replicas" [], "Replicas that this broker hosts, those of the coordinators of groups among them.";
        REPLICAS_OUT: Gauge "tidelog_replicas_out" [], "Replicas that stepped out, for their disk is damaged or failed.";
        PARTITIONS_LED: Gauge "tidelog_partitions_led" [], "Partitions, and coordinators of groups, that this broker leads and serves.";
        UNDER_REPLICATED: Gauge "tidelog_partitions_under_replicated" [], "Partitions led here that miss a replica: its broker does not answer, or it is far behind.";
        LEADERLESS: Gauge "tidelog_partitions_leaderless" [], "Replicas here that know of no leader, or lead and hear from no majority: nothing is written to their partitions or read.";
        LOG_BYTES: Gauge "tidelog_log_bytes" [], "Bytes of all replicas on disk.";
        UNSHOWN: Gauge "tidelog_replicas_unshown" [], "Replicas that are left out of the metrics with a partition label, for there are more than the limit.";
        PARTITION_HIGH_WATERMARK: Gauge "tidelog_partition_high_watermark" ["topic", "partition"], "The offset after the last committed record, told by the leader; its rate is that of records.";
        PARTITION_LOG_START: Gauge "tidelog_partition_log_start" ["topic", "partition"], "The first offset that is left, told by the leader.";
        PARTITION_EPOCH: Gauge "tidelog_partition_leader_epoch" ["topic", "partition"], "Raft's term, told by the leader; it grows with each election.";
        PARTITION_LOG_BYTES: Gauge "tidelog_partition_log_bytes" ["topic", "partition"], "Bytes of the replica on this broker's disk.";
        PARTITION_PRODUCED_BYTES: Counter "tidelog_partition_produced_bytes_total" ["topic", "partition"], "Bytes of batches acked here since the replica was opened.";
        PARTITION_FETCHED_BYTES: Counter "tidelog_partition_fetched_bytes_total" ["topic", "partition"], "Bytes of batches sent to consumers from here since the replica was opened.";
    }
    "Raft" {
        GROUPS: Gauge "tidelog_groups" [], "Raft groups that are open here: one a replica, and the metadata.";
        GROUPS_ASLEEP: Gauge "tidelog_groups_asleep" [], "Those of them in which nothing happens.";
        ELECTIONS_WON: Counter "tidelog_elections_won_total" [], "Times that a replica here became leader.";
        LEADER_CHANGES: Counter "tidelog_leader_changes_total" [], "Times that a replica here learned of another leader or of a new epoch.";
        HANDED_BACK: Counter "tidelog_leaderships_handed_back_total" [], "Leaderships handed to the replica that should lead.";
        CONTROLLER: Gauge "tidelog_controller" [], "1 on the leader of the metadata group, while it hears from a majority.";
    }
    "Disk" {
        FDATASYNC_CALLS: Counter "tidelog_fdatasync_calls_total" [], "Calls of fdatasync for logs and votes.";
        FDATASYNC_SECONDS: Histogram "tidelog_fdatasync_seconds" [], "How long syncs of files and directories took.";
        SYNCED_BYTES: Counter "tidelog_synced_bytes_total" [], "Bytes made durable.";
        DISK_FREE_BYTES: Gauge "tidelog_disk_free_bytes" [], "Free bytes on the disk of data_dir.";
        DISK_FREE_MIN_BYTES: Gauge "tidelog_disk_free_min_bytes" [], "Free bytes below which no records are taken: storage.free_min.";
        LOW_ON_SPACE: Gauge "tidelog_low_on_space" [], "1 while there are fewer.";
        SCRUBBED_BYTES: Counter "tidelog_scrubbed_bytes_total" [], "Bytes read again to find damage.";
        DAMAGE_FOUND: Counter "tidelog_damage_found_total" [], "Damaged places found on disk.";
        DAMAGE_REPAIRED: Counter "tidelog_damage_repaired_total" [], "Damaged places made whole again.";
        COMPACTED_BYTES: Counter "tidelog_compacted_bytes_total" [], "Bytes by which compaction made logs smaller.";
        COMPACTED_RECORDS: Counter "tidelog_compacted_records_total" [], "Records that compaction has taken out.";
    }
    "Broker" {
        BUILD_INFO: Gauge "tidelog_build_info" ["version", "commit"], "1; what runs here.";
        READY: Gauge "tidelog_ready" [], "1 when the broker can do its work.";
        BROKERS_KNOWN: Gauge "tidelog_brokers_known" [], "Brokers of the cluster.";
        BROKERS_ALIVE: Gauge "tidelog_brokers_alive" [], "Those of them that answer this one, itself included.";
        CALLS: Gauge "tidelog_calls" [], "Open calls of clients, streams among them, of limits.calls.";
        RECEIVE_BYTES: Gauge "tidelog_receive_bytes" [], "Bytes of messages that have not arrived whole, and of long answers that have not left, of limits.receive_bytes.";
        MEMORY_MAX: Gauge "tidelog_memory_bytes_max" [], "What memory adds up to at most with this configuration and these replicas (docs/limits.md).";
    }
    "Process" {
        PROCESS_CPU: Counter "process_cpu_seconds_total" [], "CPU time of the process, user and system.";
        PROCESS_RESIDENT: Gauge "process_resident_memory_bytes" [], "Memory of the process that is resident.";
        PROCESS_VIRTUAL: Gauge "process_virtual_memory_bytes" [], "Memory that the process has mapped.";
        PROCESS_FDS: Gauge "process_open_fds" [], "Open file descriptors.";
        PROCESS_FDS_MAX: Gauge "process_max_fds" [], "File descriptors that the process may open.";
        PROCESS_THREADS: Gauge "process_threads" [], "Threads of the process.";
        PROCESS_START: Gauge "process_start_time_seconds" [], "When the process started, in seconds since the Unix epoch.";
    }
}
