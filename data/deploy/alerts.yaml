# Alerts for Prometheus. They expect the /metrics of all servers of one bank as targets of the job "bank".
# The annotation `runbook` names the section of the manual that says what to do.
groups:
  - name: shardpaxosbank
    rules:
      # ---- servers and clusters ----
      - alert: BankDown
        expr: absent(up{job="bank"} == 1)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No server of the bank answers."
          runbook: docs/runbooks.md#bankdown
      # A server that stops permanently exits, so it shows here, too.
      - alert: BankServerDown
        expr: up{job="bank"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer; see its log. Its cluster works while a majority of its servers is up."
          runbook: docs/runbooks.md#bankserverdown
      # Every server names all shards, so this also finds a shard of which no server is left. A server without the
      # series `leads` counts by its role.
      - alert: BankWithoutLeader
        expr: |
          group by (shard) (
            shardpaxosbank_role or label_replace(shardpaxosbank_unreachable_servers, "shard", "$1", "of_shard", "(.*)")
          )
          unless on (shard) (shardpaxosbank_leads or on (server) shardpaxosbank_role{role="leader"}) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No server leads {{ $labels.shard }}, so its accounts cannot be used."
          runbook: docs/runbooks.md#bankwithoutleader
      # Each server may be ready, although a cluster has started on empty or stale directories after a split.
      - alert: BankNamesWithoutOneOwner
        expr: |
          abs(sum(max by (shard) (shardpaxosbank_named_share_ratio)) - 1) > 0.000001
          and count(group by (shard) (shardpaxosbank_named_share_ratio)) >= max(shardpaxosbank_counted_clusters)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Some named accounts have no owner, or two. `bank status` names the cluster."
          runbook: docs/runbooks.md#banknameswithoutoneowner
      - alert: BankServerNotReady
        expr: shardpaxosbank_ready == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.server }} is not ready. Its page /readyz says why."
          runbook: docs/runbooks.md#bankservernotready
      # Servers that are down or disconnected have alerts of their own.
      - alert: BankServerUnreachable
        expr: shardpaxosbank_findings{kind="unreachable"} > 0 unless on () (up{job="bank"} == 0 or shardpaxosbank_cut_off == 1)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.server }} cannot connect to servers that are up. `bank status` names them."
          runbook: docs/runbooks.md#bankserverunreachable
      - alert: BankServerStalled
        expr: shardpaxosbank_last_turn_age_seconds > 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The event loop of {{ $labels.server }} is stalled."
          runbook: docs/runbooks.md#bankserverstalled
      - alert: BankServerLags
        expr: shardpaxosbank_lag_slots > 1000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.server }} falls behind by {{ $value }} slots."
          runbook: docs/runbooks.md#bankserverlags
      - alert: BankElectsOften
        expr: sum by (shard) (increase(shardpaxosbank_elections_won_total[10m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "The leader of {{ $labels.shard }} changes often. Look for a slow disk, CPU or network."
          runbook: docs/runbooks.md#bankelectsoften

      # ---- findings: every kind that has no rule of its own ----
      - alert: BankFault
        expr: shardpaxosbank_findings{severity="fault", kind!~"unreachable|isolated|disk-full|cold-unavailable|journal-incomplete|index-behind"} > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.server }} reports the fault {{ $labels.kind }}. `bank status` names the cause and the remedy."
          runbook: docs/runbooks.md#bankfault
      - alert: BankWarning
        expr: shardpaxosbank_findings{severity="warning", kind!~"certificate-expires|clock-differs|clock-offset|offsets-differ|disk-filling|cold-slow"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.server }} warns of {{ $labels.kind }}. `bank status` names the cause and the remedy."
          runbook: docs/runbooks.md#bankwarning

      # ---- disks and states ----
      - alert: BankDiskFull
        expr: shardpaxosbank_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.server }} is full."
          runbook: docs/runbooks.md#bankdiskfull
      - alert: BankDiskNearlyFull
        expr: shardpaxosbank_disk_free_bytes / shardpaxosbank_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of the disk of {{ $labels.server }} is free."
          runbook: docs/runbooks.md#bankdisknearlyfull
      # Each server measures its own rate, and leaves out files that come and go.
      - alert: BankDiskFillsUp
        expr: |
          (
            label_replace(shardpaxosbank_disk_free_bytes / shardpaxosbank_disk_fill_bytes_per_second, "directory", "data", "", "")
            or label_replace(shardpaxosbank_cold_free_bytes / shardpaxosbank_cold_fill_bytes_per_second, "directory", "cold", "", "")
          ) < 48 * 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "At the current rate, the {{ $labels.directory }} disk of {{ $labels.server }} will be full in {{ $value | humanizeDuration }}."
          runbook: docs/runbooks.md#bankdiskfillsup
      - alert: BankColdDirectory
        expr: max without (kind, severity) (shardpaxosbank_findings{kind=~"cold-unavailable|cold-slow"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The cold directory of {{ $labels.server }} is slow, full or gone. Requests under new keys still work; `bank status` names the cause."
          runbook: docs/runbooks.md#bankcolddirectory
      - alert: BankDiskSlow
        expr: histogram_quantile(0.99, rate(shardpaxosbank_sync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "One of 100 syncs of {{ $labels.server }} takes more than {{ $value | humanizeDuration }}."
          runbook: docs/runbooks.md#bankdiskslow
      # What a server counts before its first scrape is no increase.
      - alert: BankDataDamaged
        expr: |
          increase(shardpaxosbank_damage_found_total[1h]) > 0
          or shardpaxosbank_damage_found_total > 0 and shardpaxosbank_uptime_seconds < 3600
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.server }} found damage on its disk. Its page /status has the places."
          runbook: docs/runbooks.md#bankdatadamaged
      - alert: BankStatesDiffer
        expr: |
          increase(shardpaxosbank_digest_mismatches_total[1h]) > 0
          or shardpaxosbank_digest_mismatches_total > 0 and shardpaxosbank_uptime_seconds < 3600
        labels: {severity: critical}
        annotations:
          summary: "Another server of {{ $labels.shard }} had a different state from {{ $labels.server }} after the same slot."
          runbook: docs/runbooks.md#bankstatesdiffer

      # ---- journals: a repair may take hours, and is a problem only if it does not advance ----
      - alert: BankJournalIncomplete
        expr: shardpaxosbank_journal_lacking_bytes > 0 unless shardpaxosbank_journal_lacking_bytes < shardpaxosbank_journal_lacking_bytes offset 2m
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.server }} lacks {{ $value | humanize1024 }}B of its journal, and gets them from no other server. Replace no disk; `bank status` names the remedy."
          runbook: docs/runbooks.md#bankjournalincomplete
      - alert: BankIndexBehind
        expr: |
          shardpaxosbank_findings{kind="index-behind"} > 0
          unless on (server) shardpaxosbank_journal_unindexed_bytes < shardpaxosbank_journal_unindexed_bytes offset 2m
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The index of {{ $labels.server }} does not catch up, so that server cannot find old keys. Is its disk full or slow?"
          runbook: docs/runbooks.md#bankindexbehind

      # ---- requests ----
      # A busy bank always has transfers between shards in doubt, but each only for a moment.
      - alert: BankTransferUndecided
        expr: max by (shard) (shardpaxosbank_in_doubt_age_seconds and shardpaxosbank_ready == 1) > 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A transfer keeps money of {{ $labels.shard }} locked. Is another shard without a majority?"
          runbook: docs/runbooks.md#banktransferundecided
      # These replies blame the bank, not the request. A change of leader causes them only for a moment.
      - alert: BankRequestsFail
        expr: rate(shardpaxosbank_client_error_replies_total{word=~"NOQUORUM|UNAVAILABLE|UNKNOWN|STORAGEFULL|SESSIONFULL"}[2m]) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.server }} keeps answering requests with {{ $labels.word }}."
          runbook: docs/runbooks.md#bankrequestsfail
      - alert: BankRefusesRequests
        expr: rate(shardpaxosbank_client_requests_refused_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.server }} refuses requests with BUSY, because too many are in progress."
          runbook: docs/runbooks.md#bankrefusesrequests
      - alert: BankKeysNearlyFull
        expr: max by (shard) (shardpaxosbank_transaction_keys / (shardpaxosbank_transaction_keys_limit > 0)) > 0.9
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.shard }} remembers {{ $value | humanizePercentage }} of the maximum number of keys. Raise `keys`."
          runbook: docs/runbooks.md#bankkeysnearlyfull

      # ---- upgrades ----
      # An operator who holds the level gets two weeks.
      - alert: BankUpgradeUnfinished
        expr: |
          group(shardpaxosbank_uptime_seconds > 14 * 86400 and on (server) shardpaxosbank_findings{kind="level-held"} > 0)
          or (
            count(group by (version) (shardpaxosbank_build_info)) > 1
            or group(shardpaxosbank_rules_level < shardpaxosbank_rules_level_limit)
          ) unless on () shardpaxosbank_findings{kind="level-held"} > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "An upgrade was left half done. `bank status` shows the releases and levels."
          runbook: docs/runbooks.md#bankupgradeunfinished

      # ---- backups ----
      # This expects a backup every hour. The series is 0 until the first one, so a new bank has an hour for that.
      - alert: BankBackupOld
        expr: time() - max(shardpaxosbank_backup_timestamp_seconds) > 2 * 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The bank has no backup from the last three hours, or none at all."
          runbook: docs/runbooks.md#bankbackupold
      # The series is 0 in a bank that never had a follower, and 1 if its follower has nothing that can be restored. A time in
      # the future stems from wrong clocks, and would hide a dead follower.
      - alert: BankFollowedBackupOld
        expr: abs(time() - max(shardpaxosbank_followed_backup_timestamp_seconds != 0)) > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The followed backup stands still or cannot be restored, so a loss of disks would lose transactions."
          runbook: docs/runbooks.md#bankfollowedbackupold

      # ---- clocks ----
      - alert: BankClockDiffers
        expr: shardpaxosbank_findings{kind="clock-differs"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.server }} differs from those of other servers. Synchronise it with NTP."
          runbook: docs/runbooks.md#bankclockdiffers
      # A late reading of a clock interrupts the finding, and offsets differ until every host has the new file.
      - alert: BankClockOffset
        expr: max_over_time(shardpaxosbank_findings{kind=~"clock-offset|offsets-differ"}[2m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.server }} reports {{ $labels.kind }}, so payments of named accounts can appear out of order. `bank status` names the remedy."
          runbook: docs/runbooks.md#bankclockoffset
      # Prometheus' own clock is the measure, so this also finds a bank whose clocks are all wrong. A scrape may take 10 s.
      - alert: BankClusterClocksWrong
        expr: |
          count by (shard) (abs(shardpaxosbank_clock_timestamp_seconds - timestamp(shardpaxosbank_clock_timestamp_seconds)) > 15)
          > count by (shard) (shardpaxosbank_clock_timestamp_seconds) / 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Most clocks of {{ $labels.shard }} are wrong, and so are its stamps and the ends of its reservations. Synchronise them with NTP."
          runbook: docs/runbooks.md#bankclusterclockswrong

      # ---- secured banks ----
      - alert: BankCertificateExpires
        expr: shardpaxosbank_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.server }} expires soon: `bank cert renew`."
          runbook: docs/runbooks.md#bankcertificateexpires
      - alert: BankAuthorityExpires
        expr: min(shardpaxosbank_authority_expiry_timestamp_seconds) - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The authority of the bank expires soon. docs/operating/security.md says how to replace it."
          runbook: docs/runbooks.md#bankauthorityexpires
      - alert: BankLoginsFail
        expr: increase(shardpaxosbank_failed_logins_total[10m]) > 10
        labels: {severity: warning}
        annotations:
          summary: "Many logins fail at {{ $labels.server }}. Its log has the addresses."
          runbook: docs/runbooks.md#bankloginsfail
