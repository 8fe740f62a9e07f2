kluis_library(kl_handlers
  check.c command.c convert.c guards.c internal.c items.c page.c route_check.c routes.c
  scan_budget.c
  access/access_policies.c access/effective.c access/groups.c access/report.c
  access/credential_removal.c
  access/login.c access/orphans.c access/principal_credentials.c access/principals.c
  access/role_assignments.c access/role_definitions.c access/signing_keys.c access/sso.c
  access/subscriptions.c access/trust.c
  backup/archive.c backup/archive_report.c backup/archivers.c backup/item_secret.c backup/origin.c
  backup/check.c backup/cluster_backup.c backup/fence.c backup/prune.c backup/read.c backup/recovery.c backup/restore.c
  backup/original.c backup/restore_settings.c backup/vault_writer.c
  backup/restore_object.c backup/revocations.c backup/settings.c
  certificates/authority.c
  certificates/certificates.c certificates/issuers.c certificates/pending.c certificates/policy.c
  certificates/requests.c
  certificates/crl.c certificates/crl_inherit.c certificates/crl_item.c certificates/revoke.c
  certificates/chain_end.c certificates/copies.c certificates/restored_keys.c certificates/same_key.c
  cluster/clock.c cluster/cluster.c cluster/digest.c cluster/discovery.c cluster/health.c cluster/members.c
  cluster/archive_status.c cluster/check.c cluster/check_node.c cluster/findings.c cluster/relay.c cluster/reseal_checks.c cluster/sites.c
  cluster/lost_region.c cluster/regions.c cluster/rewrap.c cluster/seal.c cluster/upgrade.c
  keys/key_hsm.c keys/key_use.c keys/keys.c keys/lifetime_actions.c keys/lifetimes.c
  moves/copies.c moves/groups.c moves/moves.c
  objects/backup.c objects/objects.c objects/order.c objects/read.c objects/secrets.c objects/versions.c
  objects/search.c objects/write.c
  vaults/audit.c vaults/create.c vaults/event_names.c vaults/events.c vaults/purge.c vaults/purge_approvals.c vaults/vaults.c
  vaults/firewall.c vaults/list_skip.c vaults/webhooks.c vaults/written.c)
target_link_libraries(kl_handlers PUBLIC kl_fetch kl_core kl_crypto kl_hsm kl_audit kl_auth kl_identity kl_moves kl_raft kl_proto kl_topology)
