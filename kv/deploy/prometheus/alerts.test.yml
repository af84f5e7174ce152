# promtool test rules alerts.test.yml
#
# Each test looks at all alerts three times: before its own one is due, while it fires, and after the cure.

rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: GroupWithoutLeader
    interval: 1m
    input_series:
      - series: 'up{job="holdfast",instance="a"}'
        values: 1x30
      - series: 'holdfast_build_info{job="holdfast",instance="a",group="1",node="1"}'
        values: 1x30
      - series: 'holdfast_raft_has_leader{job="holdfast",instance="a",group="1",node="1"}'
        values: 1 1 1 0 0 0 0 1x20
    promql_expr_test:
      - expr: &firing 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 3m
        exp_samples: []
      - { expr: *firing, eval_time: 5m, exp_samples: [{ labels: '{alertname="HoldfastGroupWithoutLeader"}', value: 1 }] }
      - { expr: *firing, eval_time: 8m, exp_samples: [] }

  - name: ServerDown
    interval: 1m
    input_series:
      - series: 'up{job="holdfast",instance="a"}'
        values: 1 1 0 0 0 0 1x9
    promql_expr_test:
      - { expr: *firing, eval_time: 2m, exp_samples: [] }
      - { expr: *firing, eval_time: 4m, exp_samples: [{ labels: '{alertname="HoldfastServerDown"}', value: 1 }] }
      - { expr: *firing, eval_time: 7m, exp_samples: [] }

  - name: MemberWithoutLeader
    interval: 1m
    input_series:
      - series: 'holdfast_raft_has_leader{job="holdfast",instance="a",group="1",node="1"}'
        values: 0x5 1x9
      - series: 'holdfast_raft_has_leader{job="holdfast",instance="b",group="1",node="2"}'
        values: 1x15
    promql_expr_test:
      - { expr: *firing, eval_time: 1m, exp_samples: [] }
      - { expr: *firing, eval_time: 4m, exp_samples: [{ labels: '{alertname="HoldfastMemberWithoutLeader"}', value: 1 }] }
      - { expr: *firing, eval_time: 7m, exp_samples: [] }

  - name: MemberNotVoting
    interval: 1m
    input_series:
      - series: 'holdfast_raft_is_voting{job="holdfast",instance="a",group="1",node="1"}'
        values: 0x40 1x9
    promql_expr_test:
      - { expr: *firing, eval_time: 20m, exp_samples: [] }
      - { expr: *firing, eval_time: 35m, exp_samples: [{ labels: '{alertname="HoldfastMemberNotVoting"}', value: 1 }] }
      - { expr: *firing, eval_time: 45m, exp_samples: [] }

  - name: FollowerBehind
    interval: 1m
    input_series:
      - series: 'holdfast_raft_follower_lag_entries{job="holdfast",instance="a",group="1",node="1",follower="2"}'
        values: 50000x10 3x9
    promql_expr_test:
      - { expr: *firing, eval_time: 2m, exp_samples: [] }
      - { expr: *firing, eval_time: 8m, exp_samples: [{ labels: '{alertname="HoldfastFollowerBehind"}', value: 1 }] }
      - { expr: *firing, eval_time: 13m, exp_samples: [] }

  - name: FrequentElections
    interval: 1m
    input_series:
      - series: 'holdfast_raft_leader_changes_total{job="holdfast",instance="a",group="1",node="1"}'
        values: 1x20 2+1x9 11x30
    promql_expr_test:
      - { expr: *firing, eval_time: 19m, exp_samples: [] }
      - { expr: *firing, eval_time: 30m, exp_samples: [{ labels: '{alertname="HoldfastFrequentElections"}', value: 1 }] }
      - { expr: *firing, eval_time: 55m, exp_samples: [] }

  - name: WritesRefusedForSpace
    interval: 1m
    input_series:
      - series: 'holdfast_limit_hits_total{job="holdfast",instance="a",group="1",node="1",limit="disk_full"}'
        values: 0x5 9x20
    promql_expr_test:
      - { expr: *firing, eval_time: 4m, exp_samples: [] }
      - { expr: *firing, eval_time: 7m, exp_samples: [{ labels: '{alertname="HoldfastWritesRefusedForSpace"}', value: 1 }] }
      - { expr: *firing, eval_time: 15m, exp_samples: [] }

  - name: QuotaNear
    interval: 1m
    input_series:
      - series: 'holdfast_quota_used_bytes{job="holdfast",instance="a",group="1",node="1"}'
        values: 790x9 800x9 500x9
      - series: 'holdfast_quota_bytes{job="holdfast",instance="a",group="1",node="1"}'
        values: 1000x30
    promql_expr_test:
      - { expr: *firing, eval_time: 8m, exp_samples: [] }
      - { expr: *firing, eval_time: 15m, exp_samples: [{ labels: '{alertname="HoldfastQuotaNear"}', value: 1 }] }
      - { expr: *firing, eval_time: 25m, exp_samples: [] }

  - name: DiskLow
    interval: 1m
    input_series:
      - series: 'holdfast_disk_free_bytes{job="holdfast",instance="a",group="1",node="1"}'
        values: 400000000x20 90000000000x9
      - series: 'holdfast_disk_reserve_bytes{job="holdfast",instance="a",group="1",node="1",level="short"}'
        values: 67108864x30
    promql_expr_test:
      - { expr: *firing, eval_time: 5m, exp_samples: [] }
      - { expr: *firing, eval_time: 15m, exp_samples: [{ labels: '{alertname="HoldfastDiskLow"}', value: 1 }] }
      - { expr: *firing, eval_time: 25m, exp_samples: [] }

  - name: SickDisk
    interval: 1m
    input_series:
      - series: 'holdfast_disk_sick{job="holdfast",instance="a",group="1",node="1",cause="slow"}'
        values: 0 0 1 1 1 1 0x9
    promql_expr_test:
      - { expr: *firing, eval_time: 3m, exp_samples: [] }
      - { expr: *firing, eval_time: 5m, exp_samples: [{ labels: '{alertname="HoldfastSickDisk"}', value: 1 }] }
      - { expr: *firing, eval_time: 7m, exp_samples: [] }

  - name: SlowDisk
    interval: 1m
    input_series:
      - series: 'holdfast_log_sync_duration_seconds_bucket{job="holdfast",instance="a",group="1",node="1",le="0.1"}'
        values: 0x20 100+100x19
      - series: 'holdfast_log_sync_duration_seconds_bucket{job="holdfast",instance="a",group="1",node="1",le="1"}'
        values: 0+100x40
      - series: 'holdfast_log_sync_duration_seconds_bucket{job="holdfast",instance="a",group="1",node="1",le="+Inf"}'
        values: 0+100x40
    promql_expr_test:
      - { expr: *firing, eval_time: 5m, exp_samples: [] }
      - { expr: *firing, eval_time: 15m, exp_samples: [{ labels: '{alertname="HoldfastSlowDisk"}', value: 1 }] }
      - { expr: *firing, eval_time: 30m, exp_samples: [] }

  - name: SlowWrites
    interval: 1m
    input_series:
      - series: 'holdfast_write_duration_seconds_bucket{job="holdfast",instance="a",group="1",node="1",le="0.1"}'
        values: 0x20 100+100x19
      - series: 'holdfast_write_duration_seconds_bucket{job="holdfast",instance="a",group="1",node="1",le="1"}'
        values: 0+100x40
      - series: 'holdfast_write_duration_seconds_bucket{job="holdfast",instance="a",group="1",node="1",le="+Inf"}'
        values: 0+100x40
    promql_expr_test:
      - { expr: *firing, eval_time: 5m, exp_samples: [] }
      - { expr: *firing, eval_time: 15m, exp_samples: [{ labels: '{alertname="HoldfastSlowWrites"}', value: 1 }] }
      - { expr: *firing, eval_time: 30m, exp_samples: [] }

  - name: OperationsFail
    interval: 1m
    input_series:
      - series: 'holdfast_operations_total{job="holdfast",instance="a",group="1",node="1",outcome="ok"}'
        values: 0+100x40
      - series: 'holdfast_operations_total{job="holdfast",instance="a",group="1",node="1",outcome="unknown"}'
        values: 0+20x20 400x19
    promql_expr_test:
      - { expr: *firing, eval_time: 5m, exp_samples: [] }
      - { expr: *firing, eval_time: 15m, exp_samples: [{ labels: '{alertname="HoldfastOperationsFail"}', value: 1 }] }
      - { expr: *firing, eval_time: 30m, exp_samples: [] }

  - name: Overloaded
    interval: 1m
    input_series:
      - series: 'holdfast_refused_commands_total{job="holdfast",instance="a",group="1",node="1",work="writes"}'
        values: 0x5 100+100x10 1100x10
    promql_expr_test:
      - { expr: *firing, eval_time: 9m, exp_samples: [] }
      - { expr: *firing, eval_time: 14m, exp_samples: [{ labels: '{alertname="HoldfastOverloaded"}', value: 1 }] }
      - { expr: *firing, eval_time: 22m, exp_samples: [] }

  - name: WorkWaitsForMemory
    interval: 1m
    input_series:
      - series: 'holdfast_waiting_charges{job="holdfast",instance="a",group="1",node="1"}'
        values: 0x5 3x10 0x10
      - series: 'holdfast_charged_memory_bytes{job="holdfast",instance="a",group="1",node="1",use="requests"}'
        values: 1000x27
      - series: 'holdfast_charged_memory_bytes{job="holdfast",instance="a",group="1",node="1",use="replies"}'
        values: 9000x27
    promql_expr_test:
      - { expr: *firing, eval_time: 7m, exp_samples: [] }
      - { expr: *firing, eval_time: 12m, exp_samples: [{ labels: '{alertname="HoldfastWorkWaitsForMemory"}', value: 1 }] }
      - { expr: 'count by (use) (ALERTS)', eval_time: 12m, exp_samples: [{ labels: '{use="replies"}', value: 1 }] }
      - { expr: *firing, eval_time: 18m, exp_samples: [] }

  - name: ManyDenied
    interval: 1m
    input_series:
      - series: 'holdfast_operations_total{job="holdfast",instance="a",group="1",node="1",outcome="denied"}'
        values: 0+200x20 4000x19
    promql_expr_test:
      - { expr: *firing, eval_time: 5m, exp_samples: [] }
      - { expr: *firing, eval_time: 15m, exp_samples: [{ labels: '{alertname="HoldfastManyDenied"}', value: 1 }] }
      - { expr: *firing, eval_time: 30m, exp_samples: [] }

  - name: MoveStuck
    interval: 1m
    input_series:
      - series: 'holdfast_shards{job="holdfast",instance="a",group="1",node="1",state="arriving"}'
        values: 1x40
      - series: 'holdfast_shards_received_bytes_total{job="holdfast",instance="a",group="1",node="1"}'
        values: 0x20 9+9x19
    promql_expr_test:
      - { expr: *firing, eval_time: 5m, exp_samples: [] }
      - { expr: *firing, eval_time: 15m, exp_samples: [{ labels: '{alertname="HoldfastMoveStuck"}', value: 1 }] }
      - { expr: *firing, eval_time: 30m, exp_samples: [] }

  - name: ConnectionsNearLimit
    interval: 1m
    input_series:
      - series: 'holdfast_connections{job="holdfast",instance="a",group="1",node="1",peer="client"}'
        values: 95x10 50x9
      - series: 'holdfast_max_clients{job="holdfast",instance="a",group="1",node="1"}'
        values: 100x20
    promql_expr_test:
      - { expr: *firing, eval_time: 2m, exp_samples: [] }
      - { expr: *firing, eval_time: 8m, exp_samples: [{ labels: '{alertname="HoldfastConnectionsNearLimit"}', value: 1 }] }
      - { expr: *firing, eval_time: 13m, exp_samples: [] }

  - name: MemoryNearLimit
    interval: 1m
    input_series:
      - series: 'process_resident_memory_bytes{job="holdfast",instance="a",group="1",node="1"}'
        values: 95x20 50x9
      - series: 'holdfast_memory_available_bytes{job="holdfast",instance="a",group="1",node="1"}'
        values: 100x30
    promql_expr_test:
      - { expr: *firing, eval_time: 5m, exp_samples: [] }
      - { expr: *firing, eval_time: 15m, exp_samples: [{ labels: '{alertname="HoldfastMemoryNearLimit"}', value: 1 }] }
      - { expr: *firing, eval_time: 25m, exp_samples: [] }

  - name: CertificateEndsSoon
    interval: 1m
    input_series:
      - series: 'holdfast_tls_certificate_end_timestamp_seconds{job="holdfast",instance="a",group="1",node="1"}'
        values: 1000000x10 9000000x9
    promql_expr_test:
      - { expr: *firing, eval_time: 2m, exp_samples: [] }
      - { expr: *firing, eval_time: 8m, exp_samples: [{ labels: '{alertname="HoldfastCertificateEndsSoon"}', value: 1 }] }
      - { expr: *firing, eval_time: 13m, exp_samples: [] }

  - name: BackupOld
    interval: 1m
    input_series:
      - series: 'holdfast_config_number{job="holdfast",instance="a",group="1",node="1"}'
        values: 1x1800
      - series: 'holdfast_last_backup_timestamp_seconds{job="holdfast",instance="a",group="1",node="1"}'
        values: _x1750 105000x50
    promql_expr_test:
      - { expr: *firing, eval_time: 27h, exp_samples: [] }
      - { expr: *firing, eval_time: 29h, exp_samples: [{ labels: '{alertname="HoldfastBackupOld"}', value: 1 }] }
      - { expr: *firing, eval_time: 29h30m, exp_samples: [] }

  - name: ArchiveOld
    interval: 1m
    input_series:
      - series: 'holdfast_archive_timestamp_seconds{job="holdfast",instance="a",group="1",node="1"}'
        values: 0+60x10 600x9 1260+60x9
    promql_expr_test:
      - { expr: *firing, eval_time: 15m, exp_samples: [] }
      - { expr: *firing, eval_time: 18m, exp_samples: [{ labels: '{alertname="HoldfastArchiveOld"}', value: 1 }] }
      - { expr: *firing, eval_time: 22m, exp_samples: [] }

  - name: UpgradeUnfinished
    interval: 1m
    input_series:
      - series: 'holdfast_feature_level_supported{job="holdfast",instance="a",group="1",node="1"}'
        values: 3x1600
      - series: 'holdfast_feature_level{job="holdfast",instance="a",group="1",node="1"}'
        values: 2x1500 3x99
    promql_expr_test:
      - { expr: *firing, eval_time: 23h, exp_samples: [] }
      - { expr: *firing, eval_time: 24h30m, exp_samples: [{ labels: '{alertname="HoldfastUpgradeUnfinished"}', value: 1 }] }
      - { expr: *firing, eval_time: 26h, exp_samples: [] }

  - name: a group whose members are all dead, and then no targets any more
    interval: 1m
    input_series:
      - series: 'up{job="other",instance="a"}'
        values: 1 1 1 0x20 stale
      - series: 'holdfast_build_info{job="other",instance="a",group="1",node="1"}'
        values: 1 1 1 stale
      - series: 'holdfast_raft_has_leader{job="other",instance="a",group="1",node="1"}'
        values: 1 1 1 stale
    promql_expr_test:
      - { expr: *firing, eval_time: 2m, exp_samples: [] }
      - { expr: *firing, eval_time: 20m, exp_samples: [{ labels: '{alertname="HoldfastGroupWithoutLeader"}', value: 1 }] }
      - { expr: *firing, eval_time: 26m, exp_samples: [] }

  - name: a disk that fills
    interval: 1m
    input_series:
      - series: 'holdfast_disk_free_bytes{job="holdfast",instance="a",group="1",node="1"}'
        values: 5000000000-50000000x30 3500000000x90
      - series: 'holdfast_disk_reserve_bytes{job="holdfast",instance="a",group="1",node="1",level="short"}'
        values: 67108864x120
    promql_expr_test:
      - { expr: *firing, eval_time: 5m, exp_samples: [] }
      - { expr: *firing, eval_time: 25m, exp_samples: [{ labels: '{alertname="HoldfastDiskLow"}', value: 1 }] }
      - { expr: *firing, eval_time: 110m, exp_samples: [] }

  - name: a repair that waits, first for the end of a maintenance
    interval: 1m
    input_series:
      - series: 'holdfast_autopilot_waits{job="holdfast",instance="a",group="0",node="1",cause="maintenance"}'
        values: 1x30 stale
      - series: 'holdfast_autopilot_waits{job="holdfast",instance="a",group="0",node="1",cause="no-spare"}'
        values: 0x30 1x20 0x10
    promql_expr_test:
      - { expr: *firing, eval_time: 40m, exp_samples: [] }
      - { expr: *firing, eval_time: 48m, exp_samples: [{ labels: '{alertname="HoldfastAutopilotWaits"}', value: 1 }] }
      - { expr: *firing, eval_time: 55m, exp_samples: [] }

  - name: no spare, until the autopilot is turned off
    interval: 1m
    input_series:
      - series: 'holdfast_autopilot_spares{job="holdfast",instance="a",group="0",node="1",program="kv"}'
        values: 1x9 0x120
      - series: 'holdfast_autopilot_mode{job="holdfast",instance="a",group="0",node="1",mode="on"}'
        values: 1x90 0x40
    promql_expr_test:
      - { expr: *firing, eval_time: 60m, exp_samples: [] }
      - { expr: *firing, eval_time: 80m, exp_samples: [{ labels: '{alertname="HoldfastNoSpare"}', value: 1 }] }
      - { expr: *firing, eval_time: 100m, exp_samples: [] }
