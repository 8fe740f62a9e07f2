kluis_library(kl_peers
  introduction.c peers_address.c
  peers.c peers_calls.c peers_handshake.c peers_incarnation.c peers_incarnation_writer.c peers_link.c peers_refusal.c)
target_link_libraries(kl_peers PUBLIC kl_os kl_net kl_proto kl_runtime PRIVATE OpenSSL::Crypto)
