kluis_library(kl_node agreement.c backups.c credentials.c datadir.c dev.c figures.c figures_groups.c level.c members.c
              membership.c monitor.c next_start.c node.c node_calls.c node_clock.c node_hsm.c node_keys.c node_peers.c program.c rotation.c warden.c
              health.c regions.c steward.c survey.c verifier.c verifier_compare.c
              verifier_strays.c trouble.c)
target_link_libraries(kl_node PUBLIC kl_config kl_rpc kl_gateway kl_handlers kl_retention kl_peers kl_raft kl_store kl_crypto
                                     kl_audit kl_metrics kl_hsm)
