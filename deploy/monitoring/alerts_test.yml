# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  # A consumer stops under load, so its lag grows by one second per second.
  - interval: 15s
    input_series:
      - series: 'tidelog_group_lag_seconds{job="tidelog",instance="a:8071",group="billing",topic="orders"}'
        values: "0 0 15 30 45 60 0"
    alert_rule_test:
      - eval_time: 45s
        alertname: TidelogConsumerLag
        exp_alerts: []
      - eval_time: 60s
        alertname: TidelogConsumerLag
        exp_alerts:
          - exp_labels: {severity: page, job: tidelog, group: billing, topic: orders}
            exp_annotations:
              summary: "Group billing is lagging on topic orders by 45s"
              act: "Run tidelog group describe billing --lag. Check that the group has members, and whether all of them lag."
              runbook: docs/runbook.md#a-consumer-group-lags
      - eval_time: 90s
        alertname: TidelogConsumerLag
        exp_alerts: []

  # Two replicas of one partition wait for broker 3. Another partition's wait ends within a minute.
  - interval: 15s
    input_series:
      - series: 'tidelog_replica_waiting{job="tidelog",instance="a:8071",raft_group="orders/0",awaited_broker="3"}'
        values: "1x8 stale"
      - series: 'tidelog_replica_waiting{job="tidelog",instance="b:8071",raft_group="orders/0",awaited_broker="3"}'
        values: "1x8 stale"
      - series: 'tidelog_replica_waiting{job="tidelog",instance="a:8071",raft_group="orders/1",awaited_broker="2"}'
        values: "1 1 stale"
    alert_rule_test:
      - eval_time: 90s
        alertname: TidelogPartitionWaitsForBroker
        exp_alerts:
          - exp_labels: {severity: page, job: tidelog, raft_group: orders/0, awaited_broker: "3"}
            exp_annotations:
              summary: "orders/0 is offline, because broker 3 may hold the only copy of acked records"
              act: "Start broker 3. If it cannot return, give those records up with tidelog cluster stop-waiting 3."
              runbook: docs/runbook.md#a-partition-waits-for-an-absent-broker
      - eval_time: 150s
        alertname: TidelogPartitionWaitsForBroker
        exp_alerts: []

  # Only the controller counts what depends on one rack.
  - interval: 1m
    input_series:
      - series: 'tidelog_rack_dependent_raft_groups{job="tidelog",instance="a:8071"}'
        values: "3x70"
      - series: 'tidelog_rack_dependent_raft_groups{job="tidelog",instance="b:8071"}'
        values: "0x70"
    alert_rule_test:
      - eval_time: 30m
        alertname: TidelogDependsOnOneRack
        exp_alerts: []
      - eval_time: 65m
        alertname: TidelogDependsOnOneRack
        exp_alerts:
          - exp_labels: {severity: ticket, job: tidelog}
            exp_annotations:
              summary: "The loss of one rack would stop 3 Raft groups"
              act: "Run tidelog cluster health to see which."
              runbook: docs/runbook.md#the-cluster-depends-on-one-rack

  # Retention deletes records before a group has read them.
  - interval: 1m
    input_series:
      - series: 'tidelog_group_partitions_overrun{job="tidelog",instance="a:8071",group="billing",topic="orders"}'
        values: "0 2x10"
      - series: 'tidelog_group_partitions_overrun{job="tidelog",instance="a:8071",group="mail",topic="orders"}'
        values: "0x10"
    alert_rule_test:
      - eval_time: 3m
        alertname: TidelogConsumerOverrun
        exp_alerts:
          - exp_labels: {severity: page, job: tidelog, group: billing, topic: orders}
            exp_annotations:
              summary: "Records of orders were deleted before group billing read them, in 2 partitions"
              act: "Reset the group's offsets with tidelog group seek, then raise retention.ms or add members."
              runbook: docs/runbook.md#a-consumer-group-lags

  # One transaction stays open, and those of another partition end in time.
  - interval: 1m
    input_series:
      - series: 'tidelog_partition_open_transaction_seconds{job="tidelog",instance="a:8071",topic="orders",partition="0"}'
        values: "0+60x20"
      - series: 'tidelog_partition_open_transaction_seconds{job="tidelog",instance="a:8071",topic="orders",partition="1"}'
        values: "30x20"
    alert_rule_test:
      - eval_time: 16m
        alertname: TidelogTransactionOpen
        exp_alerts:
          - exp_labels: {severity: page, job: tidelog, topic: orders, partition: "0"}
            exp_annotations:
              summary: "A transaction has held back the consumers of orders/0 for 16m 0s"
              act: "Run tidelog transaction list --partition orders/0. Restart its producer, or abort it."
              runbook: docs/runbook.md#a-transaction-holds-back-consumers
      - eval_time: 14m
        alertname: TidelogTransactionOpen
        exp_alerts: []

  # The queue "emails" has no worker and cannot write its dead letters. The queue "busy" has workers.
  - interval: 1m
    input_series:
      - series: 'tidelog_queue_ready_records{job="tidelog",instance="a:8071",queue="emails",partition="0"}'
        values: "7x20"
      - series: 'tidelog_queue_leased_records{job="tidelog",instance="a:8071",queue="emails",partition="0"}'
        values: "0x20"
      - series: 'tidelog_queue_oldest_record_seconds{job="tidelog",instance="a:8071",queue="emails",partition="0"}'
        values: "1000x20"
      - series: 'tidelog_queue_dying_records{job="tidelog",instance="a:8071",queue="emails",partition="0"}'
        values: "2x20"
      - series: 'tidelog_queue_ready_records{job="tidelog",instance="a:8071",queue="busy",partition="0"}'
        values: "7x20"
      - series: 'tidelog_queue_leased_records{job="tidelog",instance="a:8071",queue="busy",partition="0"}'
        values: "1x20"
      - series: 'tidelog_queue_oldest_record_seconds{job="tidelog",instance="a:8071",queue="busy",partition="0"}'
        values: "1000x20"
    alert_rule_test:
      - eval_time: 16m
        alertname: TidelogQueueUnattended
        exp_alerts:
          - exp_labels: {severity: ticket, job: tidelog, queue: emails}
            exp_annotations:
              summary: "Queue emails has 7 ready records, and no worker takes them"
              act: "Start its workers. If it is a dead-letter queue, fix the cause and run tidelog queue redrive on its source."
              runbook: docs/runbook.md#a-queue-is-stuck-or-loses-records
      - eval_time: 6m
        alertname: TidelogDeadLettersStuck
        exp_alerts:
          - exp_labels: {severity: page, job: tidelog, queue: emails}
            exp_annotations:
              summary: "Queue emails cannot write 2 dead letters"
              act: "Run tidelog queue describe emails for the reason. Create the target, or make room in it."
              runbook: docs/runbook.md#a-queue-is-stuck-or-loses-records

  # A queue drops expired records, has set one aside, and gets misplaced keys. Purges don't count.
  - interval: 1m
    input_series:
      - series: 'tidelog_queue_dropped_records_total{job="tidelog",instance="a:8071",reason="expired"}'
        values: "0+1x10"
      - series: 'tidelog_queue_dropped_records_total{job="tidelog",instance="a:8071",reason="purged"}'
        values: "0+9x10"
      - series: 'tidelog_queue_set_aside_records{job="tidelog",instance="a:8071",queue="emails",partition="0"}'
        values: "1x10"
      - series: 'tidelog_queue_misplaced_records{job="tidelog",instance="a:8071",queue="emails",partition="0"}'
        values: "0+2x10"
      - series: 'tidelog_queue_missed_messages_total{job="tidelog",instance="a:8071"}'
        values: "0 0 10x8"
    alert_rule_test:
      - eval_time: 5m
        alertname: TidelogQueueMessagesMissed
        exp_alerts:
          - exp_labels: {severity: ticket, job: tidelog, instance: "a:8071"}
            exp_annotations:
              summary: "a:8071 has not routed messages to a queue, because the route was suspended"
              act: "Run tidelog cluster health for the queue's name. Restore the rights of the route's user, and publish the messages again."
              runbook: docs/runbook.md#a-queue-is-stuck-or-loses-records
      - eval_time: 5m
        alertname: TidelogQueueRecordsDropped
        exp_alerts:
          - exp_labels: {severity: ticket, job: tidelog, instance: "a:8071", reason: expired}
            exp_annotations:
              summary: "A queue on a:8071 has dropped records without a dead letter: expired"
              act: "Run tidelog cluster health for the queue's name. Add workers, raise its limit, or give it a dead-letter queue."
              runbook: docs/runbook.md#a-queue-is-stuck-or-loses-records
      - eval_time: 5m
        alertname: TidelogQueueRecordsSetAside
        exp_alerts:
          - exp_labels: {severity: ticket, job: tidelog, queue: emails}
            exp_annotations:
              summary: "Queue emails has set aside 1 records"
              act: "Run tidelog queue describe emails for their offsets and the reason."
              runbook: docs/runbook.md#a-queue-is-stuck-or-loses-records
      - eval_time: 5m
        alertname: TidelogQueueKeysMisplaced
        exp_alerts:
          - exp_labels: {severity: ticket, job: tidelog, queue: emails}
            exp_annotations:
              summary: "The ordered queue emails gets keys in the wrong partition"
              act: "Give all its producers the murmur2 partitioner, then set key.hash=murmur2 on its topic."
              runbook: docs/runbook.md#a-queue-is-stuck-or-loses-records

  # One partition changes its leader every minute, and another keeps its leader.
  - interval: 1m
    input_series:
      - series: 'tidelog_partition_leader_epoch{job="tidelog",instance="a:8071",topic="orders",partition="0"}'
        values: "1 _ 3 _ 5 _ 7 _ 9 _ 11"
      - series: 'tidelog_partition_leader_epoch{job="tidelog",instance="b:8071",topic="orders",partition="0"}'
        values: "_ 2 _ 4 _ 6 _ 8 _ 10 _"
      - series: 'tidelog_partition_leader_epoch{job="tidelog",instance="a:8071",topic="orders",partition="1"}'
        values: "4x10"
    alert_rule_test:
      - eval_time: 10m
        alertname: TidelogLeadersChange
        exp_alerts:
          - exp_labels: {severity: ticket, job: tidelog, topic: orders, partition: "0"}
            exp_annotations:
              summary: "The leader of orders/0 changed more than 5 times in 15 minutes"
              act: "Look for an overloaded broker, disk or network. raft.election_min may be too short."
              runbook: docs/runbook.md#a-broker-is-slow

  # All brokers and their scrape targets are gone.
  - interval: 1m
    input_series: []
    alert_rule_test:
      - eval_time: 2m
        alertname: TidelogGone
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: "Prometheus has no metrics from any broker of the cluster"
              act: "Check that the brokers are running and that Prometheus discovers them."
              runbook: docs/runbook.md#a-broker-is-down

  # A pod and its scrape target are gone, and the other brokers report it as down.
  - interval: 30s
    input_series:
      - series: 'tidelog_brokers_known{job="tidelog",instance="a:8071"}'
        values: "3x10"
      - series: 'tidelog_brokers_alive{job="tidelog",instance="a:8071"}'
        values: "3 3 2x8"
    alert_rule_test:
      - eval_time: 1m30s
        alertname: TidelogBrokerMissing
        exp_alerts: []
      - eval_time: 3m
        alertname: TidelogBrokerMissing
        exp_alerts:
          - exp_labels: {severity: page, job: tidelog}
            exp_annotations:
              summary: "A broker is unreachable from another broker"
              act: "Run tidelog cluster brokers to find it."
              runbook: docs/runbook.md#a-broker-is-down

  # A broker is down. The broker alert fires first, and the under-replication alert later.
  - interval: 30s
    input_series:
      - series: 'up{job="tidelog",instance="c:8071"}'
        values: "1 1 0x20"
      - series: 'tidelog_partitions_under_replicated{job="tidelog",instance="a:8071"}'
        values: "0 0 4x20"
      - series: 'tidelog_controller{job="tidelog",instance="a:8071"}'
        values: "1x22"
      - series: 'tidelog_controller{job="tidelog",instance="b:8071"}'
        values: "0x22"
    alert_rule_test:
      - eval_time: 1m30s
        alertname: TidelogBrokerDown
        exp_alerts: []
      - eval_time: 3m
        alertname: TidelogBrokerDown
        exp_alerts:
          - exp_labels: {severity: page, job: tidelog, instance: "c:8071"}
            exp_annotations:
              summary: "Broker c:8071 is not responding"
              act: "Another failure may stop writes."
              runbook: docs/runbook.md#a-broker-is-down
      - eval_time: 3m
        alertname: TidelogUnderReplicated
        exp_alerts: []
      - eval_time: 7m
        alertname: TidelogUnderReplicated
        exp_alerts:
          - exp_labels: {severity: ticket, job: tidelog}
            exp_annotations:
              summary: "4 partitions are under-replicated"
              act: "Run tidelog cluster health to list the partitions and the dead brokers."
              runbook: docs/runbook.md#a-broker-is-slow
      - eval_time: 7m
        alertname: TidelogNoController
        exp_alerts: []

  # There is no controller, and partitions have no leader.
  - interval: 30s
    input_series:
      - series: 'tidelog_controller{job="tidelog",instance="a:8071"}'
        values: "0x10"
      - series: 'tidelog_partitions_leaderless{job="tidelog",instance="a:8071"}'
        values: "3x10"
    alert_rule_test:
      - eval_time: 2m
        alertname: TidelogNoController
        exp_alerts:
          - exp_labels: {severity: page, job: tidelog}
            exp_annotations:
              summary: "The cluster has no controller, so topics and brokers cannot be changed"
              act: "Start a majority of the brokers."
              runbook: docs/runbook.md#a-partition-has-no-leader
      - eval_time: 2m
        alertname: TidelogPartitionLeaderless
        exp_alerts:
          - exp_labels: {severity: page, job: tidelog}
            exp_annotations:
              summary: "3 replicas have no leader with a quorum, so their partitions are offline"
              act: "Start a majority of the brokers."
              runbook: docs/runbook.md#a-partition-has-no-leader

  # One sync in ten takes longer than 250 ms.
  - interval: 1m
    input_series:
      - series: 'tidelog_fdatasync_seconds_bucket{job="tidelog",instance="a:8071",le="0.25"}'
        values: "0+90x30"
      - series: 'tidelog_fdatasync_seconds_bucket{job="tidelog",instance="a:8071",le="0.5"}'
        values: "0+100x30"
      - series: 'tidelog_fdatasync_seconds_bucket{job="tidelog",instance="a:8071",le="+Inf"}'
        values: "0+100x30"
    alert_rule_test:
      - eval_time: 20m
        alertname: TidelogSlowDisk
        exp_alerts:
          - exp_labels: {severity: ticket, job: tidelog, instance: "a:8071"}
            exp_annotations:
              summary: "The p99 fsync latency of broker a:8071 is above 250 ms"
              act: "Measure the disk with tidelog doctor. It delays acks whenever a quorum needs this broker."
              runbook: docs/runbook.md#a-broker-is-slow

  # Free space shrinks by 1 GiB per hour, with 10 GiB left.
  - interval: 5m
    input_series:
      - series: 'tidelog_disk_free_bytes{job="tidelog",instance="a:8071"}'
        values: "17179869184-89478485x96"
      - series: 'tidelog_disk_free_min_bytes{job="tidelog",instance="a:8071"}'
        values: "536870912x96"
      - series: 'tidelog_low_on_space{job="tidelog",instance="a:8071"}'
        values: "0x96"
    alert_rule_test:
      - eval_time: 7h
        alertname: TidelogDiskFillsUp
        exp_alerts:
          - exp_labels: {severity: ticket, job: tidelog, instance: "a:8071"}
            exp_annotations:
              summary: "The disk of broker a:8071 will be full within a day at this rate"
              act: "Shorten retention, add a broker and rebalance, or enlarge the disk."
              runbook: docs/runbook.md#a-disk-is-full
      - eval_time: 7h
        alertname: TidelogLowOnSpace
        exp_alerts: []

  # A Kafka client of broker a keeps sending bad requests. Broker b gets a single one.
  - interval: 1m
    input_series:
      - series: 'tidelog_kafka_rejected_requests_total{job="tidelog",instance="a:8071"}'
        values: "0+2x20"
      - series: 'tidelog_kafka_rejected_requests_total{job="tidelog",instance="b:8071"}'
        values: "0 1x19"
    alert_rule_test:
      - eval_time: 8m
        alertname: TidelogKafkaRequestsRejected
        exp_alerts: []
      - eval_time: 12m
        alertname: TidelogKafkaRequestsRejected
        exp_alerts:
          - exp_labels: {severity: ticket, job: tidelog, instance: "a:8071"}
            exp_annotations:
              summary: "Broker a:8071 keeps closing Kafka connections after bad requests"
              act: "Its log names the client and the reason."
              runbook: docs/runbook.md#a-kafka-client-cannot-connect

  # The clock starts at 0, and the broker reports no renewal time. One certificate expires after 14
  # days and 10 minutes, and is renewed after 20 minutes. Another one expires after 90 days.
  - interval: 1m
    input_series:
      - series: 'tidelog_tls_certificate_expiry_timestamp_seconds{job="tidelog",instance="a:8071",listener="kafka"}'
        values: "1210200x19 7776000x10"
      - series: 'tidelog_tls_certificate_expiry_timestamp_seconds{job="tidelog",instance="a:8071",listener="internal"}'
        values: "7776000x30"
    alert_rule_test:
      - eval_time: 9m
        alertname: TidelogCertificateExpiring
        exp_alerts: []
      - eval_time: 11m
        alertname: TidelogCertificateExpiring
        exp_alerts: &expiring
          - exp_labels: {severity: ticket, job: tidelog, instance: "a:8071", listener: kafka}
            exp_annotations:
              summary: "A certificate in the chain of the kafka listener of broker a:8071 expires soon or has expired"
              act: "Run tidelog security status, and renew the certificate."
              runbook: docs/runbook.md#a-certificate-is-expiring-or-unusable
      - eval_time: 21m
        alertname: TidelogCertificateExpiring
        exp_alerts: []

  # A certificate that lasts 50 minutes is due after 40.
  - interval: 1m
    input_series:
      - series: 'tidelog_tls_certificate_expiry_timestamp_seconds{job="tidelog",instance="a:8071",listener="kafka"}'
        values: "3000x60"
      - series: 'tidelog_tls_certificate_renewal_timestamp_seconds{job="tidelog",instance="a:8071",listener="kafka"}'
        values: "2400x60"
    alert_rule_test:
      - eval_time: 39m
        alertname: TidelogCertificateExpiring
        exp_alerts: []
      - eval_time: 41m
        alertname: TidelogCertificateExpiring
        exp_alerts: *expiring
      - eval_time: 59m
        alertname: TidelogCertificateExpiring
        exp_alerts: *expiring

  # A certificate expires after a minute and is not renewed.
  - interval: 1m
    input_series:
      - series: 'tidelog_tls_certificate_expiry_timestamp_seconds{job="tidelog",instance="a:8071",listener="kafka"}'
        values: "60x10"
    alert_rule_test:
      - eval_time: 10m
        alertname: TidelogCertificateExpiring
        exp_alerts: *expiring

  # The files of broker a stay unusable. Those of broker b are unusable only during a renewal.
  - interval: 1m
    input_series:
      - series: 'tidelog_tls_reload_failed{job="tidelog",instance="a:8071",listener="client"}'
        values: "0 1x9"
      - series: 'tidelog_tls_reload_failed{job="tidelog",instance="b:8071",listener="client"}'
        values: "0 1 0x8"
    alert_rule_test:
      - eval_time: 90s
        alertname: TidelogCertificateReloadFailing
        exp_alerts: []
      - eval_time: 7m
        alertname: TidelogCertificateReloadFailing
        exp_alerts:
          - exp_labels: {severity: ticket, job: tidelog, instance: "a:8071", listener: client}
            exp_annotations:
              summary: "Broker a:8071 cannot reload the certificate files of its client listener"
              act: "Do not restart the broker: it would fail to start."
              runbook: docs/runbook.md#a-certificate-is-expiring-or-unusable

  # Broker a loses audit events once. Broker b lost some long ago, and then restarts.
  - interval: 1m
    input_series:
      - series: 'tidelog_audit_events_lost_total{job="tidelog",instance="a:8071"}'
        values: "0x19 7x25"
      - series: 'tidelog_audit_events_lost_total{job="tidelog",instance="b:8071"}'
        values: "9x19 0x25"
    alert_rule_test:
      - eval_time: 19m
        alertname: TidelogAuditEventsLost
        exp_alerts: []
      - eval_time: 21m
        alertname: TidelogAuditEventsLost
        exp_alerts:
          - exp_labels: {severity: ticket, job: tidelog, instance: "a:8071"}
            exp_annotations:
              summary: "Broker a:8071 could not write some events to the audit topic"
              act: "Save the log of the broker, which has the events."
              runbook: docs/runbook.md#audit-events-are-being-lost
      - eval_time: 40m
        alertname: TidelogAuditEventsLost
        exp_alerts: []

  # Broker a cannot reach the OIDC provider at all, and broker b for five minutes.
  - interval: 1m
    input_series:
      - series: 'tidelog_oidc_refresh_failed{job="tidelog",instance="a:8071"}'
        values: "0 1x20"
      - series: 'tidelog_oidc_refresh_failed{job="tidelog",instance="b:8071"}'
        values: "0 1x4 0x15"
    alert_rule_test:
      - eval_time: 5m
        alertname: TidelogOidcRefreshFailing
        exp_alerts: []
      - eval_time: 18m
        alertname: TidelogOidcRefreshFailing
        exp_alerts:
          - exp_labels: {severity: ticket, job: tidelog, instance: "a:8071"}
            exp_annotations:
              summary: "Broker a:8071 cannot refresh the signing keys of the OIDC provider"
              act: "Logins will fail once the provider rotates its keys."
              runbook: docs/runbook.md#the-oidc-keys-cannot-be-refreshed

  # 20 logins fail per minute on each of two brokers.
  - interval: 1m
    input_series:
      - series: 'tidelog_authentication_failures_total{job="tidelog",instance="a:8071"}'
        values: "0+20x20"
      - series: 'tidelog_authentication_failures_total{job="tidelog",instance="b:8071"}'
        values: "0+20x20"
    alert_rule_test:
      - eval_time: 18m
        alertname: TidelogAuthenticationFailures
        exp_alerts:
          - exp_labels: {severity: ticket, job: tidelog}
            exp_annotations:
              summary: "More than 30 logins fail per minute"
              act: "Find their source in the topic __audit."
              runbook: docs/runbook.md#many-logins-fail

  # One burst of failed logins, on top of a few per minute.
  - interval: 1m
    input_series:
      - series: 'tidelog_authentication_failures_total{job="tidelog",instance="a:8071"}'
        values: "0 1000+5x20"
    alert_rule_test:
      - eval_time: 3m
        alertname: TidelogAuthenticationFailures
        exp_alerts: []
      - eval_time: 18m
        alertname: TidelogAuthenticationFailures
        exp_alerts: []

  # An object store that is healthy at first, and then has every problem.
  - interval: 1m
    input_series:
      - series: 'tidelog_remote_overdue_seconds{job="tidelog",instance="a:8071"}'
        values: "0 700x20"
      - series: 'tidelog_remote_problems{job="tidelog",instance="a:8071"}'
        values: "0 1x20"
      - series: 'tidelog_remote_damaged_reads_total{job="tidelog",instance="a:8071"}'
        values: "0 1x20"
    alert_rule_test:
      - {eval_time: 0m, alertname: TidelogUploadsOverdue, exp_alerts: []}
      - eval_time: 8m
        alertname: TidelogUploadsOverdue
        exp_alerts:
          - exp_labels: {severity: page, job: tidelog, instance: "a:8071"}
            exp_annotations:
              summary: "Uploads of a:8071 are more than 10 minutes late, so its disk fills and its backup ages"
              act: "Run tidelog remote status, and look for an open transaction."
              runbook: docs/runbook.md#the-object-store-fails-or-all-disks-are-lost
      - {eval_time: 0m, alertname: TidelogObjectStoreFailing, exp_alerts: []}
      - eval_time: 8m
        alertname: TidelogObjectStoreFailing
        exp_alerts:
          - exp_labels: {severity: ticket, job: tidelog, instance: "a:8071"}
            exp_annotations:
              summary: "a:8071 has a problem with the object store"
              act: "Run tidelog remote status to see the cause."
              runbook: docs/runbook.md#the-object-store-fails-or-all-disks-are-lost
      - {eval_time: 0m, alertname: TidelogObjectDamaged, exp_alerts: []}
      - eval_time: 8m
        alertname: TidelogObjectDamaged
        exp_alerts:
          - exp_labels: {severity: page, job: tidelog, instance: "a:8071"}
            exp_annotations:
              summary: "a:8071 cannot read records because an object is missing or corrupt"
              act: "Run tidelog remote check --read --repair."
              runbook: docs/runbook.md#the-object-store-fails-or-all-disks-are-lost

  # A mirror that is healthy at first, and then has every problem.
  - interval: 1m
    input_series:
      - series: 'tidelog_mirror_stopped_partitions{job="tidelog",instance="a:8071",mirror="old",topic="orders"}'
        values: "0 1x10"
      - series: 'tidelog_mirror_lag_seconds{job="tidelog",instance="a:8071",mirror="old",topic="orders"}'
        values: "0 400x10"
      - series: 'tidelog_mirror_lost_offsets{job="tidelog",instance="a:8071",mirror="old",topic="orders"}'
        values: "0 7x10"
      - series: 'tidelog_mirror_problems{job="tidelog",instance="a:8071",mirror="old"}'
        values: "0 0x10"
      - series: 'tidelog_mirror_offsets_age_seconds{job="tidelog",instance="a:8071",mirror="old"}'
        values: "0 90x10"
    alert_rule_test:
      - {eval_time: 0m, alertname: TidelogMirrorStopped, exp_alerts: []}
      - eval_time: 8m
        alertname: TidelogMirrorStopped
        exp_alerts:
          - exp_labels: {severity: page, job: tidelog, mirror: old, topic: orders}
            exp_annotations:
              summary: "Mirror old has stopped copying orders"
              act: "Run tidelog mirror status to see the cause."
              runbook: docs/runbook.md#a-mirror-has-stopped-or-a-site-is-lost
      - {eval_time: 0m, alertname: TidelogMirrorBehind, exp_alerts: []}
      - eval_time: 8m
        alertname: TidelogMirrorBehind
        exp_alerts:
          - exp_labels: {severity: page, job: tidelog, mirror: old, topic: orders}
            exp_annotations:
              summary: "The copy of orders is more than 5 minutes behind its source"
              act: "Run tidelog mirror status to see the cause."
              runbook: docs/runbook.md#a-mirror-has-stopped-or-a-site-is-lost
      - {eval_time: 0m, alertname: TidelogMirrorLostRecords, exp_alerts: []}
      - eval_time: 8m
        alertname: TidelogMirrorLostRecords
        exp_alerts:
          - exp_labels: {severity: ticket, job: tidelog, mirror: old, topic: orders}
            exp_annotations:
              summary: "Records of orders were deleted before mirror old copied them"
              act: "Run tidelog mirror status to see the cause."
              runbook: docs/runbook.md#a-mirror-has-stopped-or-a-site-is-lost
      - {eval_time: 0m, alertname: TidelogMirrorIncomplete, exp_alerts: []}
      - eval_time: 8m
        alertname: TidelogMirrorIncomplete
        exp_alerts:
          - exp_labels: {severity: ticket, job: tidelog, mirror: old}
            exp_annotations:
              summary: "Mirror old cannot copy all topics, offsets, schemas, users or queues"
              act: "Run tidelog mirror status to see the cause."
              runbook: docs/runbook.md#a-mirror-has-stopped-or-a-site-is-lost
  - interval: 1m
    input_series:
      - series: 'tidelog_panics_total{job="tidelog",instance="a:8071"}'
        values: "1x30 2x30"
    alert_rule_test:
      - eval_time: 1m
        alertname: TidelogPanic
        exp_alerts: &panic
          - exp_labels: {severity: ticket, job: tidelog, instance: "a:8071"}
            exp_annotations:
              summary: "A task of broker a:8071 has panicked"
              act: "Run tidelog debug bundle, and report the bug with the log of the broker."
              runbook: docs/runbook.md#a-task-has-panicked
      - {eval_time: 25m, alertname: TidelogPanic, exp_alerts: []}
      - {eval_time: 35m, alertname: TidelogPanic, exp_alerts: *panic}
  - interval: 1m
    input_series:
      - series: 'tidelog_limit_reached_total{job="tidelog",instance="a:8071",limit="connections"}'
        values: "0x5 9x15 10+5x15"
    alert_rule_test:
      - {eval_time: 12m, alertname: TidelogLimitReached, exp_alerts: []}
      - eval_time: 30m
        alertname: TidelogLimitReached
        exp_alerts:
          - exp_labels: {severity: ticket, job: tidelog, instance: "a:8071", limit: connections}
            exp_annotations:
              summary: "Broker a:8071 keeps reaching its limit on connections"
              act: "Run tidelog cluster health to see what to change."
              runbook: docs/runbook.md#a-broker-has-reached-a-limit

  # A restarted pod has a new series, whose first value counts.
  - interval: 1m
    input_series:
      - series: 'tidelog_damage_found_total{job="tidelog",instance="b:8071"}'
        values: "_x10 1x90"
      - series: 'tidelog_remote_damaged_reads_total{job="tidelog",instance="b:8071"}'
        values: "_x10 1x90"
    promql_expr_test:
      - expr: count(ALERTS{alertname=~"TidelogDamageFound|TidelogObjectDamaged",alertstate="firing"})
        eval_time: 12m
        exp_samples: [{labels: "{}", value: 2}]
      - expr: ALERTS{alertname=~"TidelogDamageFound|TidelogObjectDamaged"}
        eval_time: 80m
        exp_samples: []
  - interval: 1m
    input_series:
      - series: 'tidelog_moves_stuck{job="tidelog",instance="a:8071"}'
        values: "2x20 0x5"
      - series: 'tidelog_partitions_full{job="tidelog",instance="a:8071"}'
        values: "1x20 0x5"
      - series: 'tidelog_storage_fault{job="tidelog",instance="a:8071",fault="hangs"}'
        values: "1x20 0x5"
    promql_expr_test:
      - expr: count(ALERTS{alertname=~"TidelogMoveStuck|TidelogPartitionFull|TidelogStorageFailed",alertstate="firing"})
        eval_time: 18m
        exp_samples: [{labels: "{}", value: 3}]
      - expr: ALERTS{alertname=~"TidelogMoveStuck|TidelogPartitionFull|TidelogStorageFailed"}
        eval_time: 24m
        exp_samples: []

  # Two healthy clusters differ in size and version. Only the sum of their failed logins is too high.
  - interval: 1m
    input_series:
      - series: 'tidelog_brokers_known{job="tidelog",namespace="east",instance="a:8071"}'
        values: "3x70"
      - series: 'tidelog_brokers_known{job="tidelog",namespace="west",instance="b:8071"}'
        values: "5x70"
      - series: 'tidelog_brokers_alive{job="tidelog",namespace="east",instance="a:8071"}'
        values: "3x70"
      - series: 'tidelog_brokers_alive{job="tidelog",namespace="west",instance="b:8071"}'
        values: "5x70"
      - series: 'tidelog_build_info{job="tidelog",namespace="east",instance="a:8071",version="0.1.0"}'
        values: "1x70"
      - series: 'tidelog_build_info{job="tidelog",namespace="west",instance="b:8071",version="0.2.0"}'
        values: "1x70"
      - series: 'tidelog_authentication_failures_total{job="tidelog",namespace="east",instance="a:8071"}'
        values: "0+20x70"
      - series: 'tidelog_authentication_failures_total{job="tidelog",namespace="west",instance="b:8071"}'
        values: "0+20x70"
    alert_rule_test:
      - {eval_time: 65m, alertname: TidelogBrokerMissing, exp_alerts: []}
      - {eval_time: 65m, alertname: TidelogVersionsDiffer, exp_alerts: []}
      - {eval_time: 65m, alertname: TidelogAuthenticationFailures, exp_alerts: []}

  # East has no controller, no worker for a queue, and a partition that keeps changing its leader.
  # West is healthy, and has a queue and a topic of the same names.
  - interval: 1m
    input_series:
      - series: 'tidelog_controller{job="tidelog",namespace="east",instance="a:8071"}'
        values: "0x20"
      - series: 'tidelog_controller{job="tidelog",namespace="west",instance="b:8071"}'
        values: "1x20"
      - series: 'tidelog_queue_ready_records{job="tidelog",namespace="east",instance="a:8071",queue="emails"}'
        values: "7x20"
      - series: 'tidelog_queue_ready_records{job="tidelog",namespace="west",instance="b:8071",queue="emails"}'
        values: "1x20"
      - series: 'tidelog_queue_leased_records{job="tidelog",namespace="east",instance="a:8071",queue="emails"}'
        values: "0x20"
      - series: 'tidelog_queue_leased_records{job="tidelog",namespace="west",instance="b:8071",queue="emails"}'
        values: "1x20"
      - series: 'tidelog_queue_oldest_record_seconds{job="tidelog",namespace="east",instance="a:8071",queue="emails"}'
        values: "1000x20"
      - series: 'tidelog_queue_oldest_record_seconds{job="tidelog",namespace="west",instance="b:8071",queue="emails"}'
        values: "1x20"
      - series: 'tidelog_partition_leader_epoch{job="tidelog",namespace="east",instance="a:8071",topic="orders",partition="0"}'
        values: "1+1x20"
      - series: 'tidelog_partition_leader_epoch{job="tidelog",namespace="west",instance="b:8071",topic="orders",partition="0"}'
        values: "50x20"
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing", alertname!="TidelogGone"})
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="TidelogNoController",namespace="east"}', value: 1}
          - {labels: '{alertname="TidelogQueueUnattended",namespace="east"}', value: 1}
          - {labels: '{alertname="TidelogLeadersChange",namespace="east"}', value: 1}

  # Outside Kubernetes, the label `cluster` tells clusters apart. East loses its controller, and then
  # all its scrape targets.
  - interval: 1m
    input_series:
      - series: 'tidelog_controller{job="tidelog",cluster="east",instance="a:8071"}'
        values: "0x5 stale"
      - series: 'tidelog_controller{job="tidelog",cluster="west",instance="b:8071"}'
        values: "1x70"
      - series: 'tidelog_ready{job="tidelog",cluster="east",instance="a:8071"}'
        values: "1x5 stale"
      - series: 'tidelog_ready{job="tidelog",cluster="west",instance="b:8071"}'
        values: "1x70"
    promql_expr_test:
      - expr: &firing count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="TidelogNoController",cluster="east"}', value: 1}
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="TidelogGone",cluster="east"}', value: 1}
      # A cluster that was deleted on purpose is forgotten.
      - {expr: *firing, eval_time: 70m, exp_samples: []}

  # The only cluster disappears. The alert outlasts the hour in which it can name the cluster.
  - interval: 1m
    input_series:
      - series: 'tidelog_ready{job="tidelog",cluster="east",instance="a:8071"}'
        values: "1x5 stale"
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="TidelogGone",cluster="east"}', value: 1}
      - expr: *firing
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="TidelogGone"}', value: 1}
