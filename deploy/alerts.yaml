# Alerts for Prometheus (rule_files in prometheus.yml). The job of the nodes is called `dqlite`, as in docs/operations/monitoring.md, which says more about
# each alert. With several clusters, give each a job of its own, and change the first expression.
groups:
  - name: dqlite
    rules:
      - alert: DqliteNodeDown
        expr: up{job="dqlite"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The node at {{ $labels.instance }} does not answer.'
          description: 'See whether its process runs. With three voters, writes stop when another node fails.'

      - alert: DqliteNoLeader
        expr: max by (job) (dqlite_leader) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: 'No node of {{ $labels.job }} leads: all writes fail.'
          description: 'A majority of the voters must run and reach each other. `dqlite-node status` shows what each node answers.'

      - alert: DqliteCutOff
        expr: dqlite_leader_known == 0 and on (job) max by (job) (dqlite_leader) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The node at {{ $labels.instance }} does not reach the leader.'
          description: 'Look at the network between this node and the others.'

      - alert: DqliteMemberGone
        expr: dqlite_member_up == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The leader does not hear from {{ $labels.member }}.'
          description: 'See whether this node runs, and whether the leader at {{ $labels.instance }} reaches it.'

      - alert: DqliteMemberBehind
        expr: dqlite_member_lag_seconds > 60
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.member }} is {{ $value | humanizeDuration }} behind the leader.'
          description: 'Its disk or its network is too slow, unless it has just joined. If the leader fails, this node may not take over.'

      - alert: DqliteManyElections
        expr: max by (job) (changes(dqlite_term[15m])) > 5
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.job }} has elected a leader {{ $value }} times in 15 minutes.'
          description: 'The network or a disk is slower than `--latency-ms` says, or a node gets too little processor time.'

      - alert: DqliteSlowDisk
        expr: histogram_quantile(0.99, rate(dqlite_log_write_duration_seconds_bucket[5m])) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} for a write.'
          description: 'Every write of a client waits for the disks of a majority.'

      - alert: DqliteWritesWait
        expr: rate(dqlite_lock_wait_duration_seconds_sum[5m]) > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Writes on {{ $labels.instance }} wait for transactions of other clients.'
          description: 'The console shows under Running who holds the write lock. Make these transactions shorter.'

      - alert: DqliteArchiveBehind
        expr: dqlite_archive_writable == 0 or dqlite_archive_lag_seconds > 60
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} cannot write to the archive, or not quickly enough.'
          description: 'What is written now could not be restored. The log of the node says why.'

      - alert: DqliteArchiveWrong
        expr: dqlite_archive_proved == 0
        labels: { severity: critical }
        annotations:
          summary: 'The archive differs from the databases of {{ $labels.instance }}.'
          description: 'Run `dqlite-node verify`, which says what differs.'

      # A node has no verification time until its first verification, so the second part covers nodes that never manage one.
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
          description: 'A follower verifies it 10 minutes after its start, and then daily. Run `dqlite-node verify`, which says why that fails.'

      # Delete this rule if the cluster runs without an archive on purpose.
      - alert: DqliteNoArchive
        expr: count by (job) (dqlite_leader) unless count by (job) (dqlite_archive_writable)
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: 'No node of {{ $labels.job }} has an archive.'
          description: 'Nothing is backed up, and the other archive alerts cannot fire. Start the nodes with --archive.'
