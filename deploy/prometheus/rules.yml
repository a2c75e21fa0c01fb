# Alerts for clusters of Mainstay. All nodes of a cluster are scraped by one job.
#
# `runbook` names the page of the repository that says what to do.
groups:
  - name: mainstay
    rules:
      - alert: MainstayNoLeader
        expr: max by (job) (etcd_server_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: no node knows a leader with a quorum, so writes fail"
          runbook: docs/runbook/lost-quorum.md

      - alert: MainstayNodeCutOff
        expr: etcd_server_has_leader == 0 unless on (job) (max by (job) (etcd_server_has_leader) == 0)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} knows no leader, while others do"
          runbook: docs/runbook/lost-node.md

      - alert: MainstayNodeDown
        # A job belongs to Mainstay if one of its nodes was scraped within the last day.
        expr: up == 0 and on (job) count by (job) (last_over_time(mainstay_build_info[1d]))
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} cannot be scraped"
          runbook: docs/runbook/lost-node.md

      - alert: MainstayNoNodeScraped
        # The other alerts are silent when the targets vanish. It fires for a day after a cluster is deleted.
        expr: count by (job) (last_over_time(mainstay_build_info[1d])) unless count by (job) (mainstay_build_info)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: no node is scraped any more"
          runbook: docs/runbook/lost-node.md

      - alert: MainstayNextFailureStopsWrites
        # A cluster of one or two voters never tolerates a failure.
        expr: min by (job) (mainstay_failures_tolerated) < 1 and max by (job) (mainstay_voters) > 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: writes stop if one more node fails"
          runbook: docs/runbook/lost-node.md

      - alert: MainstayWritesRefused
        expr: max by (job, reason) (mainstay_read_only_reason{reason!="disaster_recovery"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} refuses writes: {{ $labels.reason }}"
          runbook: docs/runbook/README.md#why-writes-are-rejected

      - alert: MainstayDamaged
        # A repair normally ends sooner.
        expr: mainstay_damaged == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has unrepaired damage: {{ $labels.kind }}"
          runbook: docs/runbook/damaged-data.md

      - alert: MainstayRequestsFail
        # The requests of both APIs as the error budget counts them: without probes and planned refusals.
        expr: >
          sum by (job) (rate(mainstay_error_budget_requests_total{budget="availability", result="bad"}[5m]))
          / sum by (job) (rate(mainstay_error_budget_requests_total{budget="availability"}[5m])) > 0.01
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of the requests fail"
          runbook: docs/runbook/README.md

      - alert: MainstayErrorBudgetBurnsFast
        expr: mainstay_error_budget_burning{urgency="page"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the {{ $labels.budget }} budget of 30 days lasts 5 days or less"
          runbook: docs/operate/monitoring.md#error-budgets

      - alert: MainstayErrorBudgetBurnsSlowly
        expr: mainstay_error_budget_burning{urgency="ticket"} == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the {{ $labels.budget }} objective has been missed over 3 days"
          runbook: docs/operate/monitoring.md#error-budgets

      - alert: MainstayHealthChecksFail
        expr: mainstay_uptime_ratio{window="1h"} < 0.95
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: only {{ $value | humanizePercentage }} of the recent health checks passed"
          runbook: docs/runbook/README.md

      - alert: MainstayBreakerOpen
        expr: mainstay_circuit_breaker_open == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: calls to {{ $labels.dependency }} are suspended"
          runbook: docs/operate/monitoring.md#webhooks

      - alert: MainstayTaskFails
        expr: mainstay_task_failing == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the task {{ $labels.task }} has failed and is restarted"
          runbook: docs/runbook/escalation.md

      - alert: MainstayShedsLoad
        expr: sum by (job, instance) (rate(mainstay_admission_refused_total{limit!~".*_rate"}[2m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanize }} requests a second are refused because of overload"
          runbook: docs/runbook/flooding-client.md

      - alert: MainstayNearMemoryLimit
        expr: mainstay_memory_accounted_bytes / mainstay_memory_limit_bytes > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanizePercentage }} of the memory are in use"
          runbook: docs/runbook/full-disk.md

      - alert: MainstayNearQuota
        expr: etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the store has {{ $value | humanizePercentage }} of its quota"
          runbook: docs/runbook/full-disk.md

      - alert: MainstayRunsOutInADay
        expr: mainstay_runs_out_in_seconds < 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.resource }} runs out in {{ $value | humanizeDuration }} at the present trend"
          runbook: docs/runbook/full-disk.md

      - alert: MainstayRunsOutInAnHour
        expr: mainstay_runs_out_in_seconds < 3600
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.resource }} runs out in {{ $value | humanizeDuration }} at the present trend"
          runbook: docs/runbook/full-disk.md

      - alert: MainstayVoterDegraded
        expr: mainstay_slow == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is much slower than its peers and than it was: {{ $labels.part }}"
          runbook: docs/runbook/slow-disk.md

      - alert: MainstaySlowDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: 1 % of the syncs take longer than {{ $value | humanizeDuration }}"
          runbook: docs/runbook/slow-disk.md

      - alert: MainstayRestlessLeader
        # Changes that an operator, a shutdown or the preferred zone asked for do not count.
        expr: >
          max by (job) (sum by (job, instance)
          (increase(mainstay_elections_total{cause!~"operator|shutdown|preferred_zone"}[15m]))) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} changed its leader {{ $value | humanize }} times in 15 minutes"
          runbook: docs/runbook/slow-disk.md

      - alert: MainstayNodeStandsStill
        expr: increase(mainstay_local_pauses_total[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} stood still {{ $value | humanize }} times in 15 minutes: its machine is too busy"
          runbook: docs/runbook/slow-disk.md

      - alert: MainstayArchiveLags
        expr: max by (job) (mainstay_archive_lag_seconds) > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: what was written in the last {{ $value | humanizeDuration }} is not archived"
          runbook: docs/runbook/archive-unreachable.md

      - alert: MainstaySiteAlarm
        expr: max by (job) (mainstay_site_alarms) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: a failover is needed or would not work; see mainstay dr status"
          runbook: docs/runbook/README.md

      - alert: MainstayArchiveGapAhead
        # Half of the default of archive_log_bytes, at which the log is purged although it is needed.
        expr: max by (job) (mainstay_archive_log_bytes) > 2e9
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanize1024 }}B of the log wait for the archive, which will get a gap"
          runbook: docs/runbook/archive-unreachable.md

      - alert: MainstayCertificateExpires
        expr: mainstay_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the certificate for {{ $labels.listener }} expires in {{ $value | humanizeDuration }}"
          runbook: docs/runbook/certificates.md

      - alert: MainstayUpgradeUnfinished
        expr: max by (job) (mainstay_format_newest) > min by (job) (mainstay_format_in_force)
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: a member holds the newest format up"
          runbook: docs/operate/members.md#restarts-and-upgrades

      - alert: MainstayCanaryViolation
        # It fires until the canary is restarted.
        expr: mainstay_canary_violations_total > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} found a violation of {{ $labels.check }}, and saved its history"
          runbook: docs/operate/monitoring.md#the-canary

      - alert: MainstayCanaryNotPassing
        # It also fires for a day if the canary is gone.
        expr: time() - last_over_time(mainstay_canary_last_passed_timestamp_seconds[1d]) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: no round has passed through every member for a while"
          runbook: docs/operate/monitoring.md#the-canary
