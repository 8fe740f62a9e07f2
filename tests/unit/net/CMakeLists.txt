kluis_library(kl_net_fixture net_fixture.c)
target_link_libraries(kl_net_fixture PUBLIC kl_test kl_net kl_crypto)

kluis_unit(unit_net assembler_test.c conn_test.c guard_test.c hostile_test.c tls_test.c LINK kl_net_fixture)
# Ends connections while they are being made.
kluis_unit(unit_publish publish_test.c LINK kl_net_fixture)
target_link_options(unit_publish PRIVATE -Wl,--wrap=kl_net_add)
# Behaviour that differs between versions of nng.
kluis_unit(unit_nng nng_test.c LINK kl_net_fixture)
target_link_options(unit_nng PRIVATE -Wl,--wrap=nng_aio_cancel -Wl,--wrap=nng_stream_dialer_dial)
# The client listener over the dispatcher's fixture.
kluis_unit(unit_known known_test.c ../rpc/fixture.c ../rpc/fake_group.c LINK kl_net_fixture kl_rpc kl_handlers
           kl_store kl_core kl_crypto kl_auth kl_audit kl_runtime)
kluis_unit(unit_peers greeting_test.c peers_fixture.c peers_lives_test.c peers_test.c LINK kl_net_fixture kl_peers kl_proto)

# Measures round trips; run by hand.
kluis_program(net_perf net_perf.c)
target_link_libraries(net_perf PRIVATE kl_net_fixture)
