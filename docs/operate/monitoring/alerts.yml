# Alert rules for Prometheus 2.42 or later: name this file under `rule_files`, and scrape at least every 30 s.
# The severity is `critical` (wake a person), `warning` (act today) or `notice` (read it).
#
# The rules tell clusters apart by three labels: `job`, and in Kubernetes also `namespace` and the pods' label
# `app_kubernetes_io_instance`. Two clusters must differ in at least one of them.
groups:
  - name: kraft
    interval: 15s
    rules:
      # ---- Series that the alerts share

      # A pod gets a new address at each start, so this series follows a node by its id.
      - record: node:kraft_start_time_seconds:max
        expr: max by (job, namespace, app_kubernetes_io_instance, node_id) (kraft_node_start_time_seconds)
      # This series exists during a rolling restart: a node has just started, and it is not one that keeps restarting.
      - record: job:kraft_restarted_nodes:count
        expr: |
          count by (job, namespace, app_kubernetes_io_instance) (
            time() - last_over_time(node:kraft_start_time_seconds:max[10m]) < 600
            and changes(node:kraft_start_time_seconds:max[1h]) < 3
          )
      # A node that has just started is left out, because it still catches up with the metadata.
      - record: job:kraft_condition:max
        expr: |
          max by (job, namespace, app_kubernetes_io_instance, condition, severity) (
            kraft_health_condition unless on (job, instance) time() - kraft_node_start_time_seconds < 60
          )
      # A target that is down has only `up`, so it is known as a node by what it has reported in the last week.
      - record: instance:kraft_up:max
        expr: max by (job, namespace, app_kubernetes_io_instance, instance) (up and on (job, instance) last_over_time(kraft_quorum_term[7d]))

      # ---- The cluster and its nodes

      # When the last node dies, all series vanish. `keep_firing_for` keeps the other critical alerts firing until this
      # alert has waited its two minutes.
      - alert: KraftClusterAbsent
        expr: |
          count by (job, namespace, app_kubernetes_io_instance) (last_over_time(kraft_quorum_term[7d]))
          unless count by (job, namespace, app_kubernetes_io_instance) (kraft_quorum_term)
          or absent_over_time(kraft_quorum_term[7d])
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No node responds to Prometheus: all are down, or the scrapes fail"
      - alert: KraftNodeDown
        # The second part is a node that comes and goes, which would otherwise start the five minutes again each time.
        expr: instance:kraft_up:max == 0 or resets(instance:kraft_up:max[1h]) >= 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not respond to Prometheus, or only intermittently"
      - alert: KraftNodeKeepsRestarting
        expr: changes(node:kraft_start_time_seconds:max[1h]) >= 3
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node_id }} has started {{ $value }} times in an hour: read its log"
      - alert: KraftCertificateExpires
        expr: min by (job, namespace, app_kubernetes_io_instance, instance) (kraft_certificate_expiry_time_seconds) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }}, or its CA, expires in {{ $value | humanizeDuration }}"

      # ---- Health. These alerts take their severity from the condition, and skip conditions with an alert of their own.

      - alert: KraftUnwell
        expr: |
          job:kraft_condition:max{
            severity!="notice",
            condition!~"node_down|node_hangs|not_known_yet|no_leader|too_few_in_sync|under_replicated|transaction_hangs|disk_slow|follower_slow|certificate_expires"
          } > 0
        for: 2m
        keep_firing_for: 3m
        annotations:
          summary: "The cluster is unhealthy ({{ $labels.condition }}): `kraft status` says what to do"
      - alert: KraftNodeOutOfService
        expr: |
          job:kraft_condition:max{condition=~"node_down|node_hangs|not_known_yet"} > 0
          unless on (job, namespace, app_kubernetes_io_instance) job:kraft_restarted_nodes:count
        for: 10m
        annotations:
          summary: "A node is offline or does not report ({{ $labels.condition }}): `kraft status` names it"
      - alert: KraftFaultKeepsReturning
        # A fault that comes and goes never lasts for the time in `for`. This alert counts how often it has ended.
        expr: |
          resets((
            job:kraft_condition:max{severity!="notice"}
            unless on (job, namespace, app_kubernetes_io_instance) job:kraft_restarted_nodes:count
          )[1h:15s]) >= 3
        annotations:
          summary: "The condition {{ $labels.condition }} has come and gone {{ $value }} times in an hour"
      - alert: KraftNotice
        # A bulk load is no incident. An overload that clients suffer from becomes a warning.
        expr: max_over_time(job:kraft_condition:max{severity="notice", condition!~"records_lost|hole_truncated|node_overloaded|certificate_expires|group_stuck|group_gone|group_inbox_overdue"}[5m]) > 0
        annotations:
          summary: "`kraft status` has a notice: {{ $labels.condition }}"

      # ---- Partitions, disks and remote storage

      - alert: KraftPartitionsWithoutLeader
        expr: sum by (job, namespace, app_kubernetes_io_instance) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 1m
        keep_firing_for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions can neither be read nor written; `kraft status` names the brokers to start"
      - alert: KraftWritesRefused
        expr: sum by (job, namespace, app_kubernetes_io_instance) (kafka_server_replicamanager_underminisrpartitioncount) > 0
        for: 1m
        keep_firing_for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions refuse writes with acks=all: too few replicas are in sync"
      - alert: KraftNoController
        expr: sum by (job, namespace, app_kubernetes_io_instance) (kafka_controller_kafkacontroller_activecontrollercount) != 1
        for: 1m
        keep_firing_for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} active controllers instead of 1: see `kraft quorum status`"
      - alert: KraftLogDirectoryFailed
        expr: kafka_server_replicamanager_offlinereplicacount > 0
        keep_firing_for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has lost {{ $value }} replicas with a failed log directory: repair the disk, then restart the node"
      - alert: KraftRecordsMayBeLost
        expr: |
          increase(kafka_controller_controllerstats_uncleanleaderelections_total[15m]) > 0
          or on (job, namespace, app_kubernetes_io_instance)
          max by (job, namespace, app_kubernetes_io_instance) (max_over_time((
            job:kraft_condition:max{condition="records_lost"}
            unless on (job, namespace, app_kubernetes_io_instance) job:kraft_condition:max{condition="hole_truncated"} > 0
          )[5m:15s])) > 0
        labels: {severity: critical}
        annotations:
          summary: "Partitions may lack acknowledged records: `kraft status` names the cause"
      - alert: KraftHoleTruncated
        expr: max_over_time(job:kraft_condition:max{condition="hole_truncated"}[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A log was truncated at a hole. That is expected after a power failure; otherwise check the disk"
      - alert: KraftTransactionsHang
        expr: sum by (job, namespace, app_kubernetes_io_instance, cause) (kraft_transactions_hanging) > 0
        for: 1m
        keep_firing_for: 3m
        labels: {severity: critical}
        annotations:
          summary: "Readers wait for {{ $value }} transactions ({{ $labels.cause }}): see `kraft transaction list --hanging`"
      - alert: KraftDiskAlmostFull
        # Retention frees space every few minutes, and that must not start the time in `for` again.
        expr: min_over_time(kraft_log_directory_free_bytes[10m]) / kraft_log_directory_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.path }} on {{ $labels.instance }} has {{ $value | humanizePercentage }} left"
      - alert: KraftUnderReplicated
        expr: |
          sum by (job, namespace, app_kubernetes_io_instance) (kafka_server_replicamanager_underreplicatedpartitions) > 0
          unless on (job, namespace, app_kubernetes_io_instance) job:kraft_restarted_nodes:count
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions are under-replicated: another failure may stop writes"
      - alert: KraftReplicasKeepDroppingOut
        # It counts minutes and not replicas, because one failure takes out the replicas of many partitions at once.
        expr: |
          count_over_time((
            count by (job, namespace, app_kubernetes_io_instance) (kraft_replica_dropouts_total > kraft_replica_dropouts_total offset 1m)
            unless on (job, namespace, app_kubernetes_io_instance) job:kraft_restarted_nodes:count
          )[1h:1m]) >= 5
        labels: {severity: warning}
        annotations:
          summary: "Replicas have fallen out of sync in {{ $value }} minutes of the last hour: check the network and the disks"
      - alert: KraftCheckpointOld
        # A node writes no checkpoint in its first interval, so a rolling restart delays the checkpoints.
        expr: |
          max by (job, namespace, app_kubernetes_io_instance) (max_over_time(kraft_store_checkpoint_age_seconds[5m]))
          > 3 * max by (job, namespace, app_kubernetes_io_instance) (kraft_store_checkpoint_interval_seconds) + 60
          unless on (job, namespace, app_kubernetes_io_instance) job:kraft_restarted_nodes:count
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The last checkpoint in remote storage is {{ $value | humanizeDuration }} old: a lost cluster would lose that much"
      - alert: KraftFollowerSlow
        expr: max_over_time(kraft_follower_lag_seconds{in_sync="true"}[1m]) > 1.5
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "Writes on {{ $labels.instance }} wait {{ $value | humanizeDuration }} for node {{ $labels.follower }}: `kraft status` says why"
      - alert: KraftDiskSlow
        expr: |
          max_over_time((rate(kraft_log_sync_seconds_sum[5m]) / rate(kraft_log_sync_seconds_count[5m]) > 0.25)[10m:1m])
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} needs {{ $value | humanizeDuration }} for an fsync: its disk is slow"
      - alert: KraftDiskTooSlow
        expr: kraft_log_directory_slow > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "An fsync in {{ $labels.path }} on {{ $labels.instance }} takes over 0.5 s: `kraft status` says whether leaders have moved"

      # ---- Clients, groups and queues

      - alert: KraftRequestsWait
        # The second part is a wait that comes and goes, for three minutes of the last fifteen.
        expr: |
          kraft_requests_wait_seconds > 1
          or max_over_time(kraft_requests_wait_seconds[15m]) and count_over_time((kraft_requests_wait_seconds > 1)[15m:15s]) > 12
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Requests to {{ $labels.instance }} wait {{ $value | humanizeDuration }} for memory"
      - record: group:kraft_growing_lag:sum
        expr: |
          sum by (job, namespace, app_kubernetes_io_instance, consumergroup, topic) (kafka_consumergroup_lag) > 10000
          and sum by (job, namespace, app_kubernetes_io_instance, consumergroup, topic) (deriv(kafka_consumergroup_lag[15m])) > 0
      - alert: KraftConsumerFallsBehind
        expr: max_over_time(group:kraft_growing_lag:sum[5m])
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} is {{ $value }} records behind in {{ $labels.topic }}, and its lag is growing"
      - alert: KraftConsumerStuck
        # The coordinator measures the time, which is the group's `consumer.stuck.timeout.ms`. No node reports the group
        # for a moment while its coordinator moves.
        expr: max by (job, namespace, app_kubernetes_io_instance, consumergroup, topic) (kraft_consumer_group_stuck_partitions) > 0
        keep_firing_for: 3m
        labels: {severity: critical}
        annotations:
          summary: "Group {{ $labels.consumergroup }} is stuck in {{ $value }} partitions of {{ $labels.topic }}: `kraft group describe {{ $labels.consumergroup }}` names the offsets"
      - alert: KraftConsumerGone
        # It is a warning, because a deliberate stop of a service raises it too.
        expr: max by (job, namespace, app_kubernetes_io_instance, consumergroup, topic) (kraft_consumer_group_unattended_partitions) > 0
        keep_firing_for: 3m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} has no consumers any more, and records wait in {{ $value }} partitions of {{ $labels.topic }}: `kraft status` says what to do"
      - alert: KraftInboxOverdue
        # The nodes know this from the inbox's commits, so it needs no scrape of its instances.
        expr: max by (job, namespace, app_kubernetes_io_instance, consumergroup, topic) (kraft_consumer_group_inbox_overdue_partitions) > 0
        keep_firing_for: 3m
        labels: {severity: warning}
        annotations:
          summary: "The inbox {{ $labels.consumergroup }} has parked records or has stopped in {{ $value }} partitions of {{ $labels.topic }}: `kraft status` says what to do"
      - record: queue:kraft_oldest_job_age_seconds:max
        expr: max by (job, namespace, app_kubernetes_io_instance, sharegroup, topic) (max_over_time(kraft_share_group_oldest_job_age_seconds[5m]))
      # Only a paused queue has this series, and only if nothing but their age removes its jobs.
      - record: queue:kraft_paused_retention_seconds:min
        expr: min by (job, namespace, app_kubernetes_io_instance, sharegroup, topic) (last_over_time(kraft_share_group_retention_seconds[5m]))
      - alert: KraftJobOld
        # Raise the 900 s if your jobs may run or wait for a retry that long.
        expr: |
          queue:kraft_oldest_job_age_seconds:max > 900 unless queue:kraft_paused_retention_seconds:min
          or queue:kraft_oldest_job_age_seconds:max > queue:kraft_paused_retention_seconds:min / 2
        labels: {severity: warning}
        annotations:
          summary: "A job of queue {{ $labels.sharegroup }} in {{ $labels.topic }} is {{ $value | humanizeDuration }} old: check its workers, or resume it before retention removes the job"
      # A queue's counts move with its coordinator, and no node or two nodes may report them for a moment.
      - record: queue:kraft_failed_jobs:max
        expr: max by (job, namespace, app_kubernetes_io_instance, sharegroup, topic, end) (kraft_share_group_failed_jobs_total)
      # This series exists for a minute after jobs have failed. It compares the count with the last one before any gap in
      # the scrapes. A queue's first count is new too, unless Prometheus has only just begun to scrape its cluster.
      - record: queue:kraft_newly_failed_jobs:max
        expr: |
          (
            queue:kraft_failed_jobs:max > 0
            unless queue:kraft_failed_jobs:max <= last_over_time(queue:kraft_failed_jobs:max[1d] offset 1m)
          )
          and on (job, namespace, app_kubernetes_io_instance) max_over_time(instance:kraft_up:max[1d] offset 5m) > 0
      - alert: KraftNewDeadLetters
        expr: last_over_time(queue:kraft_newly_failed_jobs:max{end="dead"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.sharegroup }} has new dead letters: see `kraft group retry {{ $labels.sharegroup }} --dry-run`"
      - alert: KraftJobsLost
        expr: last_over_time(queue:kraft_newly_failed_jobs:max{end!="dead"}[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Jobs of queue {{ $labels.sharegroup }} in {{ $labels.topic }} were {{ $labels.end }} without a dead letter: see `kraft status`"
      - alert: KraftDeadLettersWait
        expr: sum by (job, namespace, app_kubernetes_io_instance, sharegroup) (kraft_share_group_dead_letters) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} dead letters wait: see `kraft group retry {{ $labels.sharegroup }} --dry-run`"

      # ---- Workers, relays and inboxes, if Prometheus scrapes `kraft work --http`

      - alert: KraftWorkerUnhealthy
        expr: kraft_work_healthy == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "kraft work at {{ $labels.instance }} is unhealthy: its /healthz says why"
      - alert: KraftOutboxRowOld
        expr: max by (job, namespace, name) (kraft_work_outbox_oldest_age_seconds) > 300
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A row of the outbox {{ $labels.name }} has waited for {{ $value | humanizeDuration }}"
      # Only a relay reads the age of the rows, so the rule above is silent without one. A retired outbox fires for a day.
      - alert: KraftOutboxWithoutRelay
        expr: >-
          count by (job, namespace, name) (last_over_time(kraft_work_database_silence_seconds{part="relay"}[1d]))
          unless count by (job, namespace, name) (kraft_work_database_silence_seconds{part="relay"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "All relays of the outbox {{ $labels.name }} are gone, so its rows stay in the database"
      - alert: KraftInboxRecordParked
        expr: max by (job, namespace, name) (kraft_work_inbox_oldest_age_seconds) > 900
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A record of the inbox {{ $labels.name }} has been parked for {{ $value | humanizeDuration }}"
