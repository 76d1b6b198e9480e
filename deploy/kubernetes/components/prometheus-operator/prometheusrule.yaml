# Made by `generate` of deploy/monitoring/alerts.yml: change that file and run it again.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: tidelog
spec:
  groups:
    - name: tidelog-cluster
      rules:
        - alert: TidelogBrokerDown
          expr: up{job="tidelog"} == 0
          for: 1m
          labels: {severity: page}
          annotations:
            summary: "Broker {{ $labels.instance }} does not answer"
            act: 'docs/runbook.md, "A broker is dead for good"; one failure more may stop writes'
        - alert: TidelogBrokerMissing
          # Seen by the others: what is gone altogether has no `up`.
          expr: max by (job) (tidelog_brokers_known) > min by (job) (tidelog_brokers_alive)
          for: 1m
          labels: {severity: page}
          annotations:
            summary: "A broker of the cluster does not answer another one"
            act: 'tidelog cluster brokers says which; docs/runbook.md, "A broker is dead for good"'
        - alert: TidelogGone
          expr: absent(tidelog_ready)
          for: 1m
          labels: {severity: page}
          annotations:
            summary: "No broker is to be seen"
            act: "are the brokers down, or does Prometheus not find them?"
        - alert: TidelogBrokerNotReady
          expr: tidelog_ready == 0
          for: 2m
          labels: {severity: page}
          annotations:
            summary: "Broker {{ $labels.instance }} runs and cannot do its work"
            act: "GET /readyz on it says what it waits for"
        - alert: TidelogNoController
          expr: sum by (job) (tidelog_controller) == 0
          for: 1m
          labels: {severity: page}
          annotations:
            summary: "The metadata has no leader: topics and brokers cannot be changed"
            act: 'docs/runbook.md, "A partition has no leader"'
        - alert: TidelogPartitionLeaderless
          expr: sum by (job) (tidelog_partitions_leaderless) > 0
          for: 1m
          labels: {severity: page}
          annotations:
            summary: "{{ $value }} replicas have no leader that hears from a majority: their partitions take no writes"
            act: 'docs/runbook.md, "A partition has no leader"'
        - alert: TidelogUnderReplicated
          expr: sum by (job) (tidelog_partitions_under_replicated) > 0
          for: 5m
          labels: {severity: ticket}
          annotations:
            summary: "{{ $value }} partitions miss a replica"
            act: "tidelog cluster health names the partitions and the brokers that are gone"
        - alert: TidelogLeadersChange
          expr: changes(max by (job, topic, partition) (tidelog_partition_leader_epoch)[15m:30s]) > 5
          labels: {severity: ticket}
          annotations:
            summary: "The leader of {{ $labels.topic }}/{{ $labels.partition }} changes again and again"
            act: "a broker, a disk or a network that is overloaded; raft.election_min may be too short for it"
        - alert: TidelogVersionsDiffer
          expr: count by (job) (count by (job, version) (tidelog_build_info)) > 1
          for: 1h
          labels: {severity: ticket}
          annotations:
            summary: "Brokers have run different versions for an hour"
            act: "docs/upgrading.md: finish the upgrade, or go back"

    - name: tidelog-consumers
      rules:
        - alert: TidelogConsumerLag
          # No `for`: the age of the oldest record that waits says by itself for how long it is so.
          expr: max by (job, group, topic) (tidelog_group_lag_seconds) > 30
          labels: {severity: page}
          annotations:
            summary: "Group {{ $labels.group }} has not read records of {{ $labels.topic }} for {{ $value | humanizeDuration }}"
            act: "tidelog group describe {{ $labels.group }} --lag: does it have members, and do all of them fall behind?"
        - alert: TidelogConsumerOverrun
          expr: max by (job, group, topic) (tidelog_group_partitions_overrun) > 0
          for: 1m
          labels: {severity: page}
          annotations:
            summary: "Records of {{ $labels.topic }} were deleted before group {{ $labels.group }} read them, in {{ $value }} partitions"
            act: "tidelog group seek moves the group to what is left; then raise retention.ms or add members"
        - alert: TidelogLagUnknown
          expr: max by (job) (tidelog_group_partitions_unknown) > 0
          for: 5m
          labels: {severity: ticket}
          annotations:
            summary: "The lag of {{ $value }} partitions is not known, and alerts on it are blind there"
            act: "are their leaders reached, and are there more partitions of groups than docs/limits.md allows?"

    - name: tidelog-disks
      rules:
        - alert: TidelogLowOnSpace
          expr: tidelog_low_on_space == 1
          labels: {severity: page}
          annotations:
            summary: "The disk of broker {{ $labels.instance }} is nearly full: it takes no records"
            act: 'docs/runbook.md, "A disk is full"'
        - alert: TidelogDiskFillsUp
          expr: predict_linear(tidelog_disk_free_bytes[6h], 24 * 3600) < tidelog_disk_free_min_bytes
          for: 30m
          labels: {severity: ticket}
          annotations:
            summary: "The disk of broker {{ $labels.instance }} will be full within a day at this rate"
            act: "shorten retention, add a broker and rebalance, or make the disk larger"
        - alert: TidelogSlowDisk
          expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(tidelog_fdatasync_seconds_bucket[5m]))) > 0.25
          for: 10m
          labels: {severity: ticket}
          annotations:
            summary: "One in a hundred syncs of broker {{ $labels.instance }} takes longer than 250 ms"
            act: "tidelog doctor measures the disk by itself; acks wait for it when it is part of a majority"
        - alert: TidelogReplicaOut
          expr: tidelog_replicas_out > 0
          for: 1m
          labels: {severity: page}
          annotations:
            summary: "{{ $value }} replicas of broker {{ $labels.instance }} stepped out: damaged or failed disk"
            act: 'docs/runbook.md, "A disk is corrupt"'
        - alert: TidelogDamageFound
          expr: increase(tidelog_damage_found_total[1h]) > 0
          labels: {severity: ticket}
          annotations:
            summary: "Damage was found on the disk of broker {{ $labels.instance }}"
            act: "it is mended from the other replicas; a disk that rots should be replaced"

    - name: tidelog-load
      rules:
        - alert: TidelogSlowAcks
          expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(tidelog_produce_seconds_bucket[5m]))) > 0.5
          for: 5m
          labels: {severity: ticket}
          annotations:
            summary: "One in a hundred acks of broker {{ $labels.instance }} takes longer than 500 ms"
            act: "look at tidelog_fdatasync_seconds and at the CPU of the brokers that follow it"
        - alert: TidelogThrottled
          expr: rate(tidelog_produce_throttled_total[5m]) > 0
          for: 10m
          labels: {severity: ticket}
          annotations:
            summary: "Producers of broker {{ $labels.instance }} are told to slow down"
            act: "more partitions or brokers; or raise limits.in_flight_bytes, if there is memory, or limits.partition_rate_max, if it is set"
        - alert: TidelogProduceErrors
          # Producers look for the leader by themselves: that is no error of theirs.
          expr: sum by (job, code) (rate(tidelog_produce_errors_total{code!="NOT_LEADER_OR_FOLLOWER"}[5m])) > 0.1
          for: 10m
          labels: {severity: ticket}
          annotations:
            summary: "Batches are answered with {{ $labels.code }}"
            act: "docs/errors.md says what it means and what to do"
        - alert: TidelogFileDescriptors
          expr: process_open_fds{job="tidelog"} > 0.8 * process_max_fds{job="tidelog"}
          for: 5m
          labels: {severity: ticket}
          annotations:
            summary: "Broker {{ $labels.instance }} has four fifths of its file descriptors open"
            act: "raise the limit (LimitNOFILE of the unit), or spread replicas over more brokers"
