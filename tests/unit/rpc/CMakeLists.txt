# Most of these tests run on in-memory groups: fixtures/fake_group.c replaces server/raft.
set(libraries kl_rpc kl_handlers kl_store kl_core kl_crypto kl_auth kl_audit kl_runtime)
foreach(fixture certificate_steps delayed fake_group fixture old_records people vault_file)
  kluis_fixture(rpc_${fixture} fixtures/${fixture}.c LINK kl_rpc)
endforeach()

kluis_unit(test_rpc test_parts.c test_reasons.c test_vaults.c objects/test_objects.c objects/test_secrets.c test_backup.c test_vault_backup.c test_events.c objects/test_versions.c test_dispatch.c test_read.c
           test_moved.c test_move_carry.c test_costs.c test_cluster.c test_upgrade.c test_names.c objects/test_tags.c objects/test_newest.c
           test_leader.c test_regions.c test_relay.c test_front_end.c test_server.c test_tally.c LINK rpc_old_records rpc_fixture rpc_fake_group ${libraries})
# Work that spans two groups, with the part that finishes it.
kluis_unit(test_rpc_spans test_spans.c ${PROJECT_SOURCE_DIR}/server/retention/vault_reconciler.c
           LINK rpc_fixture rpc_fake_group ${libraries})
kluis_unit(test_rpc_throttle test_fair.c test_throttle.c LINK rpc_fixture rpc_fake_group rpc_people ${libraries})
kluis_unit(test_rpc_torture test_torture.c fixtures/fake_pool.c LINK rpc_fixture rpc_fake_group ${libraries})
# Over a real group of one node.
kluis_unit(test_rpc_group test_group.c LINK ${libraries} kl_raft)
kluis_unit(test_rpc_keys objects/test_keys.c objects/test_key_spelling.c objects/test_certificates.c LINK rpc_fixture rpc_fake_group ${libraries})
kluis_unit(test_rpc_identity access/test_identity.c access/test_logins.c access/test_password.c access/test_revoke.c access/test_permissions.c access/test_foreign.c access/test_emergency.c test_revocations.c
           LINK rpc_fixture rpc_fake_group rpc_people jwt_fixture ${libraries})
kluis_unit(test_rpc_records test_records.c test_record_search.c LINK rpc_fixture rpc_fake_group rpc_people ${libraries})
kluis_unit(test_rpc_namesakes access/test_namesakes.c access/test_listings.c fixtures/namesakes.c
           LINK rpc_fixture rpc_fake_group rpc_people jwt_fixture ${libraries})
kluis_unit(test_rpc_lifetimes
  objects/test_lifetimes.c objects/test_chain_end.c objects/test_issuing.c objects/test_wrong_clocks.c
  ${PROJECT_SOURCE_DIR}/server/retention/lifetime_runner.c
  ${PROJECT_SOURCE_DIR}/server/retention/due_queue.c ${PROJECT_SOURCE_DIR}/server/recover/restore_authorities.c LINK rpc_fixture rpc_fake_group rpc_delayed rpc_certificate_steps ${libraries})
kluis_unit(test_rpc_certificate_rules objects/test_exportable.c objects/test_certificate_names.c LINK rpc_fixture rpc_fake_group rpc_certificate_steps ${libraries})
kluis_unit(test_rpc_restores test_backup_races.c objects/test_inherited.c
           LINK rpc_fixture rpc_fake_group rpc_people rpc_certificate_steps rpc_vault_file ${libraries})
kluis_unit(test_rpc_access access/test_confirm.c access/test_grants.c access/test_signing_keys.c
           LINK rpc_fixture rpc_fake_group rpc_people rpc_certificate_steps ${libraries})
kluis_unit(test_rpc_pending objects/test_pending.c LINK rpc_fixture rpc_fake_group rpc_delayed rpc_certificate_steps ${libraries})
kluis_unit(test_rpc_roles access/test_roles.c access/test_purge_table.c access/test_written.c LINK rpc_old_records rpc_fixture rpc_fake_group rpc_people ${libraries})
target_compile_definitions(test_rpc_roles PRIVATE KLUIS_SOURCE_DIR="${PROJECT_SOURCE_DIR}")
kluis_unit(test_rpc_guards access/test_guards.c access/test_deployed.c access/test_firewall.c access/test_groups.c access/test_external_groups.c access/test_waiting.c LINK rpc_fixture rpc_fake_group rpc_people rpc_delayed jwt_fixture ${libraries})
