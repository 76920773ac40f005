# Alert rules for Prometheus. They expect one scrape job for each cluster, with a name that starts with "hypertide".
groups:
  - name: hypertide
    rules:
      - alert: HypertideNodeDown
        expr: up{job=~"hypertide.*"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: Check the machine and the journal of the service.
      - alert: HypertideNotScraped
        expr: absent(up{job=~"hypertide.*"})
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus scrapes no node, so that no other rule can fire"
          description: Check the targets, and that the name of their job starts with "hypertide".
      - alert: HypertideNoLeader
        # Without any access node, the metric has no series.
        expr: count by (job) (up{job=~"hypertide.*"}) unless max by (job) (hypertide_raft_leader) == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "the cluster has no leader"
          description: Start a majority of the access nodes, and check the network between them.
      - alert: HypertideChunksUnavailable
        expr: max by (job) (hypertide_chunks_unavailable) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} chunks cannot be read"
          description: Start the missing data nodes; the console names them, and the tables of all databases.
      - alert: HypertideChunksUnderReplicated
        expr: max by (job) (hypertide_chunks_under_replicated) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} chunks lack a replica"
          description: Start or add a data node. The view hypertide.joins shows failing copies.
      - alert: HypertideCatalogDiffers
        expr: hypertide_catalog_differs == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "the catalog of {{ $labels.instance }} differs from another one"
          description: See docs/operating/upgrades.md.
      - alert: HypertideUpgradeIncomplete
        expr: max by (job) (hypertide_cluster_version) < max by (job) (hypertide_program_version)
        for: 1d
        labels: { severity: warning }
        annotations:
          summary: "nodes run different releases"
          description: Upgrade and restart the remaining nodes.
      - alert: HypertideStatementsFail
        expr: sum by (job, sqlstate) (increase(hypertide_statements_total{sqlstate=~"57P03|08007|53...|XX00[01]"}[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "statements fail with SQLSTATE {{ $labels.sqlstate }}"
          description: See docs/operating/troubleshooting.md.
      - alert: HypertideLockWaits
        expr: hypertide_lock_waiters > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "statements at {{ $labels.instance }} keep waiting for locks"
          description: pg_blocking_pids names the holders.
      - alert: HypertideJobsFail
        expr: increase(hypertide_job_failures_total[1h]) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "a job failed at {{ $labels.instance }}"
          description: The console and the log name the job, its database and the reason.
      - alert: HypertideCertificateExpires
        expr: hypertide_certificate_expiry_seconds < 30 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "a certificate of {{ $labels.instance }} expires within 30 days"
          description: See docs/operating/security.md.
      - alert: HypertideManySessions
        expr: hypertide_sessions > 450
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} sessions of at most 500"
          description: Spread the clients over the access nodes, or use a pool.
      - alert: HypertideDataNodeNotServing
        expr: hypertide_serving == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} runs but does not serve"
          description: Check that it reaches the access nodes.
      - alert: HypertideDiskFills
        expr: predict_linear(hypertide_disk_free_bytes[6h], 3 * 86400) < 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "the disk of {{ $labels.instance }} is full within three days at this rate"
          description: Enlarge the disk. For a data node, a further node or a retention policy helps, too.
      - alert: HypertideDiskAlmostFull
        expr: hypertide_disk_free_bytes < 2 * 1024 ^ 3
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has less than 2 GiB of free disk"
          description: Free some space. Below 512 MiB a data node refuses rows.
      - alert: HypertideReplicasDamaged
        expr: hypertide_replicas_damaged > 0
        for: 30m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} damaged replicas"
          description: Check its disk, and see docs/operating/repair.md.
      - alert: HypertideTasksFail
        expr: hypertide_failed_tasks > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "background tasks fail at {{ $labels.instance }}"
          description: hypertide cluster status shows the reasons.
      - alert: HypertideLongTransaction
        expr: hypertide_pending_oldest_seconds > 3600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} holds rows of a transaction that is over an hour old"
          description: Find its session in pg_stat_activity.
      - alert: HypertideTableUnreplicated
        expr: max by (job, table) (hypertide_table_unreplicated) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "the failure of one data node would break {{ $labels.table }}"
          description: Start or add a data node, or see docs/operating/replication.md.
      - alert: HypertideArchiveLags
        # An access node that is cut off has an old catalog, and reports too much.
        expr: min by (job) (hypertide_archive_lag_seconds) > 2 * max by (job) (hypertide_archive_round_seconds) + 300
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "the commits of the last {{ $value | humanizeDuration }} cannot be restored"
          description: Check hypertide archive status, the speed of the store, and that all chunks can be read.
      - alert: HypertideArchiveFails
        expr: max by (job) (hypertide_archive_failing) == 1
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "the archive keeps failing"
          description: hypertide archive status shows the error.
