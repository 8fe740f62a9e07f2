kluis_library(kl_recover recover.c recover_archive.c recover_files.c recover_plan.c restore.c restore_authorities.c restore_file.c restore_topology.c
              restore_nodes.c restore_warnings.c chain_check.c replay.c restore_source.c saved_cluster.c arguments.c
              archive_keys.c replay_cluster.c restore_archive.c settle_moves.c scratch_cluster.c scratch_dir.c)
target_sources(kl_recover PRIVATE withdrawals/withdrawals.c withdrawals/comparison.c withdrawals/principals.c
               withdrawals/roles.c withdrawals/vaults.c withdrawals/certificates.c withdrawals/backups.c withdrawals/keys.c)
target_sources(kl_recover PRIVATE withdrawals/releases.c)
target_sources(kl_recover PRIVATE extract.c extract_backup.c extract_commands.c)
target_link_libraries(kl_recover PUBLIC kl_os kl_node kl_raft kl_crypto kl_store kl_audit kl_archive kl_moves)
