# Alert rules for a Tidelog cluster. `severity: page` needs action now, and `ticket` within days.
# `act` is the first step, and `runbook` has the rest. docs/metrics.md explains the metrics.
#
# Clusters that share a Prometheus differ in the target label `namespace`, which Kubernetes gives
# them, or in `cluster`, which you set. Every aggregation keeps both.
#
# increase() ignores the first value of a series, such as that of a restarted pod. So each alert on a
# single event also has the term `X > 0 unless X offset ...`.
#
# After a change, run `promtool test rules alerts_test.yml` and deploy/monitoring/lint.
groups:
  - name: tidelog-cluster
    rules:
      - alert: TidelogBrokerDown
        expr: up{job="tidelog"} == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Broker {{ $labels.instance }} is not responding"
          act: "Another failure may stop writes."
          runbook: docs/runbook.md#a-broker-is-down
      - alert: TidelogBrokerMissing
        # Uses the view of the other brokers, because a deleted scrape target has no `up` series.
        expr: max by (cluster, namespace, job) (tidelog_brokers_known) > min by (cluster, namespace, job) (tidelog_brokers_alive)
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "A broker is unreachable from another broker"
          act: "Run tidelog cluster brokers to find it."
          runbook: docs/runbook.md#a-broker-is-down
      - alert: TidelogGone
        # The first term names a cluster that had metrics within the last hour, so that another
        # cluster cannot mask it. The second fires if no cluster had any.
        expr: |
          (
            group by (cluster, namespace, job) (last_over_time(tidelog_ready[1h]))
            unless group by (cluster, namespace, job) (tidelog_ready)
          )
          or absent_over_time(tidelog_ready[1h])
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Prometheus has no metrics from any broker of the cluster"
          act: "Check that the brokers are running and that Prometheus discovers them."
          runbook: docs/runbook.md#a-broker-is-down
      - alert: TidelogBrokerNotReady
        expr: tidelog_ready == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "Broker {{ $labels.instance }} is running but not ready"
          act: "Request /readyz on the broker to see what it is waiting for."
          runbook: docs/runbook.md#a-broker-is-down
      - alert: TidelogNoController
        expr: sum by (cluster, namespace, job) (tidelog_controller) == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "The cluster has no controller, so topics and brokers cannot be changed"
          act: "Start a majority of the brokers."
          runbook: docs/runbook.md#a-partition-has-no-leader
      - alert: TidelogPartitionLeaderless
        expr: sum by (cluster, namespace, job) (tidelog_partitions_leaderless) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} replicas have no leader with a quorum, so their partitions are offline"
          act: "Start a majority of the brokers."
          runbook: docs/runbook.md#a-partition-has-no-leader
      - alert: TidelogPartitionWaitsForBroker
        expr: max by (cluster, namespace, job, raft_group, awaited_broker) (tidelog_replica_waiting) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.raft_group }} is offline, because broker {{ $labels.awaited_broker }} may hold the only copy of acked records"
          act: "Start broker {{ $labels.awaited_broker }}. If it cannot return, give those records up with tidelog cluster stop-waiting {{ $labels.awaited_broker }}."
          runbook: docs/runbook.md#a-partition-waits-for-an-absent-broker
      - alert: TidelogUnderReplicated
        expr: sum by (cluster, namespace, job) (tidelog_partitions_under_replicated) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} partitions are under-replicated"
          act: "Run tidelog cluster health to list the partitions and the dead brokers."
          runbook: docs/runbook.md#a-broker-is-slow
      - alert: TidelogMoveStuck
        expr: sum by (cluster, namespace, job) (tidelog_moves_stuck) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} copies of replicas are stuck"
          act: "Run tidelog cluster rebalance --status to see each obstacle."
          runbook: docs/runbook.md#a-move-is-stuck
      - alert: TidelogPartitionFull
        expr: sum by (cluster, namespace, job) (tidelog_partitions_full) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} partitions reject records, because they have reached partition.max.bytes"
          act: "Run tidelog cluster health to list them. Raise the limit, or delete records."
          runbook: docs/runbook.md#a-partition-is-full
      - alert: TidelogLeadersChange
        expr: changes(max by (cluster, namespace, job, topic, partition) (tidelog_partition_leader_epoch)[15m:30s]) > 5
        labels: {severity: ticket}
        annotations:
          summary: "The leader of {{ $labels.topic }}/{{ $labels.partition }} changed more than 5 times in 15 minutes"
          act: "Look for an overloaded broker, disk or network. raft.election_min may be too short."
          runbook: docs/runbook.md#a-broker-is-slow
      - alert: TidelogDependsOnOneRack
        # The controller spreads most partitions again within this time.
        expr: max by (cluster, namespace, job) (tidelog_rack_dependent_raft_groups) > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "The loss of one rack would stop {{ $value }} Raft groups"
          act: "Run tidelog cluster health to see which."
          runbook: docs/runbook.md#the-cluster-depends-on-one-rack
      - alert: TidelogVersionsDiffer
        expr: count by (cluster, namespace, job) (count by (cluster, namespace, job, version) (tidelog_build_info)) > 1
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "Brokers have run different versions for an hour"
          act: "Finish the upgrade or roll it back."
          runbook: docs/runbook.md#upgrade-or-back-up

  - name: tidelog-mirrors
    rules:
      - alert: TidelogMirrorStopped
        expr: sum by (cluster, namespace, job, mirror, topic) (tidelog_mirror_stopped_partitions) > 0
        labels: {severity: page}
        annotations:
          summary: "Mirror {{ $labels.mirror }} has stopped copying {{ $labels.topic }}"
          act: "Run tidelog mirror status to see the cause."
          runbook: docs/runbook.md#a-mirror-has-stopped-or-a-site-is-lost
      - alert: TidelogMirrorBehind
        expr: max by (cluster, namespace, job, mirror, topic) (tidelog_mirror_lag_seconds) > 300
        labels: {severity: page}
        annotations:
          summary: "The copy of {{ $labels.topic }} is more than 5 minutes behind its source"
          act: "Run tidelog mirror status to see the cause."
          runbook: docs/runbook.md#a-mirror-has-stopped-or-a-site-is-lost
      - alert: TidelogMirrorLostRecords
        expr: sum by (cluster, namespace, job, mirror, topic) (tidelog_mirror_lost_offsets) > 0
        labels: {severity: ticket}
        annotations:
          summary: "Records of {{ $labels.topic }} were deleted before mirror {{ $labels.mirror }} copied them"
          act: "Run tidelog mirror status to see the cause."
          runbook: docs/runbook.md#a-mirror-has-stopped-or-a-site-is-lost
      - alert: TidelogMirrorIncomplete
        expr: max by (cluster, namespace, job, mirror) (tidelog_mirror_problems > 0 or tidelog_mirror_offsets_age_seconds > 60)
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Mirror {{ $labels.mirror }} cannot copy all topics, offsets, schemas, users or queues"
          act: "Run tidelog mirror status to see the cause."
          runbook: docs/runbook.md#a-mirror-has-stopped-or-a-site-is-lost

  - name: tidelog-tiering
    rules:
      - alert: TidelogUploadsOverdue
        expr: max by (cluster, namespace, job, instance) (tidelog_remote_overdue_seconds) > 600
        labels: {severity: page}
        annotations:
          summary: "Uploads of {{ $labels.instance }} are more than 10 minutes late, so its disk fills and its backup ages"
          act: "Run tidelog remote status, and look for an open transaction."
          runbook: docs/runbook.md#the-object-store-fails-or-all-disks-are-lost
      - alert: TidelogObjectStoreFailing
        expr: max by (cluster, namespace, job, instance) (tidelog_remote_problems) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has a problem with the object store"
          act: "Run tidelog remote status to see the cause."
          runbook: docs/runbook.md#the-object-store-fails-or-all-disks-are-lost
      - alert: TidelogObjectDamaged
        expr: |
          sum by (cluster, namespace, job, instance) (
            increase(tidelog_remote_damaged_reads_total[15m]) > 0
            or (tidelog_remote_damaged_reads_total > 0
              unless tidelog_remote_damaged_reads_total offset 15m)
          )
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot read records because an object is missing or corrupt"
          act: "Run tidelog remote check --read --repair."
          runbook: docs/runbook.md#the-object-store-fails-or-all-disks-are-lost

  - name: tidelog-consumers
    rules:
      - alert: TidelogConsumerLag
        # No `for` is needed: the metric is already a duration.
        expr: max by (cluster, namespace, job, group, topic) (tidelog_group_lag_seconds) > 30
        labels: {severity: page}
        annotations:
          summary: "Group {{ $labels.group }} is lagging on topic {{ $labels.topic }} by {{ $value | humanizeDuration }}"
          act: "Run tidelog group describe {{ $labels.group }} --lag. Check that the group has members, and whether all of them lag."
          runbook: docs/runbook.md#a-consumer-group-lags
      - alert: TidelogConsumerOverrun
        expr: max by (cluster, namespace, job, group, topic) (tidelog_group_partitions_overrun) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Records of {{ $labels.topic }} were deleted before group {{ $labels.group }} read them, in {{ $value }} partitions"
          act: "Reset the group's offsets with tidelog group seek, then raise retention.ms or add members."
          runbook: docs/runbook.md#a-consumer-group-lags
      - alert: TidelogTransactionOpen
        # Lag counts only up to an open transaction, so the lag alert does not cover this.
        expr: max by (cluster, namespace, job, topic, partition) (tidelog_partition_open_transaction_seconds) > 900
        labels: {severity: page}
        annotations:
          summary: "A transaction has held back the consumers of {{ $labels.topic }}/{{ $labels.partition }} for {{ $value | humanizeDuration }}"
          act: "Run tidelog transaction list --partition {{ $labels.topic }}/{{ $labels.partition }}. Restart its producer, or abort it."
          runbook: docs/runbook.md#a-transaction-holds-back-consumers
      - alert: TidelogLagUnknown
        expr: max by (cluster, namespace, job) (tidelog_group_partitions_unknown) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The lag of {{ $value }} partitions is unknown, so lag alerts do not cover them"
          act: "Check that their leaders are reachable, and that groups consume no more partitions than lag tracking allows (docs/limits.md)."
          runbook: docs/runbook.md#a-consumer-group-lags

  - name: tidelog-queues
    rules:
      - alert: TidelogQueueUnattended
        # This also fires for a dead-letter queue that has records.
        expr: |
          sum by (cluster, namespace, job, queue_namespace, queue) (tidelog_queue_ready_records) > 0
          and sum by (cluster, namespace, job, queue_namespace, queue) (max_over_time(tidelog_queue_leased_records[15m])) == 0
          and max by (cluster, namespace, job, queue_namespace, queue) (tidelog_queue_oldest_record_seconds) > 900
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "Queue {{ $labels.queue }} has {{ $value }} ready records, and no worker takes them"
          act: "Start its workers. If it is a dead-letter queue, fix the cause and run tidelog queue redrive on its source."
          runbook: docs/runbook.md#a-queue-is-stuck-or-loses-records
      - alert: TidelogDeadLettersStuck
        expr: sum by (cluster, namespace, job, queue_namespace, queue) (tidelog_queue_dying_records) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "Queue {{ $labels.queue }} cannot write {{ $value }} dead letters"
          act: "Run tidelog queue describe {{ $labels.queue }} for the reason. Create the target, or make room in it."
          runbook: docs/runbook.md#a-queue-is-stuck-or-loses-records
      - alert: TidelogQueueRecordsDeleted
        expr: increase(tidelog_queue_trimmed_records_total[15m]) > 0 or (tidelog_queue_trimmed_records_total > 0 unless tidelog_queue_trimmed_records_total offset 15m)
        labels: {severity: page}
        annotations:
          summary: "Unfinished records of a queue were deleted on {{ $labels.instance }}"
          act: "Find the queue with tidelog queue list, then set queue.protection=true on its topic or add workers."
          runbook: docs/runbook.md#a-queue-is-stuck-or-loses-records
      - alert: TidelogQueueRecordsSetAside
        expr: sum by (cluster, namespace, job, queue_namespace, queue) (tidelog_queue_set_aside_records) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "Queue {{ $labels.queue }} has set aside {{ $value }} records"
          act: "Run tidelog queue describe {{ $labels.queue }} for their offsets and the reason."
          runbook: docs/runbook.md#a-queue-is-stuck-or-loses-records
      - alert: TidelogQueueRecordsDropped
        # Purges, seeks, duplicates and refusals are left out, because a client knows of them.
        expr: |
          sum by (cluster, namespace, job, instance, reason) (
            increase(tidelog_queue_dropped_records_total{reason=~"rejected|delivery_limit|expired|maxlen|unroutable"}[15m]) > 0
            or (tidelog_queue_dropped_records_total{reason=~"rejected|delivery_limit|expired|maxlen|unroutable"} > 0
              unless tidelog_queue_dropped_records_total offset 15m)
          )
        labels: {severity: ticket}
        annotations:
          summary: "A queue on {{ $labels.instance }} has dropped records without a dead letter: {{ $labels.reason }}"
          act: "Run tidelog cluster health for the queue's name. Add workers, raise its limit, or give it a dead-letter queue."
          runbook: docs/runbook.md#a-queue-is-stuck-or-loses-records
      - alert: TidelogQueueMessagesMissed
        expr: increase(tidelog_queue_missed_messages_total[15m]) > 0 or (tidelog_queue_missed_messages_total > 0 unless tidelog_queue_missed_messages_total offset 15m)
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has not routed messages to a queue, because the route was suspended"
          act: "Run tidelog cluster health for the queue's name. Restore the rights of the route's user, and publish the messages again."
          runbook: docs/runbook.md#a-queue-is-stuck-or-loses-records
      - alert: TidelogQueueKeysMisplaced
        expr: sum by (cluster, namespace, job, queue_namespace, queue) (delta(tidelog_queue_misplaced_records[15m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "The ordered queue {{ $labels.queue }} gets keys in the wrong partition"
          act: "Give all its producers the murmur2 partitioner, then set key.hash=murmur2 on its topic."
          runbook: docs/runbook.md#a-queue-is-stuck-or-loses-records

  - name: tidelog-disks
    rules:
      - alert: TidelogLowOnSpace
        expr: tidelog_low_on_space == 1
        labels: {severity: page}
        annotations:
          summary: "The disk of broker {{ $labels.instance }} is nearly full, so the broker rejects records"
          act: "Enlarge the file system, or free space."
          runbook: docs/runbook.md#a-disk-is-full
      - alert: TidelogStorageFailed
        expr: tidelog_storage_fault == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "The storage of broker {{ $labels.instance }} has failed: {{ $labels.fault }}"
          act: "Repair the disk. Otherwise the balancer rebuilds the replicas on other brokers."
          runbook: docs/runbook.md#a-disk-hangs-or-has-no-inodes
      - alert: TidelogDiskFillsUp
        expr: predict_linear(tidelog_disk_free_bytes[6h], 24 * 3600) < tidelog_disk_free_min_bytes
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "The disk of broker {{ $labels.instance }} will be full within a day at this rate"
          act: "Shorten retention, add a broker and rebalance, or enlarge the disk."
          runbook: docs/runbook.md#a-disk-is-full
      - alert: TidelogSlowDisk
        expr: histogram_quantile(0.99, sum by (cluster, namespace, job, instance, le) (rate(tidelog_fdatasync_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The p99 fsync latency of broker {{ $labels.instance }} is above 250 ms"
          act: "Measure the disk with tidelog doctor. It delays acks whenever a quorum needs this broker."
          runbook: docs/runbook.md#a-broker-is-slow
      - alert: TidelogReplicaOut
        expr: tidelog_replicas_out > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} replicas of broker {{ $labels.instance }} are offline because of corruption or a disk failure"
          act: "Run tidelog cluster health to list the partitions, and check the disk."
          runbook: docs/runbook.md#a-disk-is-corrupt
      - alert: TidelogDamageFound
        expr: increase(tidelog_damage_found_total[1h]) > 0 or (tidelog_damage_found_total > 0 unless tidelog_damage_found_total offset 1h)
        labels: {severity: ticket}
        annotations:
          summary: "Corruption was detected on the disk of broker {{ $labels.instance }}"
          act: "The broker repairs the data from other replicas. Replace the disk if this recurs."
          runbook: docs/runbook.md#a-disk-is-corrupt

  - name: tidelog-load
    rules:
      - alert: TidelogSlowAcks
        expr: histogram_quantile(0.99, sum by (cluster, namespace, job, instance, le) (rate(tidelog_produce_seconds_bucket[5m]))) > 0.5
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The p99 produce latency of broker {{ $labels.instance }} is above 500 ms"
          act: "Check tidelog_fdatasync_seconds and the CPU usage of its followers."
          runbook: docs/runbook.md#a-broker-is-slow
      - alert: TidelogThrottled
        expr: rate(tidelog_produce_throttled_total[5m]) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "Broker {{ $labels.instance }} is throttling producers"
          act: "Add partitions or brokers, raise limits.in_flight_bytes if memory allows, or raise limits.partition_rate_max if it is set."
          runbook: docs/runbook.md#produce-requests-fail-or-are-throttled
      - alert: TidelogProduceErrors
        # NOT_LEADER_OR_FOLLOWER is routine: producers find the new leader and retry.
        expr: sum by (cluster, namespace, job, code) (rate(tidelog_produce_errors_total{code!="NOT_LEADER_OR_FOLLOWER"}[5m])) > 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "Produce requests are failing with {{ $labels.code }}"
          act: "Look up the error code in docs/errors.md."
          runbook: docs/runbook.md#produce-requests-fail-or-are-throttled
      - alert: TidelogKafkaRequestsRejected
        # One bad request stays in the window for 5 minutes, so only a client that retries fires this.
        expr: rate(tidelog_kafka_rejected_requests_total[5m]) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "Broker {{ $labels.instance }} keeps closing Kafka connections after bad requests"
          act: "Its log names the client and the reason."
          runbook: docs/runbook.md#a-kafka-client-cannot-connect
      - alert: TidelogLimitReached
        expr: increase(tidelog_limit_reached_total[2m]) > 0
        # A burst of writes can reach a limit for a moment.
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Broker {{ $labels.instance }} keeps reaching its limit on {{ $labels.limit }}"
          act: "Run tidelog cluster health to see what to change."
          runbook: docs/runbook.md#a-broker-has-reached-a-limit
      - alert: TidelogPanic
        expr: increase(tidelog_panics_total[15m]) > 0 or (tidelog_panics_total > 0 unless tidelog_panics_total offset 15m)
        labels: {severity: ticket}
        annotations:
          summary: "A task of broker {{ $labels.instance }} has panicked"
          act: "Run tidelog debug bundle, and report the bug with the log of the broker."
          runbook: docs/runbook.md#a-task-has-panicked
      - alert: TidelogFileDescriptors
        expr: process_open_fds{job="tidelog"} > 0.8 * process_max_fds{job="tidelog"}
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Broker {{ $labels.instance }} uses more than 80% of its file descriptor limit"
          act: "Raise the limit (LimitNOFILE in the systemd unit), or spread the replicas over more brokers."
          runbook: docs/runbook.md#a-broker-has-reached-a-limit

  - name: tidelog-tls
    rules:
      - alert: TidelogCertificateExpiring
        # The broker derives the renewal time from the lifetime of each certificate in the chain. For
        # an older broker that lacks this metric, the rule takes 14 days before the expiry. It keeps
        # firing after the certificate has expired.
        expr: |
          (
            tidelog_tls_certificate_renewal_timestamp_seconds
            or tidelog_tls_certificate_expiry_timestamp_seconds - 14 * 24 * 3600
          ) < time()
        labels: {severity: ticket}
        annotations:
          summary: "A certificate in the chain of the {{ $labels.listener }} listener of broker {{ $labels.instance }} expires soon or has expired"
          act: "Run tidelog security status, and renew the certificate."
          runbook: docs/runbook.md#a-certificate-is-expiring-or-unusable
      - alert: TidelogCertificateReloadFailing
        # A reload can fail briefly if the certificate and its key are replaced one after the other.
        expr: tidelog_tls_reload_failed == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Broker {{ $labels.instance }} cannot reload the certificate files of its {{ $labels.listener }} listener"
          act: "Do not restart the broker: it would fail to start."
          runbook: docs/runbook.md#a-certificate-is-expiring-or-unusable

  - name: tidelog-access
    rules:
      - alert: TidelogAuditEventsLost
        expr: increase(tidelog_audit_events_lost_total[15m]) > 0 or (tidelog_audit_events_lost_total > 0 unless tidelog_audit_events_lost_total offset 15m)
        labels: {severity: ticket}
        annotations:
          summary: "Broker {{ $labels.instance }} could not write some events to the audit topic"
          act: "Save the log of the broker, which has the events."
          runbook: docs/runbook.md#audit-events-are-being-lost
      - alert: TidelogOidcRefreshFailing
        # The broker keeps the keys that it has, so a short outage of the provider does no harm.
        expr: tidelog_oidc_refresh_failed == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "Broker {{ $labels.instance }} cannot refresh the signing keys of the OIDC provider"
          act: "Logins will fail once the provider rotates its keys."
          runbook: docs/runbook.md#the-oidc-keys-cannot-be-refreshed
      - alert: TidelogAuthenticationFailures
        # The sum also catches attempts that are spread over the brokers.
        expr: sum by (cluster, namespace, job) (rate(tidelog_authentication_failures_total[5m])) > 0.5
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "More than 30 logins fail per minute"
          act: "Find their source in the topic __audit."
          runbook: docs/runbook.md#many-logins-fail
