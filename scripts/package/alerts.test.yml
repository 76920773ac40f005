# For `promtool test rules`: each alert is silent at first, and fires after its fault. The samples are a minute apart.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="hypertide"}', values: 1x9 0x20 }
    alert_rule_test: [{ alertname: HypertideNodeDown, eval_time: 9m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideNodeDown",alertstate="firing"})', eval_time: 12m, exp_samples: [value: 1] }
  - interval: 1m
    input_series:
      - { series: 'hypertide_chunks_unavailable{job="hypertide"}', values: 0x9 5x20 }
    alert_rule_test: [{ alertname: HypertideChunksUnavailable, eval_time: 9m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideChunksUnavailable",alertstate="firing"})', eval_time: 12m, exp_samples: [value: 1] }
  - interval: 1m
    input_series:
      - { series: 'hypertide_chunks_under_replicated{job="hypertide"}', values: 0x9 5x40 }
    alert_rule_test: [{ alertname: HypertideChunksUnderReplicated, eval_time: 35m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideChunksUnderReplicated",alertstate="firing"})', eval_time: 45m, exp_samples: [value: 1] }
  - interval: 1m
    input_series:
      - { series: 'hypertide_catalog_differs{job="hypertide"}', values: 0x9 1x20 }
    alert_rule_test: [{ alertname: HypertideCatalogDiffers, eval_time: 9m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideCatalogDiffers",alertstate="firing"})', eval_time: 12m, exp_samples: [value: 1] }
  - interval: 1m
    input_series:
      - { series: 'hypertide_lock_waiters{job="hypertide"}', values: 0x9 1x30 }
    alert_rule_test: [{ alertname: HypertideLockWaits, eval_time: 20m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideLockWaits",alertstate="firing"})', eval_time: 30m, exp_samples: [value: 1] }
  - interval: 1m
    input_series:
      - { series: 'hypertide_job_failures_total{job="hypertide"}', values: 0x9 1x20 }
    alert_rule_test: [{ alertname: HypertideJobsFail, eval_time: 9m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideJobsFail",alertstate="firing"})', eval_time: 12m, exp_samples: [value: 1] }
  - interval: 1m
    input_series:
      - { series: 'hypertide_certificate_expiry_seconds{job="hypertide"}', values: 2596200-60x200 }
    alert_rule_test: [{ alertname: HypertideCertificateExpires, eval_time: 120m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideCertificateExpires",alertstate="firing"})', eval_time: 140m, exp_samples: [value: 1] }
  - interval: 1m
    input_series:
      - { series: 'hypertide_sessions{job="hypertide"}', values: 450x9 451x20 }
    alert_rule_test: [{ alertname: HypertideManySessions, eval_time: 9m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideManySessions",alertstate="firing"})', eval_time: 20m, exp_samples: [value: 1] }
  - interval: 1m
    input_series:
      - { series: 'hypertide_serving{job="hypertide"}', values: 1x9 0x20 }
    alert_rule_test: [{ alertname: HypertideDataNodeNotServing, eval_time: 9m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideDataNodeNotServing",alertstate="firing"})', eval_time: 12m, exp_samples: [value: 1] }
  - interval: 1m
    input_series:
      - { series: 'hypertide_disk_free_bytes{job="hypertide"}', values: 9e11x99 9e11-1e9x200 }
    alert_rule_test: [{ alertname: HypertideDiskFills, eval_time: 99m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideDiskFills",alertstate="firing"})', eval_time: 280m, exp_samples: [value: 1] }
  - interval: 1m
    input_series:
      - { series: 'hypertide_disk_free_bytes{job="hypertide"}', values: 3e9x9 1e9x20 }
    alert_rule_test: [{ alertname: HypertideDiskAlmostFull, eval_time: 9m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideDiskAlmostFull",alertstate="firing"})', eval_time: 12m, exp_samples: [value: 1] }
  - interval: 1m
    input_series:
      - { series: 'hypertide_replicas_damaged{job="hypertide"}', values: 0x9 1x40 }
    alert_rule_test: [{ alertname: HypertideReplicasDamaged, eval_time: 35m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideReplicasDamaged",alertstate="firing"})', eval_time: 45m, exp_samples: [value: 1] }
  - interval: 1m
    input_series:
      - { series: 'hypertide_failed_tasks{job="hypertide"}', values: 0x9 1x40 }
    alert_rule_test: [{ alertname: HypertideTasksFail, eval_time: 35m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideTasksFail",alertstate="firing"})', eval_time: 45m, exp_samples: [value: 1] }
  - interval: 1m
    input_series:
      - { series: 'hypertide_pending_oldest_seconds{job="hypertide"}', values: 0+60x80 }
    alert_rule_test: [{ alertname: HypertideLongTransaction, eval_time: 60m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideLongTransaction",alertstate="firing"})', eval_time: 70m, exp_samples: [value: 1] }
  - interval: 1m
    input_series:
      - { series: 'up{job="hypertide"}', values: 1x9 stale }
    alert_rule_test: [{ alertname: HypertideNotScraped, eval_time: 9m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideNotScraped",alertstate="firing"})', eval_time: 20m, exp_samples: [value: 1] }
  - interval: 1m
    input_series:
      - { series: 'up{job="hypertide"}', values: 1x30 }
      - { series: 'hypertide_raft_leader{job="hypertide"}', values: 1x9 0x20 }
    alert_rule_test: [{ alertname: HypertideNoLeader, eval_time: 9m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideNoLeader",alertstate="firing"})', eval_time: 12m, exp_samples: [value: 1] }
  - interval: 1m
    input_series:
      - { series: 'up{job="hypertide"}', values: 1x9 0x20 }
      - { series: 'hypertide_raft_leader{job="hypertide"}', values: 1x9 stale }
    alert_rule_test: [{ alertname: HypertideNoLeader, eval_time: 9m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideNoLeader",alertstate="firing"})', eval_time: 12m, exp_samples: [value: 1] }
  - interval: 1m
    input_series:
      - { series: 'hypertide_statements_total{job="hypertide",sqlstate="57P03"}', values: 0x19 1+1x30 }
      - { series: 'hypertide_statements_total{job="hypertide",sqlstate="23505"}', values: 0+1x50 }
    alert_rule_test: [{ alertname: HypertideStatementsFail, eval_time: 19m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideStatementsFail",alertstate="firing"})', eval_time: 35m, exp_samples: [value: 1] }
  - interval: 1m
    input_series:
      - { series: 'hypertide_cluster_version{job="hypertide"}', values: 7x1500 }
      - { series: 'hypertide_program_version{job="hypertide"}', values: 7x9 8x1490 }
    alert_rule_test: [{ alertname: HypertideUpgradeIncomplete, eval_time: 1445m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideUpgradeIncomplete",alertstate="firing"})', eval_time: 1460m, exp_samples: [value: 1] }
  - interval: 1m
    input_series:
      - { series: 'hypertide_table_unreplicated{job="hypertide",table="db.public.m"}', values: _x10 1x40 }
    alert_rule_test: [{ alertname: HypertideTableUnreplicated, eval_time: 35m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideTableUnreplicated",alertstate="firing",table="db.public.m"})', eval_time: 45m, exp_samples: [value: 1] }
  - interval: 1m
    input_series:
      - { series: 'hypertide_archive_lag_seconds{job="hypertide",node="a1"}', values: 0+60x40 }
      - { series: 'hypertide_archive_lag_seconds{job="hypertide",node="cut off"}', values: 9000+60x40 }
      - { series: 'hypertide_archive_round_seconds{job="hypertide",node="a1"}', values: 600x40 }
      - { series: 'hypertide_archive_lag_seconds{job="hypertide-no-archive"}', values: 0x40 }
      - { series: 'hypertide_archive_round_seconds{job="hypertide-no-archive"}', values: 0x40 }
    alert_rule_test: [{ alertname: HypertideArchiveLags, eval_time: 25m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideArchiveLags",alertstate="firing"})', eval_time: 28m, exp_samples: [value: 1] }
  - interval: 1m
    input_series:
      - { series: 'hypertide_archive_failing{job="hypertide"}', values: 0x9 1x20 }
    alert_rule_test: [{ alertname: HypertideArchiveFails, eval_time: 19m, exp_alerts: [] }]
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="HypertideArchiveFails",alertstate="firing"})', eval_time: 22m, exp_samples: [value: 1] }
