//! The core's metrics. Names follow Prometheus' conventions: base units, `_total` for
//! counters.

crate::families! {
    "Producers" {
        PRODUCE_BATCHES: Counter "tidelog_produce_batches_total" [], "Produced batches that this broker has acknowledged.";
        PRODUCE_RECORDS: Counter "tidelog_produce_records_total" [], "Produced records that this broker has acknowledged.";
        PRODUCE_BYTES: Counter "tidelog_produce_bytes_total" [], "Bytes of produced batches that this broker has acknowledged, at their stored size.";
        PRODUCE_SECONDS: Histogram "tidelog_produce_seconds" [], "Latency from queueing a validated batch until it is acked (synced on a majority) or fails.";
        PRODUCE_ERRORS: Counter "tidelog_produce_errors_total" ["code"], "Produced batches that failed, by error code (docs/errors.md).";
        PRODUCE_THROTTLED: Counter "tidelog_produce_throttled_total" [], "Batches rejected by the in-flight memory limit or a partition's rate limit. Producers retry them.";
        IN_FLIGHT_BYTES: Gauge "tidelog_in_flight_bytes" [], "Bytes of batches waiting for an ack. Limited by limits.in_flight_bytes.";
    }
    "Consumers" {
        FETCH_BATCHES: Counter "tidelog_fetch_batches_total" [], "Batches sent to consumers.";
        FETCH_RECORDS: Counter "tidelog_fetch_records_total" [], "Records sent to consumers. For compacted topics, it also counts the records that compaction has removed from the batches sent.";
        FETCH_BYTES: Counter "tidelog_fetch_bytes_total" [], "Bytes of batches sent to consumers.";
        FOLLOWER_FETCH_BYTES: Counter "tidelog_follower_fetch_bytes_total" [], "The part of those bytes that this broker served as a follower, to consumers in its rack.";
        FETCH_READ_SECONDS: Histogram "tidelog_fetch_read_seconds" [], "Latency of reads from a partition for consumers, queues and the record index, from memory or disk.";
        FETCH_ERRORS: Counter "tidelog_fetch_errors_total" ["code"], "Fetches that failed, by error code.";
        FETCH_STREAMS: Gauge "tidelog_fetch_streams" [], "Open fetch streams.";
        FETCHED_BYTES: Gauge "tidelog_fetched_bytes" [], "Bytes read for consumers but not sent yet. Limited by limits.fetch_bytes.";
    }
    "Kafka listener" {
        KAFKA_CONNECTIONS: Gauge "tidelog_kafka_connections" [], "Open connections of Kafka clients.";
        KAFKA_FETCH_SESSION_BYTES: Gauge "tidelog_kafka_fetch_session_bytes" [], "Memory of Kafka fetch sessions. At limits.fetch_bytes, further consumers fetch without a session.";
        KAFKA_REQUESTS: Counter "tidelog_kafka_requests_total" ["api"], "Kafka requests, by API. Their records and errors count in the produce and fetch metrics.";
        KAFKA_REJECTED: Counter "tidelog_kafka_rejected_requests_total" [], "Kafka requests that were malformed, truncated, too large or unsupported. Each closed its connection.";
    }
    "AMQP and SQS listeners" {
        AMQP_CONNECTIONS: Gauge "tidelog_amqp_connections" [], "Open connections of AMQP clients.";
        AMQP_REQUESTS: Counter "tidelog_amqp_requests_total" ["method"], "Methods that AMQP clients have sent after their handshake.";
        SQS_CONNECTIONS: Gauge "tidelog_sqs_connections" [], "Open connections of SQS clients.";
        SQS_REQUESTS: Counter "tidelog_sqs_requests_total" ["action"], "SQS requests, by action.";
    }
    "TLS" {
        TLS_EXPIRY: Gauge "tidelog_tls_certificate_expiry_timestamp_seconds" ["listener"], "When the listener's certificate or a CA in its chain expires, whichever is first, in seconds since 1970. Listeners whose tls.mode is off have no TLS metrics.";
        TLS_RENEWAL: Gauge "tidelog_tls_certificate_renewal_timestamp_seconds" ["listener"], "When the first certificate of the listener's chain is due for renewal, in seconds since 1970. A certificate is due with a fifth of its lifetime left, but at most 30 days.";
        TLS_RELOAD_FAILED: Gauge "tidelog_tls_reload_failed" ["listener"], "1 while the listener's certificate files are unusable. The listener keeps its previous certificates, but the broker could not restart.";
        TLS_REJECTED: Counter "tidelog_tls_rejected_connections_total" ["listener"], "Connections whose TLS handshake failed, or that used plaintext although tls.mode is require.";
        TLS_PLAINTEXT: Gauge "tidelog_tls_plaintext_connections" ["listener"], "Open plaintext connections, which would be rejected if tls.mode were require.";
    }
    "Access control" {
        AUTHENTICATION_FAILURES: Counter "tidelog_authentication_failures_total" [], "Logins with missing or wrong credentials.";
        AUTHORIZATION_DENIALS: Counter "tidelog_authorization_denials_total" [], "Requests and batches that were denied for lack of a permission.";
        AUTHORIZATION_WARNINGS: Counter "tidelog_authorization_warnings_total" [], "Requests and batches that security.authorization = warn let through, and enforce would deny.";
        QUOTA_EXCEEDED: Counter "tidelog_quota_exceeded_total" [], "Requests that left their user above a quota, and connections that a quota refused.";
        AUDIT_EVENTS: Counter "tidelog_audit_events_total" [], "Audit events that this broker has written.";
        AUDIT_EVENTS_LOST: Counter "tidelog_audit_events_lost_total" [], "Audit events that did not fit into the queue, and are only in the broker's log.";
        OIDC_REFRESH_FAILED: Gauge "tidelog_oidc_refresh_failed" [], "1 while the OIDC provider's keys cannot be loaded. The broker keeps using the keys that it has.";
    }
    "Consumer groups" {
        CONSUMER_GROUPS: Gauge "tidelog_consumer_groups" [], "Consumer groups that this broker coordinates, including those that get no metrics of their own because there are too many groups.";
        GROUP_MEMBERS: Gauge "tidelog_group_members" ["group"], "Members of the group.";
        GROUP_LAG_RECORDS: Gauge "tidelog_group_lag_records" ["group", "topic"], "Retained records that the group has not committed, over all partitions. Without a commit, those since the partition was assigned count. An upper bound for compacted topics.";
        GROUP_LAG_SECONDS: Gauge "tidelog_group_lag_seconds" ["group", "topic"], "Age of the oldest record that the group has not committed, across all partitions. 0 if the group has caught up.";
        GROUP_OVERRUN: Gauge "tidelog_group_partitions_overrun" ["group", "topic"], "Partitions in which records were deleted, by retention or a trim, before the group committed them.";
        GROUP_PARTITIONS_UNKNOWN: Gauge "tidelog_group_partitions_unknown" [], "Partitions whose consumer lag is unknown, because their leader did not respond or the limit on measured groups was reached.";
    }
    "Transactions" {
        TRANSACTIONAL_IDS: Gauge "tidelog_transactional_ids" [], "Transactional ids that this broker coordinates.";
        TRANSACTIONS_UNFINISHED: Gauge "tidelog_transactions_unfinished" [], "Transactions that this broker coordinates and that are open, or decided but not yet ended in all their partitions.";
        TRANSACTIONS: Counter "tidelog_transactions_total" ["result"], "Transactions that this broker has finished as their coordinator, by result: commit or abort.";
        TRANSACTIONS_EXPIRED: Counter "tidelog_transactions_expired_total" [], "Transactions that this broker has aborted because they exceeded their timeout.";
        PARTITION_OPEN_TRANSACTION_SECONDS: Gauge "tidelog_partition_open_transaction_seconds" ["topic", "partition"], "Age of the partition's oldest open transaction, which holds back read-committed consumers. The leader reports it while there is one.";
    }
    "Partitions" {
        REPLICAS: Gauge "tidelog_replicas" [], "Replicas on this broker, including those of group coordinators.";
        REPLICAS_OUT: Gauge "tidelog_replicas_out" [], "Replicas that are offline because of corruption or a disk failure.";
        PARTITIONS_LED: Gauge "tidelog_partitions_led" [], "Partitions and group coordinators that this broker leads and serves.";
        UNDER_REPLICATED: Gauge "tidelog_partitions_under_replicated" [], "Partitions led by this broker that have an unreachable or lagging replica.";
        RACK_DEPENDENT: Gauge "tidelog_rack_dependent_raft_groups" [], "Partitions, coordinators and the metadata, if they would lose their majority with one rack. Only the controller counts them, and only in a cluster with several racks.";
        LEADERLESS: Gauge "tidelog_partitions_leaderless" [], "Replicas on this broker that know of no live leader, or that lead without a quorum. Their partitions cannot be written or read.";
        PARTITIONS_FULL: Gauge "tidelog_partitions_full" [], "Partitions led by this broker that reject records because they have reached partition.max.bytes.";
        REPLICA_WAITING: Gauge "tidelog_replica_waiting" ["raft_group", "awaited_broker"], "1 while a replica on this broker blocks the election of a leader, because an absent broker may hold the only copy of acked records. Shows at most 1,000 waits.";
        LOG_BYTES: Gauge "tidelog_log_bytes" [], "Bytes of all replicas on disk.";
        UNSHOWN: Gauge "tidelog_replicas_unshown" [], "Replicas omitted from the per-partition metrics because the broker hosts more replicas than it reports on (docs/limits.md).";
        PARTITION_HIGH_WATERMARK: Gauge "tidelog_partition_high_watermark" ["topic", "partition"], "The offset after the last committed record, reported by the leader. Its rate of increase is the number of records produced per second.";
        PARTITION_LOG_START: Gauge "tidelog_partition_log_start" ["topic", "partition"], "The log start offset, reported by the leader.";
        PARTITION_EPOCH: Gauge "tidelog_partition_leader_epoch" ["topic", "partition"], "The leader epoch (Raft term), reported by the leader. It increases with each election.";
        PARTITION_LOG_BYTES: Gauge "tidelog_partition_log_bytes" ["topic", "partition"], "Bytes of the replica on this broker's disk.";
        PARTITION_PRODUCED_BYTES: Counter "tidelog_partition_produced_bytes_total" ["topic", "partition"], "Bytes of batches that this broker has acked since the replica was opened.";
        PARTITION_FETCHED_BYTES: Counter "tidelog_partition_fetched_bytes_total" ["topic", "partition"], "Bytes of batches that this broker has sent to consumers since the replica was opened.";
    }
    "Raft" {
        GROUPS: Gauge "tidelog_groups" [], "Raft groups open on this broker: one per replica, plus the metadata.";
        GROUPS_ASLEEP: Gauge "tidelog_groups_asleep" [], "Raft groups on this broker that are idle, and need no heartbeats or timers of their own.";
        RAFT_PROPOSALS: Counter "tidelog_raft_proposals_total" [], "Log entries proposed by leaders on this broker.";
        RAFT_REQUESTS: Counter "tidelog_raft_requests_total" ["kind"], "Requests that leaders on this broker sent for single Raft groups: with `entries`, with only the `commit` index, or as a `heartbeat`.";
        ELECTIONS_WON: Counter "tidelog_elections_won_total" [], "Elections won by replicas on this broker.";
        LEADER_CHANGES: Counter "tidelog_leader_changes_total" [], "Changes of leader or leader epoch seen by replicas on this broker.";
        HANDED_BACK: Counter "tidelog_leaderships_handed_back_total" [], "Automatic leadership transfers to a preferred or healthier replica.";
        MOVES_STUCK: Gauge "tidelog_moves_stuck" [], "New replicas whose copy is held up. Only the controller counts them.";
        BALANCER_GOALS_UNMET: Gauge "tidelog_balancer_goals_unmet" [], "Goals that the balancer cannot meet, which cluster health names. Only the controller counts them.";
        CONTROLLER: Gauge "tidelog_controller" [], "1 if this broker is the metadata leader and has a quorum.";
    }
    "Disk" {
        FDATASYNC_CALLS: Counter "tidelog_fdatasync_calls_total" [], "Calls of fdatasync for logs and for the file of Raft votes.";
        FDATASYNC_SECONDS: Histogram "tidelog_fdatasync_seconds" [], "Latency of file and directory syncs.";
        SYNCED_BYTES: Counter "tidelog_synced_bytes_total" [], "Bytes that this broker has written and synced to disk.";
        DISK_FREE_BYTES: Gauge "tidelog_disk_free_bytes" [], "Free bytes on the disk of data_dir.";
        DISK_TOTAL_BYTES: Gauge "tidelog_disk_total_bytes" [], "Used and free bytes on the disk of data_dir.";
        DISK_FREE_MIN_BYTES: Gauge "tidelog_disk_free_min_bytes" [], "The free space below which the broker rejects records: storage.free_min.";
        LOW_ON_SPACE: Gauge "tidelog_low_on_space" [], "1 while free disk space is below storage.free_min.";
        STORAGE_FAULT: Gauge "tidelog_storage_fault" ["fault"], "1 while the disk has `no_inodes` or `hangs`, or after a failed write of the metadata (`metadata_failed`).";
        SCRUBBED_BYTES: Counter "tidelog_scrubbed_bytes_total" [], "Bytes read by the background check for corruption (scrubbing).";
        DAMAGE_FOUND: Counter "tidelog_damage_found_total" [], "Corrupt regions found on disk.";
        DAMAGE_REPAIRED: Counter "tidelog_damage_repaired_total" [], "Corrupt regions that were repaired.";
        COMPACTED_BYTES: Counter "tidelog_compacted_bytes_total" [], "Bytes removed by compaction.";
        COMPACTED_RECORDS: Counter "tidelog_compacted_records_total" [], "Records removed by compaction.";
    }
    "Broker" {
        BUILD_INFO: Gauge "tidelog_build_info" ["version", "commit"], "Always 1. The labels identify the running build.";
        READY: Gauge "tidelog_ready" [], "1 if the broker is ready to serve clients.";
        PANICS: Counter "tidelog_panics_total" [], "Panics in the broker process. Each is a bug, and the log has its location.";
        LOG_LINES_DROPPED: Counter "tidelog_log_lines_dropped_total" [], "Log lines that were dropped because the reader of stderr did not keep up.";
        BROKERS_KNOWN: Gauge "tidelog_brokers_known" [], "Brokers in the cluster.";
        BROKERS_ALIVE: Gauge "tidelog_brokers_alive" [], "Brokers that this broker can reach, including itself.";
        CALLS: Gauge "tidelog_calls" [], "In-flight client calls, including streams. Limited by limits.calls.";
        RECEIVE_BYTES: Gauge "tidelog_receive_bytes" [], "Bytes of partially received requests and large unsent responses. Limited by limits.receive_bytes.";
        CLIENT_BYTES: Gauge "tidelog_client_bytes" [], "Memory that connections, calls and their buffers hold. Limited by limits.client_bytes.";
        LIMIT_REACHED: Counter "tidelog_limit_reached_total" ["limit"], "How often the broker refused or delayed work because of a limit (docs/limits.md).";
        MEMORY_MAX: Gauge "tidelog_memory_bytes_max" [], "Upper bound on memory use with the current configuration, replicas, users and ACLs (docs/limits.md).";
    }
    "Process" {
        PROCESS_CPU: Counter "process_cpu_seconds_total" [], "CPU time of the process, user and system.";
        PROCESS_RESIDENT: Gauge "process_resident_memory_bytes" [], "Resident memory of the process.";
        PROCESS_VIRTUAL: Gauge "process_virtual_memory_bytes" [], "Memory that the process has mapped.";
        PROCESS_FDS: Gauge "process_open_fds" [], "Open file descriptors.";
        PROCESS_FDS_MAX: Gauge "process_max_fds" [], "File descriptors that the process may open.";
        PROCESS_THREADS: Gauge "process_threads" [], "Threads of the process.";
        PROCESS_START: Gauge "process_start_time_seconds" [], "When the process started, in seconds since the Unix epoch.";
    }
}
