# Alerts for kluis (deploy/docs/monitoring.md). Each cluster is one job whose name begins with "kluis".
# Purge and backup metrics are taken from the leader, because a disconnected replica reports stale values.
# Each runbook_url is a path in the installed manual. If you publish the manual, replace its folder by your address.
groups:
  - name: kluis-nodes
    rules:
      - alert: KluisNodeDown
        expr: up{job=~"kluis.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer scrapes"
          description: Check the log of kluisd on that node and the exit code of the process.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisnodedown-kluisclusterdown

      - alert: KluisClusterDown
        expr: max by (job) (up{job=~"kluis.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} answers scrapes"
          description: Check the nodes, and the network between them and Prometheus.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisnodedown-kluisclusterdown

      - alert: KluisNodeNotReady
        expr: kluis_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: Request /readyz from the node's metrics port to see the reason.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisnodenotready

      # Critical problems fire KluisNodeNotReady. The kinds that are left out have alerts of their own.
      # The link leads to the entry of the problem.
      - alert: KluisProblem
        expr: >-
          kluis_problem{level!="critical",
          kind!~"disk_full|audit_losing|peer_disconnected|certificate_expiring|backups_failing|lifetime_actions_failing|issuer_keys_stale|purges_held|replica_outvoted|replicas_disputed|table_damaged|restart_unsafe|seal_file_stale"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports the health problem {{ $labels.kind }}"
          description: Run kluis cluster status to see the cause and the recommended action.
          runbook_url: "/usr/share/doc/kluis/deploy/docs/troubleshooting.md#{{ $labels.kind }}"

      - alert: KluisRestartUnsafe
        expr: max by (job, instance) (kluis_problem{kind=~"restart_unsafe|seal_file_stale"}) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} would not survive a restart"
          description: Do not restart the node. Run kluis cluster status to see which file or device to repair.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisrestartunsafe-restart_unsafe-seal_file_stale

      - alert: KluisReplicaDiffers
        expr: max by (job, group, replica) (kluis_replica_differs) == 1
        labels: {severity: critical}
        annotations:
          summary: "The replica of group {{ $labels.group }} on {{ $labels.replica }} differs from the others"
          description: See "Replicas that differ" in kluisd(8).
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisreplicadiffers-replica_outvoted-replicas_disputed

      - alert: KluisTableDamaged
        expr: kluis_problem{kind="table_damaged"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a damaged table file"
          description: See "Damaged or lost disk" in kluisd(8).
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluistabledamaged-table_damaged

      - alert: KluisNodeRestarting
        expr: changes(process_start_time_seconds{job=~"kluis.*"}[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps restarting"
          description: Check the log of kluisd on that node and the exit code of the process.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisnoderestarting

      - alert: KluisPeerDisconnected
        expr: min by (job, peer) (kluis_peer_connected) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} is cut off from at least one node"
          description: Check that the node is running, and check its peer_address and its certificate.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluispeerdisconnected-peer_disconnected

      - alert: KluisDiskLow
        expr: kluis_disk_available_bytes / kluis_disk_size_bytes < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has less than 10% of its disk left"
          description: Free disk space in the file system that holds data_dir.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisdisklow

      - alert: KluisDiskFull
        expr: kluis_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write because its disk is full"
          description: Free disk space in the file system that holds data_dir. Writes then resume automatically.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisdiskfull-disk_full

      - alert: KluisSurveyStale
        expr: kluis_survey_age_seconds > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports stale disk, purge and backup metrics"
          description: Check that the node's disk is responding and that the node can reach a majority of the cluster.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluissurveystale

      - alert: KluisClockOff
        expr: abs(kluis_clock_offset_seconds) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is more than 5 s off"
          description: Check the time synchronisation (NTP) of that node.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisclockoff

  - name: kluis-raft
    rules:
      - alert: KluisNoLeader
        expr: max by (job, group) (kluis_raft_leader_id) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Group {{ $labels.group }} has no leader"
          description: Bring a majority of the group's nodes back online. Run kluis cluster status to see which are missing.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisnoleader-no_leader

      - alert: KluisLeaderFlapping
        expr: max by (job, group) (increase(kluis_raft_leader_changes_total[15m])) > 8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} keeps changing its leader"
          description: Check the network and the disks of the group's nodes, or raise election_timeout_ms.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisleaderflapping

      - alert: KluisReplicaLagging
        expr: max by (job, group, peer) (kluis_raft_lag_seconds) > 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} is more than 30 s behind in group {{ $labels.group }}"
          description: Check the lagging node's disk and its network connection to the leader.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisreplicalagging-behind

      - alert: KluisCommitsSlow
        expr: |
          histogram_quantile(0.99, sum by (job, group, le) (
            rate(kluis_raft_commit_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "1% of commits in group {{ $labels.group }} take more than 0.5 s"
          description: Check the disks and network connections of the group's voting nodes.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisrequestsslow-kluiscommitsslow

  - name: kluis-calls
    rules:
      - alert: KluisRequestsFailing
        expr: |
          sum by (job) (rate(kluis_requests_total{
            status=~"UNAVAILABLE|TIMEOUT|SEALED|NO_SPACE|NO_MEMORY|CRYPTO|CORRUPT|IO|INTERNAL"}[5m]))
          / sum by (job) (rate(kluis_requests_total{status!="NOT_LEADER"}[5m])) > 0.05
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "More than 5% of calls fail with a server-side error"
          description: Check the status label of kluis_requests_total and the nodes' logs.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisrequestsfailing

      - alert: KluisRequestsThrottled
        expr: sum by (job, instance) (rate(kluis_requests_total{status="EXHAUSTED"}[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejects more than one call per second because of throttling or overload"
          description: Identify the caller in the audit log, and check the throttle setting and the queue metrics.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisrequeststhrottled

      - alert: KluisRequestsSlow
        expr: |
          histogram_quantile(0.99, sum by (job, operation, le) (
            rate(kluis_request_duration_seconds_bucket{operation=~"Secrets/(Get|Set)"}[5m]))) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "1% of {{ $labels.operation }} calls take more than 1 s"
          description: Check the slow-call lines in the nodes' logs to see where the time is spent.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisrequestsslow-kluiscommitsslow

      - alert: KluisConnectionsRefused
        expr: rate(kluis_connections_refused_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is refusing new connections because it has reached a connection limit"
          description: Check the node's log for the addresses of the refused clients.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisconnectionsrefused

      - alert: KluisAuditFailing
        expr: kluis_audit_failing == 1 or increase(kluis_audit_lost_records_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit log, or has lost records"
          description: Check that the destinations in the audit_to setting are writable.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisauditfailing-audit_losing-audit_refusing

  - name: kluis-upkeep
    rules:
      - alert: KluisCertificateExpiring
        expr: kluis_certificate_expiry_timestamp_seconds - time() < 21 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within 21 days"
          description: Renew the certificate, then send SIGHUP to kluisd to reload it.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluiscertificateexpiring-kluiscertificateabouttoexpire-certificate_expiring

      - alert: KluisCertificateAboutToExpire
        expr: kluis_certificate_expiry_timestamp_seconds - time() < 3 * 86400
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within 3 days"
          description: Renew the certificate, then send SIGHUP to kluisd to reload it.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluiscertificateexpiring-kluiscertificateabouttoexpire-certificate_expiring

      # The nodes decide when a warning starts, because that depends on each lifetime and renewal policy.
      - alert: KluisExpiring
        expr: sum by (job, kind) (max by (job, group, kind) (kluis_expiring)) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Items of the kind {{ $labels.kind }} that expire soon or have expired: {{ $value }}"
          description: Run kluis expiring to see the names. Renew each one, and disable or remove those that are no longer used.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisexpiring-kluisexpired

      - alert: KluisExpired
        expr: sum by (job, kind) (max by (job, group, kind) (kluis_expired)) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Items of the kind {{ $labels.kind }} that have expired: {{ $value }}"
          description: Run kluis expiring to see the names. Renew each one, and disable or remove those that are no longer used.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisexpiring-kluisexpired

      - alert: KluisTokenKeyOverdue
        expr: time() - max by (job) (kluis_token_key_expiry_timestamp_seconds) > 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The key that signs access tokens was not replaced on time"
          description: Run kluis operator rotate-key.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluistokenkeyoverdue

      - alert: KluisLifetimeActionFailing
        expr: max by (job, group) (kluis_lifetime_actions_failing) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A renewal, a key rotation or a revocation list in group {{ $labels.group }} fails"
          description: Run kluis cluster status to see an object and the cause. The leader's log names them all.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluislifetimeactionfailing-lifetime_actions_failing

      - alert: KluisWebhookBacklog
        expr: max by (job) (kluis_webhook_backlog_age_seconds) > 900
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Events wait for delivery to a webhook"
          description: The leader's log names the vault. Run kluis webhook list to see the cause.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluiswebhookbacklog

      - alert: KluisIssuerKeysStale
        expr: max by (job) (kluis_issuer_refreshes_failing) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The keys of a trusted issuer cannot be refreshed"
          description: Run kluis trust list to see the issuer and the cause.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisissuerkeysstale-issuer_keys_stale

      - alert: KluisPurgesHeld
        expr: max by (job) (kluis_purges_held and on (job, instance) kluis_raft_is_leader == 1) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Scheduled purges are suspended because the nodes' clocks cannot be trusted"
          description: Correct the nodes' clocks. If they are already correct, run kluis cluster confirm-time.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluispurgesheld-purges_held

      - alert: KluisPurgesOverdue
        expr: max by (job, group) (kluis_purge_overdue_seconds and kluis_raft_is_leader == 1) > 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A purge in group {{ $labels.group }} is more than an hour late"
          description: Check the nodes' clocks and free disk space.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluispurgesoverdue

      - alert: KluisBackupFailed
        expr: max by (job, group) (kluis_backups_failing and kluis_raft_is_leader == 1) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A scheduled backup in group {{ $labels.group }} has failed"
          description: Check the leader's log for the vault and the reason, or run kluis vault show.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisbackupfailed-backups_failing

      - alert: KluisBackupMissed
        expr: max by (job, group) (kluis_backup_overdue_seconds and kluis_raft_is_leader == 1) > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A scheduled backup in group {{ $labels.group }} is more than an hour late"
          description: Look for a backup that hangs on the leader, or spread the schedules.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisbackupmissed

      # Every replica that hears its leader reports the archive, so a failover does not restart these alerts.
      - alert: KluisArchiveBroken
        expr: min by (job, archiver, principal, destination) (kluis_archive_destination_broken{group="0"}) == 1
        labels: {severity: warning}
        annotations:
          summary: "The archive of {{ $labels.job }} cannot be restored{{ with $labels.archiver }} (archiver {{ . }}, principal {{ $labels.principal }}, destination {{ $labels.destination }}){{ end }}"
          description: The destination is empty, replaced, not mounted or damaged. kluis cluster check gives the reason.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisarchivebroken

      # The part after "or" is for nodes of release 0.19, which report only the best archiver.
      - alert: KluisArchiveBehind
        expr: >-
          max by (job, archiver, principal, destination)
          (min by (job, group, archiver, principal, destination) (kluis_archive_destination_lag_seconds)) > 60
          or (max by (job) (min by (job, group) (kluis_archive_lag_seconds)) > 60 unless on (job) kluis_archive_destination_lag_seconds)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The archive of {{ $labels.job }} is {{ $value | humanizeDuration }} behind{{ with $labels.archiver }} (archiver {{ . }}, principal {{ $labels.principal }}, destination {{ $labels.destination }}){{ end }}"
          description: Newer writes would be lost with the cluster. Read the log of kluis archive run, and check its destination.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisarchivebehind

      - alert: KluisArchiverSilent
        expr: >-
          max by (job, archiver, principal, destination)
          (min by (job, group, archiver, principal, destination) (kluis_archive_destination_silent_seconds)) > 60
          or (max by (job) (min by (job, group) (kluis_archiver_silent_seconds)) > 60 unless on (job) kluis_archive_destination_silent_seconds)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The archiver of {{ $labels.job }} has not called for {{ $value | humanizeDuration }}{{ with $labels.archiver }} (archiver {{ . }}, principal {{ $labels.principal }}, destination {{ $labels.destination }}){{ end }}"
          description: Check that kluis archive run is running, and read its log. It must reach every region and its destination.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisarchiversilent

      # An archive counts only if it is current for every group.
      - alert: KluisClusterBackupOld
        expr: >-
          count by (job) (kluis_sealed)
          unless min by (job) (kluis_cluster_backup_age_seconds) < 26 * 3600
          unless count by (job) (count by (job, group) (kluis_raft_leader_id))
          == count by (job) (count by (job, group) (kluis_archive_lag_seconds <= 60 and kluis_archiver_silent_seconds <= 60))
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has no current archive and no cluster backup from the last 26 hours"
          description: Run kluis archive run, for example with kluis-archive.service, or check kluis-cluster-backup.service. Vault backups do not contain principals and roles.
          runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisclusterbackupold
