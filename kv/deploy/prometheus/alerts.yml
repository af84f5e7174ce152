# Alerts for Holdfast. kv/docs/runbook.md has a section for each, and alerts.test.yml a test.

groups:
  - name: holdfast
    rules:
      # The group of a target that is down is known from its last scrape. So this also fires when all members are
      # dead, and ends when a group is taken out of the targets.
      - alert: HoldfastGroupWithoutLeader
        expr: |
          group by (job, group) (last_over_time(holdfast_build_info[1d]) and on (job, instance) up)
          unless on (job, group) holdfast_raft_has_leader == 1
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "Group {{ $labels.group }} has no leader"
          runbook: "Start a majority of its members; `kvctl status` says which do not answer."

      - alert: HoldfastServerDown
        expr: up{job=~"holdfast.*"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          runbook: "Start it again; the last line of its log says why it ended."

      - alert: HoldfastMemberWithoutLeader
        expr: holdfast_raft_has_leader == 0 and on (job, group) holdfast_raft_has_leader == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not hear the leader of its group"
          runbook: "Check its network and its certificate; `/readyz` and its log say more."

      - alert: HoldfastMemberNotVoting
        expr: holdfast_raft_is_voting == 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not vote"
          runbook: "`kvctl status` says why, and names the command that admits it."

      - alert: HoldfastFollowerBehind
        expr: min_over_time(holdfast_raft_follower_lag_entries[5m]) > 10000 and holdfast_raft_follower_lag_entries
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Member {{ $labels.follower }} of group {{ $labels.group }} stays far behind"
          runbook: "Look at its disk and its network; `kvctl doctor` measures both."

      - alert: HoldfastFrequentElections
        expr: max by (job, group) (increase(holdfast_raft_leader_changes_total[15m])) > 5
        labels: { severity: warning }
        annotations:
          summary: "Group {{ $labels.group }} changes its leader often"
          runbook: "Look for restarts, slow syncs, lost packets, or too little processor time."

      - alert: HoldfastWritesRefusedForSpace
        expr: sum by (job, group) (increase(holdfast_limit_hits_total{limit="disk_full"}[5m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "Group {{ $labels.group }} refuses writes, because a disk is nearly full"
          runbook: "Free space on the member that `kvctl status` names, or delete keys."

      - alert: HoldfastQuotaNear
        expr: max by (job, group) (holdfast_quota_used_bytes / holdfast_quota_bytes) >= 0.8
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Group {{ $labels.group }} has taken {{ $value | humanizePercentage }} of its quota"
          runbook: "Delete keys, enlarge the disk that `kvctl doctor` names, or move shards away with `kvctl move`."

      - alert: HoldfastDiskLow
        expr: |
          holdfast_disk_free_bytes < ignoring (level) 8 * holdfast_disk_reserve_bytes{level="short"}
          or
          holdfast_disk_free_bytes < 10 * 2^30 and predict_linear(holdfast_disk_free_bytes[1h], 4 * 3600) < 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full, or will be within four hours"
          runbook: "Enlarge the disk, or move shards away with `kvctl move`."

      - alert: HoldfastSickDisk
        expr: holdfast_disk_sick == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }}, node {{ $labels.node }} of group {{ $labels.group }}, is {{ $labels.cause }}"
          runbook: "Its group goes on without it. Mend the disk, or replace the member with `kvctl member replace`."

      - alert: HoldfastSlowDisk
        expr: histogram_quantile(0.99, rate(holdfast_log_sync_duration_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} takes more than 250 ms for 1 % of its syncs"
          runbook: "Find what else uses the disk."

      - alert: HoldfastSlowWrites
        expr: histogram_quantile(0.99, sum by (job, group, le) (rate(holdfast_write_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Group {{ $labels.group }} takes more than 500 ms for 1 % of its writes"
          runbook: "See which stage is slow, in the dashboard or the log."

      - alert: HoldfastOperationsFail
        expr: |
          sum by (job) (rate(holdfast_operations_total{outcome=~"unavailable|unknown"}[5m]))
          / sum by (job) (rate(holdfast_operations_total[5m])) > 0.05
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "More than 5 % of the operations are not done in time"
          runbook: "Run `kvctl doctor`; look for a group without a leader, a stuck move, or overload."

      - alert: HoldfastOverloaded
        expr: rate(holdfast_refused_commands_total[3m]) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is overloaded, and refuses {{ $labels.work }}"
          runbook: "Add a group, spread the clients over more servers, or make that work cheaper; `kvctl doctor` says how."

      # The label `use` is the one that has most memory.
      - alert: HoldfastWorkWaitsForMemory
        expr: |
          topk by (job, instance) (1, avg_over_time(holdfast_charged_memory_bytes[3m]))
          and on (job, instance) min_over_time(holdfast_waiting_charges[3m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Work waits for memory on {{ $labels.instance }}, where {{ $labels.use }} have most of it"
          runbook: "Raise `--memory`, or make clients hold less; `kvctl doctor` says how."

      - alert: HoldfastManyDenied
        expr: sum by (job) (rate(holdfast_operations_total{outcome="denied"}[5m])) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Requests are refused for a lack of rights"
          runbook: "Find the user and the address in the logs; `kvctl user list` shows the rights."

      - alert: HoldfastMoveStuck
        expr: |
          max by (job, group) (holdfast_shards{state="arriving"}) > 0
          unless on (job, group) rate(holdfast_shards_received_bytes_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Group {{ $labels.group }} waits for a shard, and nothing arrives"
          runbook: "`kvctl status` names the shard and the group that has it; both groups need a leader, and the new one space."

      - alert: HoldfastConnectionsNearLimit
        expr: holdfast_connections{peer="client"} > ignoring (peer) 0.9 * holdfast_max_clients
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has nearly all the clients that it serves"
          runbook: "Make pools smaller, set `--idle-timeout`, or raise `--max-clients`."

      - alert: HoldfastMemoryNearLimit
        expr: process_resident_memory_bytes > 0.9 * holdfast_memory_available_bytes
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses nearly all memory of its container or machine"
          runbook: "Give it more, or restart it with a lower `--memory`."

      - alert: HoldfastCertificateEndsSoon
        expr: holdfast_tls_certificate_end_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} ends within two weeks"
          runbook: "Run `kvctl certs renew`, or ask its authority, and put the file in place."

      # It is also true before the first backup. An archive has an alert of its own.
      - alert: HoldfastBackupOld
        expr: |
          time() - max by (job) (holdfast_last_backup_timestamp_seconds or 0 * holdfast_config_number) > 26 * 3600
          unless max by (job) (holdfast_archive_timestamp_seconds)
        for: 2h
        labels: { severity: warning }
        annotations:
          summary: "The last backup is older than a day, or there is none"
          runbook: "Run `kvctl backup DIR`, and find out why the scheduled one did not."

      - alert: HoldfastArchiveOld
        expr: abs(time() - max by (job) (holdfast_archive_timestamp_seconds)) > 300
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The newest moment that the archive can restore is older than five minutes"
          runbook: "Read the output of `kvctl archive run`, or start it. `kvctl archive stop` ends archiving for good."

      - alert: HoldfastAutopilotWaits
        expr: max by (job, cause) (holdfast_autopilot_waits{cause!="maintenance"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The autopilot cannot repair or form a group: {{ $labels.cause }}"
          runbook: "`kvctl doctor` says what it lacks."

      - alert: HoldfastNoSpare
        expr: |
          max by (job) (holdfast_autopilot_spares{program="kv"}) == 0
          and on (job) holdfast_autopilot_mode{mode="on"} == 1
          unless on (job) holdfast_autopilot_supervised == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The autopilot has no spare"
          runbook: "Start a server with `--spare` and an empty directory."

      - alert: HoldfastUpgradeUnfinished
        expr: |
          count by (job) (group by (job, version) (holdfast_build_info)) > 1
          or
          min by (job) (holdfast_feature_level_supported) > min by (job) (holdfast_feature_level)
        for: 1d
        labels: { severity: info }
        annotations:
          summary: "An upgrade was begun a day ago"
          runbook: "Replace the remaining servers, then run `kvctl upgrade finish`."
