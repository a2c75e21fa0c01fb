# Unit tests of rules.yml: promtool test rules deploy/prometheus/rules.test.yml
#
# The first group is a healthy cluster, in which nothing may fire; each further one is the state that
# its alert is for. scripts/check-monitoring.sh runs the rules against real nodes.
rule_files: [rules.yml]
evaluation_interval: 1m

tests:
  - name: a healthy cluster under load, with a rolling restart and a third of its quota used
    interval: 1m
    input_series:
      - {series: 'up{job="m", instance="n1"}', values: "1x60"}
      - {series: 'up{job="other", instance="x"}', values: "0x60"}
      - {series: 'mainstay_build_info{job="m", instance="n1"}', values: "1x60"}
      - {series: 'etcd_server_has_leader{job="m", instance="n1"}', values: "1x60"}
      - {series: 'etcd_server_has_leader{job="m", instance="n2"}', values: "1 0 1x58"}
      - {series: 'mainstay_failures_tolerated{job="m", instance="n1"}', values: "1 0 0 1x57"}
      - {series: 'mainstay_voters{job="m", instance="n1"}', values: "3x60"}
      - {series: 'mainstay_failures_tolerated{job="single", instance="n1"}', values: "0x60"}
      - {series: 'mainstay_voters{job="single", instance="n1"}', values: "1x60"}
      - {series: 'mainstay_read_only_reason{job="m", instance="n1", reason="quota"}', values: "0x60"}
      - {series: 'mainstay_error_budget_requests_total{job="m", instance="n1", budget="availability", result="good"}', values: "0+6000x60"}
      - {series: 'mainstay_error_budget_requests_total{job="m", instance="n1", budget="availability", result="bad"}', values: "0+30x60"}
      - {series: 'mainstay_http_requests_total{job="m", instance="n1", route="/readyz/primary", status="503"}', values: "0+600x60"}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="m", instance="n1"}', values: "33x60"}
      - {series: 'etcd_server_quota_backend_bytes{job="m", instance="n1"}', values: "100x60"}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="m", instance="n1", le="0.004"}', values: "0+600x60"}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="m", instance="n1", le="+Inf"}', values: "0+600x60"}
      - {series: 'mainstay_elections_total{job="m", instance="n1", cause="shutdown"}', values: "0+1x60"}
      - {series: 'mainstay_elections_total{job="m", instance="n1", cause="silence"}', values: "0x30 1x30"}
      - {series: 'mainstay_local_pauses_total{job="m", instance="n1"}', values: "0x30 1x30"}
      - {series: 'mainstay_archive_lag_seconds{job="m", instance="n1"}', values: "1x60"}
      - {series: 'mainstay_archive_log_bytes{job="m", instance="n1"}', values: "1e8x60"}
      - {series: 'mainstay_site_alarms{job="m", instance="n1"}', values: "0 1 0x60"}
      - {series: 'mainstay_certificate_expiry_timestamp_seconds{job="m", instance="n1"}', values: "1e7x60"}
      - {series: 'mainstay_format_newest{job="m", instance="n1"}', values: "2x60"}
      - {series: 'mainstay_format_in_force{job="m", instance="n1"}', values: "2x60"}
      - {series: 'mainstay_error_budget_burning{job="m", instance="n1", budget="availability", urgency="page"}', values: "0x90"}
      - {series: 'mainstay_error_budget_burning{job="m", instance="n1", budget="latency", urgency="ticket"}', values: "0x90"}
      - {series: 'mainstay_uptime_ratio{job="m", instance="n1", window="1h"}', values: "0.99x90"}
      - {series: 'mainstay_circuit_breaker_open{job="m", instance="n1", dependency="archive"}', values: "0 1 1 0x90"}
      - {series: 'mainstay_task_failing{job="m", instance="n1", task="webhooks"}', values: "0x90"}
      - {series: 'mainstay_admission_refused_total{job="m", instance="n1", limit="client_rate"}', values: "0+6000x90"}
      - {series: 'mainstay_admission_refused_total{job="m", instance="n1", limit="memory"}', values: "0x90"}
      - {series: 'mainstay_memory_accounted_bytes{job="m", instance="n1"}', values: "40x90"}
      - {series: 'mainstay_memory_limit_bytes{job="m", instance="n1"}', values: "100x90"}
      - {series: 'mainstay_runs_out_in_seconds{job="m", instance="n1", resource="disk"}', values: "400000x90"}
      - {series: 'mainstay_damaged{job="m", instance="n1", kind="log"}', values: "0 1 0x88"}
      - {series: 'mainstay_slow{job="m", instance="n1", part="disk"}', values: "0x90"}
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 5m, exp_samples: []}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 60m, exp_samples: []}

  - name: all targets of one cluster vanish
    interval: 1m
    input_series:
      - {series: 'mainstay_build_info{job="m", instance="n1"}', values: "1 1 stale"}
      - {series: 'mainstay_build_info{job="witness", instance="w1"}', values: "1x10"}
    promql_expr_test:
      - expr: sum by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="MainstayNoNodeScraped", job="m"}', value: 1}

  - name: a majority is gone, and the survivor refuses writes
    interval: 1m
    input_series:
      - {series: 'up{job="m", instance="n1"}', values: "1x10"}
      - {series: 'up{job="m", instance="n2"}', values: "0x10"}
      - {series: 'mainstay_build_info{job="m", instance="n1"}', values: "1x10"}
      - {series: 'etcd_server_has_leader{job="m", instance="n1"}', values: "0x10"}
      - {series: 'mainstay_read_only_reason{job="m", instance="n1", reason="no_quorum"}', values: "1x10"}
      - {series: 'mainstay_failures_tolerated{job="m", instance="n1"}', values: "-1x10"}
      - {series: 'mainstay_voters{job="m", instance="n1"}', values: "3x10"}
    promql_expr_test:
      - expr: sum by (alertname, instance, reason) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="MainstayNoLeader"}', value: 1}
          - {labels: '{alertname="MainstayNodeDown", instance="n2"}', value: 1}
          - {labels: '{alertname="MainstayNextFailureStopsWrites"}', value: 1}
          - {labels: '{alertname="MainstayWritesRefused", reason="no_quorum"}', value: 1}

  - name: one node is cut off from the others
    interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{job="m", instance="n1"}', values: "1x10"}
      - {series: 'etcd_server_has_leader{job="m", instance="n2"}', values: "0x10"}
    promql_expr_test:
      - expr: sum by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="MainstayNodeCutOff", instance="n2"}', value: 1}

  - name: requests fail, the store is nearly full, the disk is slow, the machine is too busy
    interval: 1m
    input_series:
      - {series: 'mainstay_error_budget_requests_total{job="m", instance="n1", budget="availability", result="good"}', values: "0+95x40"}
      - {series: 'mainstay_error_budget_requests_total{job="m", instance="n1", budget="availability", result="bad"}', values: "0+5x40"}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="m", instance="n1"}', values: "85x40"}
      - {series: 'etcd_server_quota_backend_bytes{job="m", instance="n1"}', values: "100x40"}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="m", instance="n1", le="0.128"}', values: "0+9x40"}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="m", instance="n1", le="0.256"}', values: "0+10x40"}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="m", instance="n1", le="+Inf"}', values: "0+10x40"}
      - {series: 'mainstay_elections_total{job="m", instance="n1", cause="stall"}', values: "0+1x40"}
      - {series: 'mainstay_local_pauses_total{job="m", instance="n1"}', values: "0+1x40"}
    promql_expr_test:
      - expr: sum by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="MainstayRequestsFail"}', value: 1}
          - {labels: '{alertname="MainstayNearQuota", instance="n1"}', value: 1}
          - {labels: '{alertname="MainstaySlowDisk", instance="n1"}', value: 1}
          - {labels: '{alertname="MainstayRestlessLeader"}', value: 1}
          - {labels: '{alertname="MainstayNodeStandsStill", instance="n1"}', value: 1}

  - name: the object store of the archive is away, and a certificate expires in a week
    interval: 1m
    input_series:
      - {series: 'mainstay_archive_lag_seconds{job="m", instance="n1"}', values: "0+60x90"}
      - {series: 'mainstay_archive_log_bytes{job="m", instance="n1"}', values: "3e9x90"}
      - {series: 'mainstay_site_alarms{job="m", instance="n1"}', values: "1x90"}
      - {series: 'mainstay_certificate_expiry_timestamp_seconds{job="m", instance="n1"}', values: "604800x90"}
    promql_expr_test:
      - expr: sum by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="MainstayArchiveLags"}', value: 1}
          - {labels: '{alertname="MainstayArchiveGapAhead"}', value: 1}
          - {labels: '{alertname="MainstaySiteAlarm"}', value: 1}
          - {labels: '{alertname="MainstayCertificateExpires", instance="n1"}', value: 1}

  - name: a node is overloaded, misses its objectives and cannot reach a dependency
    interval: 1m
    input_series:
      - {series: 'mainstay_error_budget_burning{job="m", instance="n1", budget="availability", urgency="page"}', values: "1x90"}
      - {series: 'mainstay_error_budget_burning{job="m", instance="n1", budget="latency", urgency="ticket"}', values: "1x90"}
      - {series: 'mainstay_uptime_ratio{job="m", instance="n1", window="1h"}', values: "0.9x90"}
      - {series: 'mainstay_circuit_breaker_open{job="m", instance="n1", dependency="archive"}', values: "1x90"}
      - {series: 'mainstay_admission_refused_total{job="m", instance="n1", limit="client_rate"}', values: "0x90"}
      - {series: 'mainstay_task_failing{job="m", instance="n1", task="webhooks"}', values: "1x90"}
      - {series: 'mainstay_admission_refused_total{job="m", instance="n1", limit="memory"}', values: "0+6000x90"}
      - {series: 'mainstay_memory_accounted_bytes{job="m", instance="n1"}', values: "90x90"}
      - {series: 'mainstay_memory_limit_bytes{job="m", instance="n1"}', values: "100x90"}
    promql_expr_test:
      - expr: sum by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="MainstayErrorBudgetBurnsFast", instance="n1"}', value: 1}
          - {labels: '{alertname="MainstayErrorBudgetBurnsSlowly", instance="n1"}', value: 1}
          - {labels: '{alertname="MainstayHealthChecksFail", instance="n1"}', value: 1}
          - {labels: '{alertname="MainstayBreakerOpen", instance="n1"}', value: 1}
          - {labels: '{alertname="MainstayTaskFails", instance="n1"}', value: 1}
          - {labels: '{alertname="MainstayShedsLoad", instance="n1"}', value: 1}
          - {labels: '{alertname="MainstayNearMemoryLimit", instance="n1"}', value: 1}

  - name: one node has become slow, and the disks of two others fill up
    interval: 1m
    input_series:
      - {series: 'mainstay_slow{job="m", instance="n1", part="disk"}', values: "1x10"}
      - {series: 'mainstay_runs_out_in_seconds{job="m", instance="n2", resource="disk"}', values: "80000-60x10"}
      - {series: 'mainstay_runs_out_in_seconds{job="m", instance="n3", resource="disk"}', values: "3000-60x10"}
    promql_expr_test:
      - expr: sum by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="MainstayVoterDegraded", instance="n1"}', value: 1}
          - {labels: '{alertname="MainstayRunsOutInADay", instance="n2"}', value: 1}
          - {labels: '{alertname="MainstayRunsOutInADay", instance="n3"}', value: 1}
          - {labels: '{alertname="MainstayRunsOutInAnHour", instance="n3"}', value: 1}

  - name: damage is not repaired
    interval: 1m
    input_series:
      - {series: 'mainstay_damaged{job="m", instance="n1", kind="diverged"}', values: "1x10"}
    promql_expr_test:
      - expr: sum by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="MainstayDamaged", instance="n1"}', value: 1}

  - name: an upgrade was left unfinished
    interval: 5m
    input_series:
      - {series: 'mainstay_format_newest{job="m", instance="n1"}', values: "3x330"}
      - {series: 'mainstay_format_in_force{job="m", instance="n1"}', values: "2x330"}
    promql_expr_test:
      - expr: sum by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 26h
        exp_samples:
          - {labels: '{alertname="MainstayUpgradeUnfinished"}', value: 1}

  - name: one canary passes, one found a violation, one checks nothing and one is gone
    interval: 1m
    input_series:
      - {series: 'mainstay_canary_violations_total{instance="sound", check="leases"}', values: "0x40"}
      - {series: 'mainstay_canary_violations_total{instance="violated", check="leases"}', values: "1x40"}
      - {series: 'mainstay_canary_last_passed_timestamp_seconds{instance="sound"}', values: "0+60x40"}
      - {series: 'mainstay_canary_last_passed_timestamp_seconds{instance="unchecked"}', values: "0x40"}
      - {series: 'mainstay_canary_last_passed_timestamp_seconds{instance="gone"}', values: "0+60x5"}
    promql_expr_test:
      - expr: sum by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="MainstayCanaryViolation", instance="violated"}', value: 1}
          - {labels: '{alertname="MainstayCanaryNotPassing", instance="unchecked"}', value: 1}
          - {labels: '{alertname="MainstayCanaryNotPassing", instance="gone"}', value: 1}
