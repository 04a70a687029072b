# Prometheus alert rules for Coterie. A critical alert means that requests fail or data is at risk now. A warning can
# wait for working hours. Raise the 15-minute delays if your nodes take longer to restart or to rebuild their replicas.
#
# After a change, run: promtool test rules alerts.test.yaml
# The manual's table of alerts is generated from this file.
groups:
  - name: coterie-availability
    rules:
      - alert: CoterieNodeDown
        expr: up{job=~"coterie.*"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Prometheus cannot scrape {{ $labels.instance }}.'
          description: Restart the node with its data directory. If it is running, check the network and the token of Prometheus.
      - alert: CoterieNoNodeReady
        expr: max by (job) (coterie_ready or 0 * up{job=~"coterie.*"}) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: 'No node of {{ $labels.job }} is ready.'
          description: Run coterie status. Start more than half of the nodes, each with its data directory.
      - alert: CoterieNodeNotReady
        expr: coterie_ready == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} is not ready.'
          description: Its /readyz has the reason. Do not stop another node meanwhile.
      - alert: CoterieNodeIsolated
        expr: coterie_membership_is_isolated == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} cannot reach a majority of the nodes.'
          description: Restart the other nodes, or fix the network between them.
      - alert: CoteriePartitionsUnavailable
        expr: sum by (job) (coterie_partitions{state="unavailable"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $value }} partitions of {{ $labels.job }} cannot be read or written.'
          description: Run coterie status, and restart the nodes that it names.
      - alert: CoteriePartitionsUnderReplicated
        expr: sum by (job) (coterie_partitions{state="under_replicated"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} partitions of {{ $labels.job }} have too few replicas.'
          description: Run coterie status. Do not stop a node until the cluster is healthy.
      - alert: CoterieNodeMissing
        expr: max by (job) (coterie_stores_missing) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'A node has left {{ $labels.job }}, and has neither returned nor been replaced.'
          description: Restart it with its data directory, or start a new node.
      - alert: CoterieNoFaultTolerance
        # With fewer than three replicas, this is how the cluster was meant to run.
        expr: min by (job) (coterie_fault_tolerance_nodes) == 0 and max by (job) (coterie_replication_factor) >= 3
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.job }} cannot survive the loss of a node.'
          description: Run coterie status, and do not stop a node. In Kubernetes, look for Pending pods.
      - alert: CoterieFailureDomainAtRisk
        # A cluster that cannot lose a node cannot lose a machine either, which needs no second alert.
        expr: >-
          min by (job, domain) (coterie_fault_tolerance_domain) == 0
          unless on (job) coterie_fault_tolerance_nodes == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.job }} cannot survive the loss of one {{ $labels.domain }}.'
          description: Run coterie status, which names it. In Kubernetes, a zone is a machine, so move a pod to another one.
      - alert: CoterieMembershipUnstable
        expr: max by (job) (increase(coterie_membership_removals_total[30m])) > 2.5
        labels: { severity: warning }
        annotations:
          summary: 'A running node of {{ $labels.job }} was removed three times in 30 minutes.'
          description: Run coterie explain, and check the network and the CPU of the removed node.
      - alert: CoterieRebalanceStalled
        # The second part covers a forgotten pause, and nodes that lack the first metric.
        expr: >-
          sum by (job) (coterie_handovers_stalled) > 0
          or (sum by (job) (coterie_handovers_left) > 0
          unless sum by (job) (rate(coterie_copies_done_total[5m]) + rate(coterie_copied_bytes_total[5m])) > 0
          unless sum by (job) (coterie_handovers_waiting{for="comparing"}) > 0)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} partitions of {{ $labels.job }} should move, but make no progress.'
          description: Run coterie status, which reports what the handovers wait for.

  - name: coterie-requests
    rules:
      - alert: CoterieRequestErrors
        expr: >-
          sum by (job) (rate(coterie_operations_total{result="error"}[5m]))
          / sum by (job) (rate(coterie_operations_total[5m])) > 0.05
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value | humanizePercentage }} of the requests to {{ $labels.job }} fail.'
          description: Run coterie status, and look for overload and full disks.
      - alert: CoterieRequestsSlow
        expr: >-
          histogram_quantile(0.99,
          sum by (job, instance, le) (rate(coterie_operation_duration_seconds_bucket{kind!="scan"}[5m]))) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'The p99 latency of {{ $labels.instance }} is above 500 ms.'
          description: Check its disk and CPU, and the hottest keys on its dashboard.
      - alert: CoterieTransactionStuck
        expr: coterie_transaction_oldest_lock_seconds > 15
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'A transaction has locked keys on {{ $labels.instance }} for over a minute.'
          description: Run coterie status, and restore the quorum of the partition that it names.

  - name: coterie-resources
    rules:
      - alert: CoterieDiskFull
        expr: coterie_disk_full == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} rejects new data because its disk is nearly full.'
          description: Delete keys, add disk space or add nodes.
      - alert: CoterieDiskFillingUp
        expr: coterie_disk_free_bytes < 3 * coterie_disk_reserve_bytes unless coterie_disk_full == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk space left.'
          description: Delete keys, add disk space or add nodes.
      - alert: CoterieNoRoomForReplicas
        expr: coterie_disk_missing_bytes > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} lacks at least {{ $value | humanize1024 }}B of disk space for its replicas.'
          description: Add disk space or nodes. coterie status lists the partitions that stay short of a replica.
      - alert: CoterieDiskSlow
        expr: >-
          histogram_quantile(0.99,
          sum by (job, instance, le) (rate(coterie_disk_write_duration_seconds_bucket{synced="true"}[5m]))) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'The p99 fsync latency of {{ $labels.instance }} is above 100 ms.'
          description: Check the disk, and what else uses it.
      - alert: CoterieNodeSlow
        expr: coterie_slow == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} is much slower than its peers.'
          description: coterie status and coterie_slow_cause name the cause.
      - alert: CoterieConnectionsNearLimit
        expr: coterie_connections_open / coterie_connections_limit > 0.7
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its connections.'
          description: Share one client per process, or raise connectionsMax and the limit on open files.

  # Every node reports the whole queue, so these rules take the maximum.
  - name: coterie-queues
    rules:
      - alert: CoterieQueueDeadLetters
        expr: max by (job, queue) (coterie_queue_jobs{state="dead"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The queue {{ $labels.queue }} has {{ $value }} dead letters.'
          description: See their errors with coterie queue dead, and then retry or delete them.
      - alert: CoterieQueueBehind
        expr: max by (job, queue) (coterie_queue_oldest_job_seconds) > 900
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'A job in the queue {{ $labels.queue }} has waited for {{ $value | humanizeDuration }}.'
          description: Check that its workers are running, or add workers.

  - name: coterie-integrity
    rules:
      - alert: CoterieDamageUnrepaired
        expr: coterie_scrub_unrepaired > 0
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} knows of damaged data that has not been repaired.'
          description: Run coterie status, and do not stop another node.
      - alert: CoterieDamageFound
        expr: increase(coterie_scrub_damage_total[6h]) > 0
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} has found damaged data in the last 6 hours.'
          description: Its log names the damaged node. Check the disk and memory there.

  - name: coterie-indexes
    rules:
      - alert: CoterieIndexFailed
        expr: coterie_index_failed == 1 or increase(coterie_index_restarts_total[5m]) > 3
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: 'The index {{ $labels.index }} fails on {{ $labels.instance }}.'
          description: The log of that node has the error, and names the key if one is at fault.
      - alert: CoterieIndexBehind
        expr: coterie_index_lag_seconds > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The index {{ $labels.index }} on {{ $labels.instance }} is behind the writes, so queries wait.'
          description: Write more slowly, drop unused versions, or add nodes. For a module, make apply or the queries faster.
      - alert: CoterieIndexRejectsKeys
        expr: sum by (job, index, fingerprint) (coterie_index_invalid_keys) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Some keys are invalid for the index {{ $labels.index }}.'
          description: Correct or delete them. coterie index list NAME names those of a declared index, and the logs those of a module.

  - name: coterie-operations
    rules:
      - alert: CoterieNodeUnprotected
        expr: coterie_access_exposed == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} listens beyond loopback without access control.'
          description: Create a secret with coterie secret, and restart the nodes with --secret-file.
      - alert: CoterieAccessRefused
        expr: rate(coterie_access_refusals_total[5m]) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} keeps refusing connections or requests.'
          description: Its log names the callers. Look for an expired or revoked token.
      - alert: CoterieCertificateExpiring
        expr: coterie_certificates{state="expiring"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'A TLS certificate of {{ $labels.instance }} expires soon.'
          description: coterie status says which one, and when. Renew it, and overwrite the file.
      - alert: CoterieCertificateExpired
        expr: coterie_certificates{state="expired"} > 0
        labels: { severity: critical }
        annotations:
          summary: 'A TLS certificate of {{ $labels.instance }} has expired, so new connections fail.'
          description: Its log says which one. Renew it and overwrite the file before you restart any node.
      - alert: CoterieMixedVersions
        expr: count by (job) (count by (job, version) (coterie_build_info)) > 1
        for: 120m
        labels: { severity: warning }
        annotations:
          summary: 'The nodes of {{ $labels.job }} have run different releases for two hours.'
          description: Finish the upgrade, or roll it back.
