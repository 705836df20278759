# Prometheus alerting rules. Add this file to rule_files in prometheus.yml. docs/operations/monitoring.md describes each alert.
# The rules assume a scrape job named `dqlite`. For several clusters, use one job per cluster, adjust the first expression,
# and copy the second rule for each job.
groups:
  - name: dqlite
    rules:
      - alert: DqliteNodeDown
        expr: up{job="dqlite"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The node at {{ $labels.instance }} is not responding.'
          description: 'Check that its process is running. With three voters, one more failure stops all writes.'

      # The rules below need metrics from the nodes, so they cannot fire when no node is left.
      - alert: DqliteAllNodesDown
        expr: absent(up{job="dqlite"} == 1)
        for: 1m
        labels: { severity: critical, job: dqlite }
        annotations:
          summary: 'No node of dqlite is responding.'
          description: 'Check that the nodes are running, and that Prometheus discovers and reaches them.'

      - alert: DqliteNoLeader
        expr: max by (job) (dqlite_leader) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.job }} has no leader. All writes are failing.'
          description: 'A majority of the voters must be running and able to reach each other. Run `dqlite-node status` to see the state of each node.'

      - alert: DqliteUnhealthy
        expr: min by (job) (dqlite_cluster_healthy) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.job }} is not healthy.'
          description: 'Its data may be unprotected. Run `dqlite-node status` to see why.'

      - alert: DqliteRestartUnsafe
        expr: dqlite_finding{severity="unsafe-restart"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'A restart of {{ $labels.instance }} is not safe ({{ $labels.kind }}).'
          description: 'Do not stop this node. Run `dqlite-node status` to see what to do.'

      - alert: DqliteNoFailover
        expr: dqlite_witness_state{state="no-failover"} == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} could not take over if the other node failed.'
          description: 'Usually the witness is unreachable. Run `dqlite-node status` to see why.'

      - alert: DqliteOneCopy
        expr: dqlite_witness_state{state="one-copy"} == 1 and on (job, instance) dqlite_leader == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: 'New commits of {{ $labels.job }} are stored only on {{ $labels.instance }}.'
          description: 'Start or replace the other node. Until then, the loss of this disk loses everything that is not archived.'

      - alert: DqliteWaitingForPeer
        expr: dqlite_witness_state{state="waiting"} == 1 unless on (job) max by (job) (dqlite_leader) == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} is waiting for the other node, and accepts no writes.'
          description: 'Run `dqlite-node status` to see why it cannot continue alone, and what overriding that would lose.'

      - alert: DqliteCutOff
        expr: dqlite_leader_known == 0 and on (job) max by (job) (dqlite_leader) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The node at {{ $labels.instance }} cannot reach the leader.'
          description: 'Check the network between this node and the others.'

      - alert: DqliteMemberGone
        expr: dqlite_member_up == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The leader has lost contact with {{ $labels.member }}.'
          description: 'Check that the member is running and that the leader at {{ $labels.instance }} can reach it.'

      - alert: DqliteMemberBehind
        expr: dqlite_member_lag_seconds > 60
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.member }} is {{ $value | humanizeDuration }} behind the leader.'
          description: 'Unless it has just joined, its disk or network is too slow. It may be unable to take over if the leader fails.'

      - alert: DqliteManyElections
        expr: max by (job) (changes(dqlite_term[15m])) > 5
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.job }} has had {{ $value }} leader elections in 15 minutes.'
          description: 'The network or a disk is slower than `--latency-ms` allows, or a node is short of CPU. Each former leader logs the reason with `role changed`.'

      - alert: DqliteSlowDisk
        expr: histogram_quantile(0.99, rate(dqlite_log_write_duration_seconds_bucket[5m])) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The p99 disk write latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}.'
          description: 'Every client write waits for the disks of a quorum.'

      - alert: DqlitePageFileDamaged
        expr: dqlite_page_file_damaged == 1
        labels: { severity: critical }
        annotations:
          summary: 'The node at {{ $labels.instance }} has a damaged page.'
          description: 'Check its disk. Run `dqlite-node status` to see how to repair the node.'

      # Large sorts and VACUUM fail below 1 GiB, because temporary files leave that much for the log.
      - alert: DqliteDiskAlmostFull
        expr: dqlite_disk_free_bytes < 1024 * 1024 * 1024 or dqlite_disk_free_bytes < dqlite_disk_used_bytes / 10
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The disk of {{ $labels.instance }} has only {{ $value | humanize1024 }}B free.'
          description: 'Writes fail when the disk is full. Free some space or enlarge the disk.'

      - alert: DqliteWritesWait
        expr: rate(dqlite_lock_wait_duration_seconds_sum[5m]) > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Writes on {{ $labels.instance }} are waiting for the write lock.'
          description: 'The Activity page of the web console shows which client holds the lock. Shorten its transactions.'

      - alert: DqliteArchiveBehind
        expr: dqlite_archive_writable == 0 or dqlite_archive_lag_seconds > 60
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} cannot write to the archive, or is falling behind.'
          description: 'Recent writes are not being backed up. Check the log on that node for the cause.'

      - alert: DqliteArchiveWrong
        expr: dqlite_archive_proved == 0
        labels: { severity: critical }
        annotations:
          summary: 'The archive does not match the databases on {{ $labels.instance }}.'
          description: 'Run `dqlite-node verify` to see the differences.'

      # A node has no verification time until its first verification, so the second clause covers nodes that never complete one.
      - alert: DqliteArchiveUnproved
        expr: >-
          time() - max by (job) (max_over_time(dqlite_archive_proved_time_seconds[6h])) > 3 * 86400
          or (
            count by (job) (dqlite_archive_writable) and count by (job) (dqlite_archive_writable offset 6h)
            unless count by (job) (count_over_time(dqlite_archive_proved_time_seconds[6h]))
          )
        labels: { severity: warning }
        annotations:
          summary: 'The archive of {{ $labels.job }} has no recent verification.'
          description: 'A follower verifies it 10 minutes after startup, and then daily. Run `dqlite-node verify` to see why verification fails.'

      # Delete this rule if the cluster runs without an archive on purpose.
      - alert: DqliteNoArchive
        expr: count by (job) (dqlite_leader) unless count by (job) (dqlite_archive_writable)
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: 'No node of {{ $labels.job }} has an archive.'
          description: 'Nothing is backed up, and the other archive alerts cannot fire. Start the nodes with --archive.'
