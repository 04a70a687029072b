# Unit tests of the alerts: promtool test rules alerts.test.yaml
#
# Each test starts with a healthy cluster, and has one sample per minute. It checks that no alert fires early, and then
# that exactly the expected alerts fire.
rule_files:
  - alerts.yaml

tests:
  - name: one node of two is down
    interval: 1m
    input_series:
      - series: up{job="coterie", instance="a:7000"}
        values: 1x9 0x40
      - series: up{job="coterie", instance="b:7000"}
        values: 1x50
      - series: coterie_ready{job="coterie", instance="b:7000"}
        values: 1x50
      - series: up{job="other", instance="c:80"}
        values: 0x50
    promql_expr_test:
      - { eval_time: 14m, expr: &firing 'count by (alertname, severity, instance) (ALERTS{alertstate="firing"})' }
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieNodeDown", severity="warning", instance="a:7000"}' }

  - name: the only node is down
    interval: 1m
    input_series:
      - series: up{job="coterie", instance="a:7000"}
        values: 1x9 0x40
      - series: coterie_ready{job="coterie", instance="a:7000"}
        values: 1x9 stale
    promql_expr_test:
      - { eval_time: 11m, expr: *firing }
      - eval_time: 12m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieNoNodeReady", severity="critical"}' }

  - name: one node of two is not ready
    interval: 1m
    input_series:
      - series: coterie_ready{job="coterie", instance="a:7000"}
        values: 1x9 0x40
      - series: coterie_ready{job="coterie", instance="b:7000"}
        values: 1x50
    promql_expr_test:
      - { eval_time: 24m, expr: *firing }
      - eval_time: 25m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieNodeNotReady", severity="warning", instance="a:7000"}' }

  - name: a node is cut off
    interval: 1m
    input_series:
      - series: coterie_membership_is_isolated{job="coterie", instance="a:7000"}
        values: 0x9 1x40
    promql_expr_test:
      - { eval_time: 11m, expr: *firing }
      - eval_time: 12m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieNodeIsolated", severity="critical", instance="a:7000"}' }

  - name: a pod stays away, so that no other can fail
    interval: 1m
    input_series:
      - series: coterie_replication_factor{job="coterie", instance="a:7000"}
        values: 3x50
      - series: coterie_fault_tolerance_nodes{job="coterie", instance="a:7000"}
        values: 1x9 0x40
      - series: coterie_fault_tolerance_nodes{job="coterie", instance="b:7000"}
        values: 1x50
      - series: coterie_fault_tolerance_domain{job="coterie", instance="a:7000", domain="zone"}
        values: 1x9 0x40
      - series: coterie_replication_factor{job="coterie-single", instance="c:7000"}
        values: 1x50
      - series: coterie_fault_tolerance_nodes{job="coterie-single", instance="c:7000"}
        values: 0x50
    promql_expr_test:
      - { eval_time: 24m, expr: *firing }
      - eval_time: 25m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieNoFaultTolerance", severity="warning"}' }

  - name: two pods of three share a machine after a drain
    interval: 1m
    input_series:
      - series: coterie_replication_factor{job="coterie", instance="a:7000"}
        values: 3x50
      - series: coterie_fault_tolerance_nodes{job="coterie", instance="a:7000"}
        values: 1x7 0x1 1x40
      - series: coterie_fault_tolerance_domain{job="coterie", instance="a:7000", domain="machine"}
        values: 1x7 0x1 1x40
      - series: coterie_fault_tolerance_domain{job="coterie", instance="a:7000", domain="zone"}
        values: 1x7 0x42
    promql_expr_test:
      - { eval_time: 24m, expr: *firing }
      - eval_time: 25m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieFailureDomainAtRisk", severity="warning"}' }

  - name: partitions lose their quorum
    interval: 1m
    input_series:
      - series: coterie_partitions{job="coterie", instance="a:7000", state="unavailable"}
        values: 0x9 3x40
      - series: coterie_partitions{job="coterie", instance="b:7000", state="unavailable"}
        values: 0x9 4x40
      - series: coterie_partitions{job="coterie", instance="a:7000", state="leading"}
        values: 9x50
    promql_expr_test:
      - { eval_time: 10m, expr: *firing }
      - eval_time: 11m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoteriePartitionsUnavailable", severity="critical"}' }
    alert_rule_test:
      - eval_time: 11m
        alertname: CoteriePartitionsUnavailable
        exp_alerts:
          - exp_labels: { job: coterie, severity: critical }
            exp_annotations:
              summary: 7 partitions of coterie cannot be read or written.
              description: Run coterie status, and restart the nodes that it names.

  - name: a node leaves and does not return
    interval: 1m
    input_series:
      - series: coterie_partitions{job="coterie", instance="a:7000", state="under_replicated"}
        values: 0x9 5x40
      - series: coterie_stores_missing{job="coterie", instance="a:7000"}
        values: 0x9 1x40
    promql_expr_test:
      - { eval_time: 24m, expr: *firing }
      - eval_time: 25m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoteriePartitionsUnderReplicated", severity="warning"}' }
          - { value: 1, labels: '{alertname="CoterieNodeMissing", severity="warning"}' }

  - name: a node is removed again and again
    interval: 1m
    input_series:
      - series: coterie_membership_removals_total{job="coterie", instance="a:7000"}
        values: 0x30 1x4 2x4 3x9
    promql_expr_test:
      - { eval_time: 40m, expr: *firing }
      - eval_time: 41m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieMembershipUnstable", severity="warning"}' }

  - name: a rebalance stops copying
    interval: 1m
    input_series:
      - series: coterie_handovers_left{job="coterie", instance="a:7000"}
        values: 8x50
      - series: coterie_copies_done_total{job="coterie", instance="b:7000"}
        values: 2x50
      - series: coterie_copied_bytes_total{job="coterie", instance="b:7000"}
        values: 0+1000x20 20000x29
    promql_expr_test:
      - { eval_time: 30m, expr: *firing }
      - eval_time: 36m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieRebalanceStalled", severity="warning"}' }

  - name: one partition is copied and compared for long, and then stalls although bytes arrive
    interval: 1m
    input_series:
      - series: coterie_handovers_left{job="coterie", instance="a:7000"}
        values: 1x60
      - series: coterie_handovers_waiting{job="coterie", instance="a:7000", for="comparing"}
        values: 0x19 1x19 0x20
      - series: coterie_handovers_stalled{job="coterie", instance="a:7000"}
        values: 0x39 1x20
      - series: coterie_copies_done_total{job="coterie", instance="b:7000"}
        values: 2x60
      - series: coterie_copied_bytes_total{job="coterie", instance="b:7000"}
        values: 0+1000x19 20000x19 21000+1000x20
    promql_expr_test:
      - { eval_time: 19m, expr: *firing }
      - { eval_time: 39m, expr: *firing }
      - eval_time: 50m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieRebalanceStalled", severity="warning"}' }

  - name: a tenth of the requests fail
    interval: 1m
    input_series:
      - series: coterie_operations_total{job="coterie", instance="a:7000", kind="write", result="ok"}
        values: 0+90x50
      - series: coterie_operations_total{job="coterie", instance="a:7000", kind="write", result="error"}
        values: 0+1x20 30+10x29
    promql_expr_test:
      - { eval_time: 25m, expr: *firing }
      - eval_time: 35m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieRequestErrors", severity="warning"}' }
    alert_rule_test:
      - eval_time: 35m
        alertname: CoterieRequestErrors
        exp_alerts:
          - exp_labels: { job: coterie, severity: warning }
            exp_annotations:
              summary: 10% of the requests to coterie fail.
              description: Run coterie status, and look for overload and full disks.

  - name: writes become slow, and scans always are
    interval: 1m
    input_series:
      - series: coterie_operation_duration_seconds_bucket{job="coterie", instance="a:7000", kind="write", le="0.004"}
        values: 0+600x9 5400x40
      - series: coterie_operation_duration_seconds_bucket{job="coterie", instance="a:7000", kind="write", le="1"}
        values: 0+600x50
      - series: coterie_operation_duration_seconds_bucket{job="coterie", instance="a:7000", kind="write", le="+Inf"}
        values: 0+600x50
      - series: coterie_operation_duration_seconds_bucket{job="coterie", instance="a:7000", kind="scan", le="0.004"}
        values: 0x50
      - series: coterie_operation_duration_seconds_bucket{job="coterie", instance="a:7000", kind="scan", le="1"}
        values: 0+600x50
      - series: coterie_operation_duration_seconds_bucket{job="coterie", instance="a:7000", kind="scan", le="+Inf"}
        values: 0+600x50
    promql_expr_test:
      - { eval_time: 18m, expr: *firing }
      - eval_time: 21m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieRequestsSlow", severity="warning", instance="a:7000"}' }

  - name: a lock is not released
    interval: 1m
    input_series:
      - series: coterie_transaction_oldest_lock_seconds{job="coterie", instance="a:7000"}
        values: 1x9 60+60x40
    promql_expr_test:
      - { eval_time: 10m, expr: *firing }
      - eval_time: 11m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieTransactionStuck", severity="warning", instance="a:7000"}' }

  - name: a disk fills up
    interval: 1m
    input_series:
      - series: coterie_disk_free_bytes{job="coterie", instance="a:7000"}
        values: 4096x9 2048x40
      - series: coterie_disk_reserve_bytes{job="coterie", instance="a:7000"}
        values: 1024x50
      - series: coterie_disk_full{job="coterie", instance="a:7000"}
        values: 0x50
    promql_expr_test:
      - { eval_time: 19m, expr: *firing }
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieDiskFillingUp", severity="warning", instance="a:7000"}' }
    alert_rule_test:
      - eval_time: 20m
        alertname: CoterieDiskFillingUp
        exp_alerts:
          - exp_labels: { job: coterie, severity: warning, instance: 'a:7000' }
            exp_annotations:
              summary: a:7000 has 2kiB of disk space left.
              description: Delete keys, add disk space or add nodes.

  - name: a full disk raises only the critical alert
    interval: 1m
    input_series:
      - series: coterie_disk_free_bytes{job="coterie", instance="a:7000"}
        values: 4096x9 1000x40
      - series: coterie_disk_reserve_bytes{job="coterie", instance="a:7000"}
        values: 1024x50
      - series: coterie_disk_full{job="coterie", instance="a:7000"}
        values: 0x9 1x40
    promql_expr_test:
      - { eval_time: 10m, expr: *firing }
      - eval_time: 30m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieDiskFull", severity="critical", instance="a:7000"}' }

  - name: a repair does not fit on a disk
    interval: 1m
    input_series:
      - series: coterie_disk_missing_bytes{job="coterie", instance="a:7000"}
        values: 0x9 2048x40
    promql_expr_test:
      - { eval_time: 11m, expr: *firing }
      - eval_time: 12m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieNoRoomForReplicas", severity="warning", instance="a:7000"}' }
    alert_rule_test:
      - eval_time: 12m
        alertname: CoterieNoRoomForReplicas
        exp_alerts:
          - exp_labels: { job: coterie, severity: warning, instance: 'a:7000' }
            exp_annotations:
              summary: a:7000 lacks at least 2kiB of disk space for its replicas.
              description: Add disk space or nodes. coterie status lists the partitions that stay short of a replica.

  - name: fsync becomes slow
    interval: 1m
    input_series:
      - series: coterie_disk_write_duration_seconds_bucket{job="coterie", instance="a:7000", synced="true", le="0.004"}
        values: 0+600x9 5400x40
      - series: coterie_disk_write_duration_seconds_bucket{job="coterie", instance="a:7000", synced="true", le="0.5"}
        values: 0+600x50
      - series: coterie_disk_write_duration_seconds_bucket{job="coterie", instance="a:7000", synced="true", le="+Inf"}
        values: 0+600x50
    promql_expr_test:
      - { eval_time: 18m, expr: *firing }
      - eval_time: 21m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieDiskSlow", severity="warning", instance="a:7000"}' }

  - name: a node is short of CPU
    interval: 1m
    input_series:
      - series: coterie_slow{job="coterie", instance="a:7000"}
        values: 0x9 1x40
    promql_expr_test:
      - { eval_time: 14m, expr: *firing }
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieNodeSlow", severity="warning", instance="a:7000"}' }

  - name: connections approach their limit
    interval: 1m
    input_series:
      - series: coterie_connections_open{job="coterie", instance="a:7000"}
        values: 60x9 80x40
      - series: coterie_connections_limit{job="coterie", instance="a:7000"}
        values: 100x50
    promql_expr_test:
      - { eval_time: 14m, expr: *firing }
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieConnectionsNearLimit", severity="warning", instance="a:7000"}' }

  - name: damage is found and repaired
    interval: 1m
    input_series:
      - series: coterie_scrub_damage_total{job="coterie", instance="a:7000"}
        values: 0x9 1x40
      - series: coterie_scrub_unrepaired{job="coterie", instance="a:7000"}
        values: 0x9 1x2 0x37
    promql_expr_test:
      - { eval_time: 9m, expr: *firing }
      - eval_time: 30m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieDamageFound", severity="warning", instance="a:7000"}' }

  - name: damage is not repaired
    interval: 1m
    input_series:
      - series: coterie_scrub_unrepaired{job="coterie", instance="a:7000"}
        values: 0x9 1x40
    promql_expr_test:
      - { eval_time: 24m, expr: *firing }
      - eval_time: 25m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieDamageUnrepaired", severity="critical", instance="a:7000"}' }

  - name: a node restarts without its secret
    interval: 1m
    input_series:
      - series: coterie_access_exposed{job="coterie", instance="a:7000"}
        values: 0x9 1x40
    promql_expr_test:
      - { eval_time: 14m, expr: *firing }
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieNodeUnprotected", severity="warning", instance="a:7000"}' }

  - name: a client keeps using an expired token
    interval: 1m
    input_series:
      - series: coterie_access_refusals_total{job="coterie", instance="a:7000"}
        values: 0+1x9 70+60x40
    promql_expr_test:
      - { eval_time: 19m, expr: *firing }
      - eval_time: 22m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieAccessRefused", severity="warning", instance="a:7000"}' }

  - name: a certificate is not renewed
    interval: 1m
    input_series:
      - series: coterie_certificates{job="coterie", instance="a:7000", state="valid"}
        values: 2x9 1x30
      - series: coterie_certificates{job="coterie", instance="a:7000", state="expiring"}
        values: 0x9 1x19 0x10
      - series: coterie_certificates{job="coterie", instance="a:7000", state="expired"}
        values: 0x29 1x10
    promql_expr_test:
      - { eval_time: 14m, expr: *firing }
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieCertificateExpiring", severity="warning", instance="a:7000"}' }
      - eval_time: 30m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieCertificateExpired", severity="critical", instance="a:7000"}' }

  - name: an upgrade stops halfway
    interval: 1m
    input_series:
      - series: coterie_build_info{job="coterie", instance="a:7000", version="1.0.0"}
        values: 1x140
      - series: coterie_build_info{job="coterie", instance="b:7000", version="1.0.0"}
        values: 1x9 stale
      - series: coterie_build_info{job="coterie", instance="b:7000", version="1.1.0"}
        values: _x10 1x130
    promql_expr_test:
      - { eval_time: 129m, expr: *firing }
      - eval_time: 130m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieMixedVersions", severity="warning"}' }

  - name: a job fails its last attempt, and two nodes report it
    interval: 1m
    input_series:
      - series: coterie_queue_jobs{job="coterie", instance="a:7000", queue="emails", state="dead"}
        values: 0x9 1x40
      - series: coterie_queue_jobs{job="coterie", instance="b:7000", queue="emails", state="dead"}
        values: 0x9 1x40
      - series: coterie_queue_jobs{job="coterie", instance="a:7000", queue="emails", state="waiting"}
        values: 7x50
    promql_expr_test:
      - { eval_time: 14m, expr: *firing }
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieQueueDeadLetters", severity="warning"}' }

  - name: the workers of a queue stop
    interval: 1m
    input_series:
      - series: coterie_queue_oldest_job_seconds{job="coterie", instance="a:7000", queue="emails"}
        values: 0+60x50
      - series: coterie_queue_oldest_job_seconds{job="coterie", instance="b:7000", queue="emails"}
        values: 0+60x50
    promql_expr_test:
      - { eval_time: 20m, expr: *firing }
      - eval_time: 21m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieQueueBehind", severity="warning"}' }

  - name: an index fails
    interval: 1m
    input_series:
      - series: coterie_index_failed{job="coterie", instance="a:7000", index="search"}
        values: 0x9 1x40
    promql_expr_test:
      - { eval_time: 11m, expr: *firing }
      - eval_time: 12m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieIndexFailed", severity="warning", instance="a:7000"}' }

  - name: the process of an index keeps crashing
    interval: 1m
    input_series:
      - series: coterie_index_restarts_total{job="coterie", instance="a:7000", index="search"}
        values: 0x9 7+7x40
    promql_expr_test:
      - { eval_time: 11m, expr: *firing }
      - eval_time: 12m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieIndexFailed", severity="warning", instance="a:7000"}' }

  - name: an index falls behind
    interval: 1m
    input_series:
      - series: coterie_index_lag_seconds{job="coterie", instance="a:7000", index="search"}
        values: 0x9 8x40
    promql_expr_test:
      - { eval_time: 14m, expr: *firing }
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieIndexBehind", severity="warning", instance="a:7000"}' }

  - name: an index leaves out a key
    interval: 1m
    input_series:
      - series: coterie_index_invalid_keys{job="coterie", instance="a:7000", index="search"}
        values: 0x9 1x40
    promql_expr_test:
      - { eval_time: 14m, expr: *firing }
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - { value: 1, labels: '{alertname="CoterieIndexRejectsKeys", severity="warning"}' }
