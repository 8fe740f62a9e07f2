kluis_library(kl_recover
  archive_keys.c arguments.c chain_check.c extract.c extract_backup.c extract_commands.c
  recover.c recover_archive.c recover_files.c recover_plan.c replay.c replay_cluster.c
  restore.c restore_archive.c restore_authorities.c restore_file.c restore_nodes.c restore_source.c
  restore_topology.c restore_warnings.c saved_cluster.c scratch_cluster.c scratch_dir.c settle_moves.c
  withdrawals/backups.c withdrawals/certificates.c withdrawals/comparison.c withdrawals/keys.c
  withdrawals/objects.c withdrawals/principals.c withdrawals/releases.c withdrawals/roles.c
  withdrawals/vaults.c withdrawals/withdrawals.c)
target_link_libraries(kl_recover PUBLIC kl_os kl_node kl_raft kl_crypto kl_store kl_audit kl_archive kl_moves)
