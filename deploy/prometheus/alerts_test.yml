# promtool test rules alerts_test.yml
# There is one sample per minute. In every test the fault lasts from minute 10 to 49: the alert must be silent before
# that, fire, and then clear. Instances other than n1 have values that must not trigger the alert.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - series: up{job="kluis", instance="n1"}
        values: 1x9 0+0x39 1x40
    alert_rule_test:
      - {alertname: KluisNodeDown, eval_time: 10m, exp_alerts: []}
      - alertname: KluisNodeDown
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, instance: n1}
            exp_annotations:
              summary: n1 does not answer scrapes
              description: Check the log of kluisd on that node and the exit code of the process.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisnodedown-kluisclusterdown
      - {alertname: KluisNodeDown, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: up{job="kluis", instance="n1"}
        values: 1x9 0+0x39 1x40
      - series: up{job="kluis", instance="n2"}
        values: 0+0x90
    alert_rule_test:
      - {alertname: KluisClusterDown, eval_time: 10m, exp_alerts: []}
      - alertname: KluisClusterDown
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, job: kluis}
            exp_annotations:
              summary: No node of kluis answers scrapes
              description: Check the nodes, and the network between them and Prometheus.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisnodedown-kluisclusterdown
      - {alertname: KluisClusterDown, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_ready{job="kluis", instance="n1"}
        values: 1x9 0+0x39 1x40
    alert_rule_test:
      - {alertname: KluisNodeNotReady, eval_time: 10m, exp_alerts: []}
      - alertname: KluisNodeNotReady
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, instance: n1}
            exp_annotations:
              summary: n1 is not ready
              description: Request /readyz from the node's metrics port to see the reason.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisnodenotready
      - {alertname: KluisNodeNotReady, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_problem{job="kluis", instance="n1", kind="rotation_blocked", level="warning"}
        values: 0x9 1+0x39 0x40
      - series: kluis_problem{job="kluis", instance="n2", kind="disk_full", level="warning"}
        values: 1x90
      - series: kluis_problem{job="kluis", instance="n2", kind="sealed", level="critical"}
        values: 1x90
    alert_rule_test:
      - {alertname: KluisProblem, eval_time: 10m, exp_alerts: []}
      - alertname: KluisProblem
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, instance: n1, kind: rotation_blocked, level: warning}
            exp_annotations:
              summary: n1 reports the health problem rotation_blocked
              description: Run kluis cluster status to see the cause and the recommended action.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#rotation_blocked
      - {alertname: KluisProblem, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_problem{job="kluis", instance="n1", kind="restart_unsafe", level="notice"}
        values: 0x9 1+0x39 0x40
    alert_rule_test:
      - {alertname: KluisRestartUnsafe, eval_time: 12m, exp_alerts: []}
      - alertname: KluisRestartUnsafe
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, job: kluis, instance: n1}
            exp_annotations:
              summary: n1 would not survive a restart
              description: Do not restart the node. Run kluis cluster status to see which file or device to repair.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisrestartunsafe-restart_unsafe-seal_file_stale
      - {alertname: KluisProblem, eval_time: 45m, exp_alerts: []}
      - {alertname: KluisRestartUnsafe, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_replica_differs{job="kluis", instance="n1", group="1", replica="n3"}
        values: 0x9 1+0x39 0x40
      - series: kluis_replica_differs{job="kluis", instance="n2", group="1", replica="n3"}
        values: 0x9 1+0x39 0x40
      - series: kluis_problem{job="kluis", instance="n1", kind="table_damaged", level="warning"}
        values: 0x9 1+0x39 0x40
    alert_rule_test:
      - {alertname: KluisReplicaDiffers, eval_time: 5m, exp_alerts: []}
      - alertname: KluisReplicaDiffers
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, job: kluis, group: "1", replica: n3}
            exp_annotations:
              summary: The replica of group 1 on n3 differs from the others
              description: See "Replicas that differ" in kluisd(8).
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisreplicadiffers-replica_outvoted-replicas_disputed
      - {alertname: KluisReplicaDiffers, eval_time: 70m, exp_alerts: []}
      - alertname: KluisTableDamaged
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, job: kluis, instance: n1, kind: table_damaged, level: warning}
            exp_annotations:
              summary: n1 has a damaged table file
              description: See "Damaged or lost disk" in kluisd(8).
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluistabledamaged-table_damaged
      - {alertname: KluisTableDamaged, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: process_start_time_seconds{job="kluis", instance="n1"}
        values: 0+0x9 60+60x39 2400x40
    alert_rule_test:
      - {alertname: KluisNodeRestarting, eval_time: 9m, exp_alerts: []}
      - alertname: KluisNodeRestarting
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, instance: n1}
            exp_annotations:
              summary: n1 keeps restarting
              description: Check the log of kluisd on that node and the exit code of the process.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisnoderestarting
      - {alertname: KluisNodeRestarting, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_peer_connected{job="kluis", instance="n1", peer="n2"}
        values: 1x9 0+0x39 1x40
    alert_rule_test:
      - {alertname: KluisPeerDisconnected, eval_time: 10m, exp_alerts: []}
      - alertname: KluisPeerDisconnected
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, peer: n2}
            exp_annotations:
              summary: n2 is cut off from at least one node
              description: Check that the node is running, and check its peer_address and its certificate.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluispeerdisconnected-peer_disconnected
      - {alertname: KluisPeerDisconnected, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_disk_available_bytes{job="kluis", instance="n1"}
        values: 11x9 9x39 11x40
      - series: kluis_disk_size_bytes{job="kluis", instance="n1"}
        values: 100x90
    alert_rule_test:
      - {alertname: KluisDiskLow, eval_time: 10m, exp_alerts: []}
      - alertname: KluisDiskLow
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, instance: n1}
            exp_annotations:
              summary: n1 has less than 10% of its disk left
              description: Free disk space in the file system that holds data_dir.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisdisklow
      - {alertname: KluisDiskLow, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_disk_full{job="kluis", instance="n1"}
        values: 0+0x9 1x39 0+0x40
    alert_rule_test:
      - {alertname: KluisDiskFull, eval_time: 10m, exp_alerts: []}
      - alertname: KluisDiskFull
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, job: kluis, instance: n1}
            exp_annotations:
              summary: n1 cannot write because its disk is full
              description: Free disk space in the file system that holds data_dir. Writes then resume automatically.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisdiskfull-disk_full
      - {alertname: KluisDiskFull, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_survey_age_seconds{job="kluis", instance="n1"}
        values: 300x9 1000x39 300x40
    alert_rule_test:
      - {alertname: KluisSurveyStale, eval_time: 10m, exp_alerts: []}
      - alertname: KluisSurveyStale
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, instance: n1}
            exp_annotations:
              summary: n1 reports stale disk, purge and backup metrics
              description: Check that the node's disk is responding and that the node can reach a majority of the cluster.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluissurveystale
      - {alertname: KluisSurveyStale, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_clock_offset_seconds{job="kluis", instance="n1"}
        values: 1x9 -8x39 1x40
    alert_rule_test:
      - {alertname: KluisClockOff, eval_time: 10m, exp_alerts: []}
      - alertname: KluisClockOff
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, instance: n1}
            exp_annotations:
              summary: The clock of n1 is more than 5 s off
              description: Check the time synchronisation (NTP) of that node.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisclockoff
      - {alertname: KluisClockOff, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_raft_leader_id{job="kluis", instance="n1", group="1"}
        values: 2x9 0+0x39 2x40
      - series: kluis_raft_leader_id{job="kluis", instance="n3", group="1"}
        values: 0+0x90
    alert_rule_test:
      - {alertname: KluisNoLeader, eval_time: 10m, exp_alerts: []}
      - alertname: KluisNoLeader
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, job: kluis, group: "1"}
            exp_annotations:
              summary: Group 1 has no leader
              description: Bring a majority of the group's nodes back online. Run kluis cluster status to see which are missing.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisnoleader-no_leader
      - {alertname: KluisNoLeader, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_raft_leader_changes_total{job="kluis", instance="n1", group="1"}
        values: 0+0x9 1+1x39 40x40
    alert_rule_test:
      - {alertname: KluisLeaderFlapping, eval_time: 10m, exp_alerts: []}
      - alertname: KluisLeaderFlapping
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, group: "1"}
            exp_annotations:
              summary: Group 1 keeps changing its leader
              description: Check the network and the disks of the group's nodes, or raise election_timeout_ms.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisleaderflapping
      - {alertname: KluisLeaderFlapping, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_raft_lag_seconds{job="kluis", instance="n1", group="1", peer="n2"}
        values: 1x9 60x39 1x40
    alert_rule_test:
      - {alertname: KluisReplicaLagging, eval_time: 10m, exp_alerts: []}
      - alertname: KluisReplicaLagging
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, group: "1", peer: n2}
            exp_annotations:
              summary: n2 is more than 30 s behind in group 1
              description: Check the lagging node's disk and its network connection to the leader.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisreplicalagging-behind
      - {alertname: KluisReplicaLagging, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_raft_commit_duration_seconds_bucket{job="kluis", instance="n1", le="0.1", group="1"}
        values: 0+60x9 540x39 600+60x40
      - series: kluis_raft_commit_duration_seconds_bucket{job="kluis", instance="n1", le="2.5", group="1"}
        values: 0+60x90
      - series: kluis_raft_commit_duration_seconds_bucket{job="kluis", instance="n1", le="+Inf", group="1"}
        values: 0+60x90
    alert_rule_test:
      - {alertname: KluisCommitsSlow, eval_time: 10m, exp_alerts: []}
      - alertname: KluisCommitsSlow
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, group: "1"}
            exp_annotations:
              summary: 1% of commits in group 1 take more than 0.5 s
              description: Check the disks and network connections of the group's voting nodes.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisrequestsslow-kluiscommitsslow
      - {alertname: KluisCommitsSlow, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_requests_total{job="kluis", instance="n1", operation="Secrets/Get", status="TIMEOUT"}
        values: 0+0x9 20+20x39 800x40
      - series: kluis_requests_total{job="kluis", instance="n1", operation="Secrets/Get", status="OK"}
        values: 0+100x90
      - series: kluis_requests_total{job="kluis", instance="n1", operation="Secrets/Get", status="NOT_FOUND"}
        values: 0+100x90
    alert_rule_test:
      - {alertname: KluisRequestsFailing, eval_time: 10m, exp_alerts: []}
      - alertname: KluisRequestsFailing
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, job: kluis}
            exp_annotations:
              summary: More than 5% of calls fail with a server-side error
              description: Check the status label of kluis_requests_total and the nodes' logs.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisrequestsfailing
      - {alertname: KluisRequestsFailing, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_requests_total{job="kluis", instance="n1", operation="Secrets/Get", status="EXHAUSTED"}
        values: 0+0x9 120+120x39 4800x40
    alert_rule_test:
      - {alertname: KluisRequestsThrottled, eval_time: 10m, exp_alerts: []}
      - alertname: KluisRequestsThrottled
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, instance: n1}
            exp_annotations:
              summary: n1 rejects more than one call per second because of throttling or overload
              description: Identify the caller in the audit log, and check the throttle setting and the queue metrics.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisrequeststhrottled
      - {alertname: KluisRequestsThrottled, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_request_duration_seconds_bucket{job="kluis", instance="n1", le="0.1", operation="Secrets/Get"}
        values: 0+60x9 540x39 600+60x40
      - series: kluis_request_duration_seconds_bucket{job="kluis", instance="n1", le="2.5", operation="Secrets/Get"}
        values: 0+60x90
      - series: kluis_request_duration_seconds_bucket{job="kluis", instance="n1", le="+Inf", operation="Secrets/Get"}
        values: 0+60x90
    alert_rule_test:
      - {alertname: KluisRequestsSlow, eval_time: 10m, exp_alerts: []}
      - alertname: KluisRequestsSlow
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, operation: Secrets/Get}
            exp_annotations:
              summary: 1% of Secrets/Get calls take more than 1 s
              description: Check the slow-call lines in the nodes' logs to see where the time is spent.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisrequestsslow-kluiscommitsslow
      - {alertname: KluisRequestsSlow, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_connections_refused_total{job="kluis", instance="n1"}
        values: 0+0x9 5+5x39 200x40
    alert_rule_test:
      - {alertname: KluisConnectionsRefused, eval_time: 10m, exp_alerts: []}
      - alertname: KluisConnectionsRefused
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, instance: n1}
            exp_annotations:
              summary: n1 is refusing new connections because it has reached a connection limit
              description: Check the node's log for the addresses of the refused clients.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisconnectionsrefused
      - {alertname: KluisConnectionsRefused, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_audit_failing{job="kluis", instance="n1"}
        values: 0+0x90
      - series: kluis_audit_lost_records_total{job="kluis", instance="n1"}
        values: 0+0x9 1+1x39 40x40
    alert_rule_test:
      - {alertname: KluisAuditFailing, eval_time: 9m, exp_alerts: []}
      - alertname: KluisAuditFailing
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, job: kluis, instance: n1}
            exp_annotations:
              summary: n1 cannot write its audit log, or has lost records
              description: Check that the destinations in the audit_to setting are writable.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisauditfailing-audit_losing-audit_refusing
      - {alertname: KluisAuditFailing, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_certificate_expiry_timestamp_seconds{job="kluis", instance="n1", certificate="ca"}
        values: 1900800x9 1728000x39 1900800x40
    alert_rule_test:
      - {alertname: KluisCertificateExpiring, eval_time: 10m, exp_alerts: []}
      - alertname: KluisCertificateExpiring
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, instance: n1, certificate: ca}
            exp_annotations:
              summary: The ca certificate of n1 expires within 21 days
              description: Renew the certificate, then send SIGHUP to kluisd to reload it.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluiscertificateexpiring-kluiscertificateabouttoexpire-certificate_expiring
      - {alertname: KluisCertificateExpiring, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_certificate_expiry_timestamp_seconds{job="kluis", instance="n1", certificate="node"}
        values: 345600x9 172800x39 345600x40
    alert_rule_test:
      - {alertname: KluisCertificateAboutToExpire, eval_time: 10m, exp_alerts: []}
      - alertname: KluisCertificateAboutToExpire
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, job: kluis, instance: n1, certificate: node}
            exp_annotations:
              summary: The node certificate of n1 expires within 3 days
              description: Renew the certificate, then send SIGHUP to kluisd to reload it.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluiscertificateexpiring-kluiscertificateabouttoexpire-certificate_expiring
      - {alertname: KluisCertificateAboutToExpire, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_token_key_expiry_timestamp_seconds{job="kluis", instance="n1"}
        values: 0+0x9 -90000x39 0+0x40
    alert_rule_test:
      - {alertname: KluisTokenKeyOverdue, eval_time: 10m, exp_alerts: []}
      - alertname: KluisTokenKeyOverdue
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis}
            exp_annotations:
              summary: The key that signs access tokens was not replaced on time
              description: Run kluis operator rotate-key.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluistokenkeyoverdue
      - {alertname: KluisTokenKeyOverdue, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_purges_held{job="kluis", instance="n1"}
        values: 0+0x9 1x39 0+0x40
      - series: kluis_raft_is_leader{job="kluis", instance="n1", group="1"}
        values: 1x90
      - series: kluis_purges_held{job="kluis", instance="n2"}
        values: 1x90
    alert_rule_test:
      - {alertname: KluisPurgesHeld, eval_time: 10m, exp_alerts: []}
      - alertname: KluisPurgesHeld
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis}
            exp_annotations:
              summary: Scheduled purges are suspended because the nodes' clocks cannot be trusted
              description: Correct the nodes' clocks. If they are already correct, run kluis cluster confirm-time.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluispurgesheld-purges_held
      - {alertname: KluisPurgesHeld, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_purge_overdue_seconds{job="kluis", instance="n1", group="1"}
        values: 60x9 4000x39 60x40
      - series: kluis_raft_is_leader{job="kluis", instance="n1", group="1"}
        values: 1x90
      - series: kluis_purge_overdue_seconds{job="kluis", instance="n2", group="1"}
        values: 4000x90
      - series: kluis_raft_is_leader{job="kluis", instance="n2", group="1"}
        values: 0+0x90
    alert_rule_test:
      - {alertname: KluisPurgesOverdue, eval_time: 10m, exp_alerts: []}
      - alertname: KluisPurgesOverdue
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, group: "1"}
            exp_annotations:
              summary: A purge in group 1 is more than an hour late
              description: Check the nodes' clocks and free disk space.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluispurgesoverdue
      - {alertname: KluisPurgesOverdue, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_webhook_backlog_age_seconds{job="kluis", instance="n1"}
        values: 0+60x30 0+0x60
    alert_rule_test:
      - {alertname: KluisWebhookBacklog, eval_time: 10m, exp_alerts: []}
      - alertname: KluisWebhookBacklog
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis}
            exp_annotations:
              summary: Events wait for delivery to a webhook
              description: The leader's log names the vault. Run kluis webhook list to see the cause.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluiswebhookbacklog
      - {alertname: KluisWebhookBacklog, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_issuer_refreshes_failing{job="kluis", instance="n1"}
        values: 0+0x9 1x39 0+0x40
      - series: kluis_issuer_refreshes_failing{job="kluis", instance="n2"}
        values: 0+0x90
    alert_rule_test:
      - {alertname: KluisIssuerKeysStale, eval_time: 20m, exp_alerts: []}
      - alertname: KluisIssuerKeysStale
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis}
            exp_annotations:
              summary: The keys of a trusted issuer cannot be refreshed
              description: Run kluis trust list to see the issuer and the cause.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisissuerkeysstale-issuer_keys_stale
      - {alertname: KluisIssuerKeysStale, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_backups_failing{job="kluis", instance="n1", group="1"}
        values: 0+0x9 1x39 0+0x40
      - series: kluis_raft_is_leader{job="kluis", instance="n1", group="1"}
        values: 1x90
      - series: kluis_backups_failing{job="kluis", instance="n2", group="1"}
        values: 1x90
      - series: kluis_raft_is_leader{job="kluis", instance="n2", group="1"}
        values: 0+0x90
    alert_rule_test:
      - {alertname: KluisBackupFailed, eval_time: 10m, exp_alerts: []}
      - alertname: KluisBackupFailed
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, group: "1"}
            exp_annotations:
              summary: A scheduled backup in group 1 has failed
              description: Check the leader's log for the vault and the reason, or run kluis vault show.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisbackupfailed-backups_failing
      - {alertname: KluisBackupFailed, eval_time: 70m, exp_alerts: []}

  # The alert continues through a change of leader.
  - interval: 1m
    input_series:
      - series: kluis_lifetime_actions_failing{job="kluis", instance="n1", group="1"}
        values: 0+0x9 2x19 0+0x60
      - series: kluis_lifetime_actions_failing{job="kluis", instance="n2", group="1"}
        values: 0+0x29 2x19 0+0x40
    alert_rule_test:
      - {alertname: KluisLifetimeActionFailing, eval_time: 12m, exp_alerts: []}
      - alertname: KluisLifetimeActionFailing
        eval_time: 31m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, group: "1"}
            exp_annotations:
              summary: A renewal, a key rotation or a revocation list in group 1 fails
              description: Run kluis cluster status to see an object and the cause. The leader's log names them all.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluislifetimeactionfailing-lifetime_actions_failing
      - {alertname: KluisLifetimeActionFailing, eval_time: 70m, exp_alerts: []}

  - interval: 1m
    input_series:
      - series: kluis_backup_overdue_seconds{job="kluis", instance="n1", group="1"}
        values: 600x9 4000x39 600x40
      - series: kluis_raft_is_leader{job="kluis", instance="n1", group="1"}
        values: 1x90
      - series: kluis_backup_overdue_seconds{job="kluis", instance="n2", group="1"}
        values: 4000x90
      - series: kluis_raft_is_leader{job="kluis", instance="n2", group="1"}
        values: 0+0x90
    alert_rule_test:
      - {alertname: KluisBackupMissed, eval_time: 10m, exp_alerts: []}
      - alertname: KluisBackupMissed
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, group: "1"}
            exp_annotations:
              summary: A scheduled backup in group 1 is more than an hour late
              description: Look for a backup that hangs on the leader, or spread the schedules.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisbackupmissed
      - {alertname: KluisBackupMissed, eval_time: 70m, exp_alerts: []}

  # Two replicas count once, and the warning outlasts both the expiry at minute 30 and the loss of a node.
  - interval: 1m
    input_series:
      - series: kluis_expiring{job="kluis", instance="n1", group="1", kind="secret"}
        values: 0+0x9 2x39 0+0x40
      - series: kluis_expiring{job="kluis", instance="n2", group="1", kind="secret"}
        values: 0+0x9 2x29 stale
      - series: kluis_expiring{job="kluis", instance="n1", group="2", kind="secret"}
        values: 0+0x9 1x39 0+0x40
      - series: kluis_expiring{job="kluis", instance="n1", group="1", kind="certificate"}
        values: 0+0x39 1x6 0+0x40
      - series: kluis_expired{job="kluis", instance="n1", group="1", kind="secret"}
        values: 0+0x29 2x19 0+0x40
    alert_rule_test:
      - {alertname: KluisExpiring, eval_time: 10m, exp_alerts: []}
      - alertname: KluisExpiring
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, kind: secret}
            exp_annotations:
              summary: "Items of the kind secret that expire soon or have expired: 3"
              description: Run kluis expiring to see the names. Renew each one, and disable or remove those that are no longer used.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisexpiring-kluisexpired
      - {alertname: KluisExpired, eval_time: 25m, exp_alerts: []}
      - alertname: KluisExpiring
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, kind: secret}
            exp_annotations:
              summary: "Items of the kind secret that expire soon or have expired: 3"
              description: Run kluis expiring to see the names. Renew each one, and disable or remove those that are no longer used.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisexpiring-kluisexpired
      - alertname: KluisExpired
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, kind: secret}
            exp_annotations:
              summary: "Items of the kind secret that have expired: 2"
              description: Run kluis expiring to see the names. Renew each one, and disable or remove those that are no longer used.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisexpiring-kluisexpired
      - {alertname: KluisExpiring, eval_time: 70m, exp_alerts: []}
      - {alertname: KluisExpired, eval_time: 70m, exp_alerts: []}

  # This alert waits an hour, so the faults last from minute 0 to 65. One node with a recent backup is enough.
  - interval: 1m
    input_series:
      - series: kluis_sealed{job="kluis-old", instance="n1"}
        values: 0+0x80
      - series: kluis_cluster_backup_age_seconds{job="kluis-old", instance="n1"}
        values: 100000x65 60x14
      - series: kluis_cluster_backup_age_seconds{job="kluis-old", instance="n2"}
        values: 200000x80
      - series: kluis_sealed{job="kluis-none", instance="n1"}
        values: 0+0x80
      - series: kluis_sealed{job="kluis-none", instance="n2"}
        values: 0+0x80
      - series: kluis_cluster_backup_age_seconds{job="kluis-none", instance="n1"}
        values: _x66 60x14
    alert_rule_test:
      - {alertname: KluisClusterBackupOld, eval_time: 10m, exp_alerts: []}
      - alertname: KluisClusterBackupOld
        eval_time: 63m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis-old}
            exp_annotations:
              summary: kluis-old has no current archive and no cluster backup from the last 26 hours
              description: Run kluis archive run, for example with kluis-archive.service, or check kluis-cluster-backup.service. Vault backups do not contain principals and roles.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisclusterbackupold
          - exp_labels: {severity: warning, job: kluis-none}
            exp_annotations:
              summary: kluis-none has no current archive and no cluster backup from the last 26 hours
              description: Run kluis archive run, for example with kluis-archive.service, or check kluis-cluster-backup.service. Vault backups do not contain principals and roles.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisclusterbackupold
      - {alertname: KluisClusterBackupOld, eval_time: 70m, exp_alerts: []}

  # A replica with an outdated value causes no alert, and a healthy group hides none.
  - interval: 1m
    input_series:
      - series: kluis_archive_lag_seconds{job="kluis", instance="n1", group="1"}
        values: 15x9 300x39 15x40
      - series: kluis_archive_lag_seconds{job="kluis", instance="n2", group="1"}
        values: 900x90
      - series: kluis_archive_lag_seconds{job="kluis", instance="n1", group="0"}
        values: 0+0x90
    alert_rule_test:
      - {alertname: KluisArchiveBehind, eval_time: 15m, exp_alerts: []}
      - alertname: KluisArchiveBehind
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis}
            exp_annotations:
              summary: The archive of kluis is 5m 0s behind
              description: Newer writes would be lost with the cluster. Read the log of kluis archive run, and check its destination.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisarchivebehind
      - {alertname: KluisArchiveBehind, eval_time: 70m, exp_alerts: []}

  # A replica with an outdated value causes no alert, and a healthy group hides none.
  - interval: 1m
    input_series:
      - series: kluis_archiver_silent_seconds{job="kluis", instance="n1", group="1"}
        values: 15x9 300x39 15x40
      - series: kluis_archiver_silent_seconds{job="kluis", instance="n2", group="1"}
        values: 900x90
      - series: kluis_archiver_silent_seconds{job="kluis", instance="n1", group="0"}
        values: 0+0x90
    alert_rule_test:
      - {alertname: KluisArchiverSilent, eval_time: 15m, exp_alerts: []}
      - alertname: KluisArchiverSilent
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis}
            exp_annotations:
              summary: The archiver of kluis has not called for 5m 0s
              description: Check that kluis archive run is running, and read its log. It must reach every region and its destination.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisarchiversilent
      - {alertname: KluisArchiverSilent, eval_time: 70m, exp_alerts: []}

  # A second archiver hides no other, and a broken destination is reported at once.
  - interval: 1m
    input_series:
      - series: kluis_archive_destination_lag_seconds{job="kluis", instance="n1", group="0", archiver="a1", principal="archiver", destination="/srv/archive"}
        values: 300x20
      - series: kluis_archive_destination_lag_seconds{job="kluis", instance="n1", group="0", archiver="b2", principal="trial", destination="/tmp/scratch"}
        values: 0+0x20
      - series: kluis_archive_destination_silent_seconds{job="kluis", instance="n1", group="0", archiver="a1", principal="archiver", destination="/srv/archive"}
        values: 300x20
      - series: kluis_archive_destination_silent_seconds{job="kluis", instance="n1", group="0", archiver="b2", principal="trial", destination="/tmp/scratch"}
        values: 1x20
      - series: kluis_archive_destination_broken{job="kluis", instance="n1", group="0", archiver="a1", principal="archiver", destination="/srv/archive"}
        values: 0+0x4 1x9 0+0x60
      - series: kluis_archive_destination_broken{job="kluis", instance="n1", group="0", archiver="b2", principal="trial", destination="/tmp/scratch"}
        values: 0+0x20
      - series: kluis_archive_lag_seconds{job="kluis", instance="n2", group="1"}
        values: 300x20
    alert_rule_test:
      - alertname: KluisArchiveBehind
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, archiver: a1, principal: archiver, destination: /srv/archive}
            exp_annotations:
              summary: The archive of kluis is 5m 0s behind (archiver a1, principal archiver, destination /srv/archive)
              description: Newer writes would be lost with the cluster. Read the log of kluis archive run, and check its destination.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisarchivebehind
      - alertname: KluisArchiverSilent
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, archiver: a1, principal: archiver, destination: /srv/archive}
            exp_annotations:
              summary: The archiver of kluis has not called for 5m 0s (archiver a1, principal archiver, destination /srv/archive)
              description: Check that kluis archive run is running, and read its log. It must reach every region and its destination.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisarchiversilent
      - {alertname: KluisArchiveBroken, eval_time: 4m, exp_alerts: []}
      - alertname: KluisArchiveBroken
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis, archiver: a1, principal: archiver, destination: /srv/archive}
            exp_annotations:
              summary: The archive of kluis cannot be restored (archiver a1, principal archiver, destination /srv/archive)
              description: The destination is empty, replaced, not mounted or damaged. kluis cluster check gives the reason.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisarchivebroken
      - {alertname: KluisArchiveBroken, eval_time: 16m, exp_alerts: []}
      - {alertname: KluisArchiveBroken, eval_time: 70m, exp_alerts: []}

  # An archive replaces the cluster backup, but not while it is behind, is abandoned or lacks a group.
  - interval: 1m
    input_series:
      - series: kluis_sealed{job="kluis-behind", instance="n1"}
        values: 0+0x80
      - series: kluis_raft_leader_id{job="kluis-behind", instance="n1", group="1"}
        values: 1x80
      - series: kluis_archive_lag_seconds{job="kluis-behind", instance="n1", group="1"}
        values: 300x65 15x14
      - series: kluis_archiver_silent_seconds{job="kluis-behind", instance="n1", group="1"}
        values: 1x80
      - series: kluis_sealed{job="kluis-partial", instance="n1"}
        values: 0+0x80
      - series: kluis_raft_leader_id{job="kluis-partial", instance="n1", group="1"}
        values: 1x80
      - series: kluis_archive_lag_seconds{job="kluis-partial", instance="n1", group="1"}
        values: _x66 15x14
      - series: kluis_archiver_silent_seconds{job="kluis-partial", instance="n1", group="1"}
        values: _x66 1x14
      - series: kluis_raft_leader_id{job="kluis-partial", instance="n1", group="0"}
        values: 1x80
      - series: kluis_archive_lag_seconds{job="kluis-partial", instance="n1", group="0"}
        values: 1x80
      - series: kluis_archiver_silent_seconds{job="kluis-partial", instance="n1", group="0"}
        values: 1x80
      - series: kluis_sealed{job="kluis-silent", instance="n1"}
        values: 0+0x80
      - series: kluis_raft_leader_id{job="kluis-silent", instance="n1", group="1"}
        values: 1x80
      - series: kluis_archive_lag_seconds{job="kluis-silent", instance="n1", group="1"}
        values: 0+0x80
      - series: kluis_archiver_silent_seconds{job="kluis-silent", instance="n1", group="1"}
        values: 300x65 1x14
    alert_rule_test:
      - alertname: KluisClusterBackupOld
        eval_time: 63m
        exp_alerts:
          - exp_labels: {severity: warning, job: kluis-behind}
            exp_annotations:
              summary: kluis-behind has no current archive and no cluster backup from the last 26 hours
              description: Run kluis archive run, for example with kluis-archive.service, or check kluis-cluster-backup.service. Vault backups do not contain principals and roles.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisclusterbackupold
          - exp_labels: {severity: warning, job: kluis-partial}
            exp_annotations:
              summary: kluis-partial has no current archive and no cluster backup from the last 26 hours
              description: Run kluis archive run, for example with kluis-archive.service, or check kluis-cluster-backup.service. Vault backups do not contain principals and roles.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisclusterbackupold
          - exp_labels: {severity: warning, job: kluis-silent}
            exp_annotations:
              summary: kluis-silent has no current archive and no cluster backup from the last 26 hours
              description: Run kluis archive run, for example with kluis-archive.service, or check kluis-cluster-backup.service. Vault backups do not contain principals and roles.
              runbook_url: /usr/share/doc/kluis/deploy/docs/troubleshooting.md#kluisclusterbackupold
      - {alertname: KluisClusterBackupOld, eval_time: 70m, exp_alerts: []}
