kluis_library(kl_net_fixture net_fixture.c)
target_link_libraries(kl_net_fixture PUBLIC kl_test kl_net kl_crypto)

kluis_unit(test_net test_assembler.c test_conn.c test_guard.c test_hostile.c test_proxy.c test_tls.c
           test_tls_policy.c LINK kl_net_fixture)
# Ends connections while they are being made.
kluis_unit(test_publish test_publish.c LINK kl_net_fixture)
target_link_options(test_publish PRIVATE -Wl,--wrap=kl_net_add)
# Behaviour that differs between versions of nng.
kluis_unit(test_nng test_nng.c LINK kl_net_fixture)
target_link_options(test_nng PRIVATE -Wl,--wrap=nng_aio_cancel -Wl,--wrap=nng_stream_dialer_dial)
# The sockets for addresses that nng refuses.
kluis_unit(test_socket test_socket.c LINK kl_net_fixture)
target_link_options(test_socket PRIVATE -Wl,--wrap=nng_stream_listener_alloc -Wl,--wrap=nng_stream_dialer_dial)
# The connection sets of libkluis.
kluis_unit(test_client_set test_client_set.c LINK kl_net_fixture)
target_link_options(test_client_set PRIVATE -Wl,--wrap=getaddrinfo)
# The client listener over the dispatcher's fixture.
kluis_unit(test_known test_known.c LINK rpc_fixture rpc_fake_group kl_net_fixture kl_rpc kl_handlers
           kl_store kl_core kl_crypto kl_auth kl_audit kl_runtime)
kluis_unit(test_peers test_handshake.c peers_fixture.c test_peers_incarnation.c test_peers.c LINK kl_net_fixture kl_peers kl_proto)
kluis_unit(test_peer_names peers_fixture.c test_peer_names.c LINK kl_net_fixture kl_peers kl_proto ${CMAKE_DL_LIBS})

# Measures round trips; run by hand.
kluis_program(net_perf net_perf.c)
target_link_libraries(net_perf PRIVATE kl_net_fixture)
