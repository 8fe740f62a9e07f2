kluis_library(kl_node
  agreement.c credentials.c datadir.c dev.c dev_access.c level.c members.c membership.c next_start.c node.c
  node_audit.c node_calls.c node_clock.c node_groups.c node_hsm.c node_keys.c node_peers.c node_topology.c node_view.c proxies.c
  node_tasks.c redeemer.c regions.c
  cluster_file.c join.c join_member.c later_recovery.c recoveries.c reload.c temporary.c
  checks/command.c checks/conditions.c checks/findings.c checks/self_check.c checks/start.c checks/system.c
  metrics/disk_scan.c metrics/group_metrics.c metrics/health.c metrics/monitor.c metrics/node_metrics.c
  metrics/expiry_count.c metrics/expiry_scan.c metrics/problems.c
  tasks/backup_age.c tasks/backup_review.c tasks/disk_share.c
  tasks/backup_files.c tasks/backups.c tasks/copies.c tasks/issuer_lookup.c tasks/issuers.c tasks/moves.c
  tasks/program.c tasks/reconciler.c tasks/replicas.c tasks/rotation.c tasks/seal_manager.c tasks/topology_driver.c
  tasks/env.c tasks/reconciler_clock.c tasks/reconciler_levels.c tasks/reconciler_members.c tasks/runner.c
  tasks/watchdog.c tasks/webhook_post.c tasks/webhook_queue.c tasks/webhooks.c
  verifier/compare.c verifier/resurrected.c verifier/verifier.c)
target_link_libraries(kl_node PUBLIC kl_os kl_config kl_rpc kl_gateway kl_handlers kl_retention kl_peers kl_raft kl_store kl_crypto
                                     kl_audit kl_metrics kl_hsm)
