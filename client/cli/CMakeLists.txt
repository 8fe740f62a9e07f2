pkg_check_modules(JANSSON REQUIRED IMPORTED_TARGET jansson)
pkg_check_modules(SMARTCOLS REQUIRED IMPORTED_TARGET smartcols)
pkg_check_modules(YAML REQUIRED IMPORTED_TARGET yaml-0.1)

# The libraries are listed from the bottom up; each uses only those above it in this file.
kluis_library(kl_cli_base util/base.c util/suggest.c)
target_link_libraries(kl_cli_base PUBLIC PkgConfig::JANSSON)

kluis_library(kl_jmespath jmespath/eval.c jmespath/functions.c jmespath/lex.c jmespath/parse.c jmespath/value.c)
target_link_libraries(kl_jmespath PUBLIC kl_cli_base kl_common m)

# Utilities and output formats. They know neither the command table nor any command.
kluis_library(kl_cli_support
  output/found.c output/print.c output/progress.c output/query.c output/rows.c output/serialize.c
  util/args.c util/file_options.c util/files.c util/memory.c util/messages.c util/prompt.c util/text_encoding.c
  util/terminal.c util/times.c util/values.c)
target_link_libraries(kl_cli_support PUBLIC kl_os kl_jmespath kl_client kl_common PkgConfig::SMARTCOLS)

kluis_library(kl_cli
  commands.c complete.c configure.c errors.c help.c hints.c options.c parse.c query_fields.c run.c
  session.c settings.c shells.c verbose.c version.c
  access/az_env.c access/browser_login.c access/group.c access/login.c access/principal.c
  access/report.c access/role.c access/trust.c
  agent/agent.c agent/config.c agent/content.c agent/install.c agent/process.c agent/supervise.c agent/watch.c
  archive/archiver.c archive/chain.c archive/chain_reader.c archive/chain_writer.c archive/inspect.c archive/list.c
  archive/retire.c archive/run.c archive/spool.c archive/verify.c archive/watch.c
  backup/backup.c backup/cluster_backup.c backup/job.c backup/recovery.c backup/rehearse.c
  backup/object_backup.c backup/origin.c backup/prune.c backup/restore_objects.c backup/run.c
  agent/certificate.c agent/exec.c agent/family.c agent/pid_file.c agent/template.c bulk/member.c bulk/spellings.c
  bulk/dotenv.c bulk/folder.c bulk/items.c bulk/naming.c bulk/secret_file.c bulk/template.c
  bulk/transfer.c bulk/variables.c
  bulk/foreign.c bulk/properties.c bulk/records.c bulk/yaml.c
  cluster/audit.c cluster/audit_search.c cluster/check.c
  cluster/cluster.c cluster/health_summary.c cluster/member_view.c cluster/members.c
  cluster/copies.c cluster/move.c cluster/region.c cluster/seal.c cluster/status.c cluster/waiting.c
  identity/identity.c identity/request.c
  migrate/azure.c migrate/copy.c migrate/kv.c migrate/run.c migrate/source.c migrate/target.c
  migrate/kv_connection.c migrate/token.c
  objects/certificate.c objects/contacts.c objects/encodings.c objects/ids.c objects/key.c objects/key_use.c
  objects/purge_approvals.c objects/revoke.c
  objects/object.c objects/object_json.c objects/policy_json.c objects/secret.c objects/version.c
  rollback/apply.c rollback/history.c rollback/leftovers.c rollback/plan.c rollback/report.c
  rollback/rollback.c rollback/workers.c
  rpc/pages.c rpc/relay.c rpc/requests.c
  vaults/access_policy.c vaults/events.c vaults/purge_status.c vaults/vault.c vaults/walk.c
  vaults/expiring.c vaults/webhooks.c)
target_link_libraries(kl_cli PUBLIC kl_cli_support OpenSSL::Crypto kl_fetch kl_http_listener kl_json kl_proto)
target_link_libraries(kl_cli PRIVATE kl_archive kl_audit_search kl_commit PkgConfig::YAML)

kluis_program(kluis main.c)
target_link_libraries(kluis PRIVATE kl_cli)
install(TARGETS kluis DESTINATION ${CMAKE_INSTALL_BINDIR})

# Generates client/docs/command-reference.md and parts of deploy/man/kluis.1 from the command table. It is not installed.
kluis_program(kluis-reference reference/main.c reference/markdown.c reference/mdoc.c reference/shared.c)
target_link_libraries(kluis-reference PRIVATE kl_cli)
add_custom_target(update-reference COMMAND kluis-reference --write ${PROJECT_SOURCE_DIR} VERBATIM)
