# Alert rules for Prometheus: name this file under `rule_files`. They suppose one job for each cluster.
groups:
  - name: kraft
    rules:
      - alert: KraftPartitionsWithoutLeader
        expr: sum by (job) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions can neither be read nor written; `kraft status` names the brokers to start"
      - alert: KraftWritesRefused
        expr: sum by (job) (kafka_server_replicamanager_underminisrpartitioncount) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions refuse writes with acks=all: too few replicas are in sync"
      - alert: KraftNoController
        expr: sum by (job) (kafka_controller_kafkacontroller_activecontrollercount) != 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} active controllers instead of 1: see `kraft quorum status`"
      - alert: KraftLogDirectoryFailed
        expr: kafka_server_replicamanager_offlinereplicacount > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has lost {{ $value }} replicas with a log directory: mend the disk, then restart"
      - alert: KraftRecordsMayBeLost
        expr: increase(kafka_controller_controllerstats_uncleanleaderelections_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Partitions have a new leader that may lack acknowledged records (unclean leader election)"
      - alert: KraftTransactionsHang
        expr: sum by (job, cause) (kraft_transactions_hanging) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Readers wait for {{ $value }} transactions ({{ $labels.cause }}): see `kraft transaction list --hanging`"
      - alert: KraftDiskAlmostFull
        expr: kraft_log_directory_free_bytes / kraft_log_directory_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.path }} on {{ $labels.instance }} has {{ $value | humanizePercentage }} left"
      - alert: KraftUnderReplicated
        expr: sum by (job) (kafka_server_replicamanager_underreplicatedpartitions) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions lack a replica in sync: another failure may stop writes"
      - alert: KraftDiskSlow
        expr: rate(kraft_log_sync_seconds_sum[5m]) / rate(kraft_log_sync_seconds_count[5m]) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} needs {{ $value | humanizeDuration }} to sync what was written: its disk is slow"
      - alert: KraftDiskTooSlow
        expr: kraft_log_directory_slow > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Syncs in {{ $labels.path }} on {{ $labels.instance }} take over 0.5 s: `kraft status` says what the node has given up"
      - alert: KraftRequestsWait
        expr: kraft_requests_wait_seconds > 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Requests to {{ $labels.instance }} wait {{ $value | humanizeDuration }}: it has more work than it can do"
      - alert: KraftConsumerFallsBehind
        expr: |
          sum by (job, consumergroup, topic) (kafka_consumergroup_lag) > 10000
          and sum by (job, consumergroup, topic) (deriv(kafka_consumergroup_lag[15m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} is {{ $value }} records behind in {{ $labels.topic }}, and loses ground"
      - alert: KraftJobsLost
        # `increase` would miss the jobs that a group loses before its first scrape.
        expr: |
          sum by (job, sharegroup, topic, end) (kraft_share_group_failed_jobs_total{end!="dead"}) > 0
          unless sum by (job, sharegroup, topic, end) (kraft_share_group_failed_jobs_total)
          <= sum by (job, sharegroup, topic, end) (kraft_share_group_failed_jobs_total offset 1h)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Jobs of queue {{ $labels.sharegroup }} in {{ $labels.topic }} were {{ $labels.end }} without a dead letter: see `kraft status`"
      - alert: KraftDeadLettersWait
        expr: sum by (job, sharegroup) (kraft_share_group_dead_letters) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} dead letters wait: see `kraft group retry {{ $labels.sharegroup }} --dry-run`"
