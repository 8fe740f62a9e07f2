kluis_proto(kl_proto
  record.proto topology.proto command.proto item.proto move.proto move_progress.proto
  archive.proto peer.proto introduction.proto hsm.proto rpc.proto
  rpc/envelope.proto rpc/shared.proto rpc/vaults.proto rpc/versions.proto rpc/secrets.proto rpc/backups.proto
  rpc/events.proto rpc/audit.proto rpc/keys.proto rpc/certificates.proto rpc/access.proto rpc/cluster.proto
  rpc/regions.proto rpc/moves.proto rpc/seal.proto rpc/health.proto rpc/internal.proto
  rpc/webhooks.proto)

kluis_library(kl_methods methods.c)
target_link_libraries(kl_methods PUBLIC kl_proto)

kluis_library(kl_audit_search audit_match.c audit_search.c)
target_link_libraries(kl_audit_search PUBLIC kl_methods kl_os kl_common)
