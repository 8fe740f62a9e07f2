kluis_library(kl_core
  entry.c backup_fence.c backups.c calendar.c level.c lifetime.c
  apply/apply.c apply/backup.c apply/check.c apply/clock.c apply/metadata.c apply/moves.c
  apply/expiry.c apply/guard.c apply/item.c apply/node.c
  apply/object.c apply/pending.c apply/policy.c apply/purge.c apply/requests.c apply/restore.c apply/rewrap.c
  apply/stage.c apply/topology.c apply/vault.c apply/version.c
  move/batch.c move/departed.c move/events.c move/expiring.c move/fence.c
  move/gate.c move/kinds.c move/next.c move/records.c move/steps.c move/table.c
  query/due.c query/list.c query/query.c query/resurrected.c query/size.c query/topology.c
  records/conditions.c records/events.c records/feed.c
  records/firewall.c records/object.c records/store_keys.c records/tags.c records/txn.c
  records/txn_scan.c records/usage.c records/version.c records/webhooks.c records/wrapped.c
  records/item_kind.c apply/cleanup.c query/expired.c)
target_link_libraries(kl_core PUBLIC kl_common kl_proto)
