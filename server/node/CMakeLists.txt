kluis_library(kl_node
  credentials.c next_start.c node.c node_audit.c node_calls.c node_clock.c node_groups.c node_hsm.c node_keys.c
  node_peers.c node_tasks.c node_topology.c node_view.c proxies.c reload.c
  checks/command.c checks/conditions.c checks/findings.c checks/self_check.c checks/start.c checks/system.c
  datadir/cluster_file.c datadir/datadir.c datadir/later_recovery.c datadir/recoveries.c datadir/regions.c
  datadir/temporary.c
  dev/dev.c dev/dev_access.c
  membership/agreement.c membership/join.c membership/join_member.c membership/level.c membership/members.c
  membership/membership.c
  metrics/disk_scan.c metrics/expiry_count.c metrics/expiry_scan.c metrics/group_metrics.c metrics/health.c
  metrics/monitor.c metrics/node_metrics.c metrics/problems.c
  tasks/disk_share.c tasks/env.c tasks/runner.c tasks/watchdog.c
  tasks/backups/backup_age.c tasks/backups/backup_files.c tasks/backups/backup_review.c tasks/backups/backups.c
  tasks/backups/program.c
  tasks/issuers/issuer_lookup.c tasks/issuers/issuers.c tasks/issuers/redeemer.c
  tasks/keyring/rotation.c tasks/keyring/seal_manager.c
  tasks/reconciler/reconciler.c tasks/reconciler/reconciler_clock.c tasks/reconciler/reconciler_levels.c
  tasks/reconciler/reconciler_members.c
  tasks/topology/copies.c tasks/topology/moves.c tasks/topology/replicas.c tasks/topology/topology_driver.c
  tasks/webhooks/webhook_post.c tasks/webhooks/webhook_queue.c tasks/webhooks/webhooks.c
  verifier/compare.c verifier/resurrected.c verifier/verifier.c)
target_link_libraries(kl_node PUBLIC kl_os kl_config kl_rpc kl_gateway kl_handlers kl_retention kl_peers kl_raft kl_store kl_crypto
                                     kl_audit kl_metrics kl_hsm)
