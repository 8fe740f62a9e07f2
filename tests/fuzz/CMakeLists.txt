# Fuzz targets: fuzz_NAME.c defines LLVMFuzzerTestOneInput. With KLUIS_FUZZ=ON (clang) each is a
# libFuzzer program; otherwise a program that replays its corpus, with mutations of every input.
# Either is a test (label fuzz). The seeds are in corpus/NAME, and libFuzzer also takes the words of
# dictionaries/NAME.dict. tests/fuzzing.md describes the targets and the longer campaigns.
function(kluis_fuzz name)
  cmake_parse_arguments(arg "" "CUTS;MUTATIONS" "LINK;SOURCES" ${ARGN})
  set(corpus ${CMAKE_CURRENT_SOURCE_DIR}/corpus/${name})
  if(KLUIS_FUZZ)
    kluis_program(fuzz_${name} fuzz_${name}.c ${arg_SOURCES})
    target_link_options(fuzz_${name} PRIVATE -fsanitize=fuzzer)
    # New inputs go to a directory of the build tree, the corpus is only read.
    set(found ${CMAKE_CURRENT_BINARY_DIR}/found/${name})
    file(MAKE_DIRECTORY ${found})
    set(dictionary ${CMAKE_CURRENT_SOURCE_DIR}/dictionaries/${name}.dict)
    if(EXISTS ${dictionary})
      set(options -dict=${dictionary})
    endif()
    add_test(NAME fuzz_${name} COMMAND fuzz_${name} -max_total_time=8 -timeout=20 -rss_limit_mb=2048 ${options}
                                       -print_final_stats=1 ${found} ${corpus})
  else()
    kluis_program(fuzz_${name} fuzz_${name}.c ${arg_SOURCES})
    target_link_libraries(fuzz_${name} PRIVATE fuzz_replay)
    if(arg_MUTATIONS)
      list(APPEND options -n ${arg_MUTATIONS})
    endif()
    if(arg_CUTS)
      list(APPEND options -c ${arg_CUTS})
    endif()
    add_test(NAME fuzz_${name} COMMAND fuzz_${name} ${options} ${corpus})
  endif()
  target_link_libraries(fuzz_${name} PRIVATE ${arg_LINK})
  set_tests_properties(fuzz_${name} PROPERTIES LABELS fuzz TIMEOUT 300)
endfunction()

add_library(fuzz_replay OBJECT replay_main.c)
kluis_flags(fuzz_replay)

kluis_fuzz(frame LINK kl_net)
kluis_fuzz(proxy LINK kl_common)
kluis_fuzz(time LINK kl_os kl_common)
kluis_fuzz(destination LINK kl_archive)
kluis_fuzz(command LINK kl_core kl_store)
kluis_fuzz(entry LINK kl_core kl_store)
kluis_fuzz(record LINK kl_core kl_store)
kluis_fuzz(peer LINK kl_raft)
kluis_fuzz(share LINK kl_crypto)
kluis_fuzz(blob LINK kl_crypto)
kluis_fuzz(box LINK kl_crypto)
kluis_fuzz(recovery LINK kl_crypto)
# These look for primes and derive keys: fewer of each.
kluis_fuzz(key MUTATIONS 200 LINK kl_crypto)
kluis_fuzz(certificate MUTATIONS 200 LINK kl_crypto)
kluis_fuzz(audit LINK kl_audit)
kluis_fuzz(config LINK kl_config)
kluis_fuzz(migrate LINK kl_cli)
kluis_fuzz(jmespath LINK kl_cli)
kluis_fuzz(import LINK kl_cli)
kluis_fuzz(fill LINK kl_cli)
kluis_fuzz(member LINK kl_cli)
kluis_fuzz(identity LINK kl_cli)
kluis_fuzz(jwt LINK kl_auth)
kluis_fuzz(template LINK kl_gateway)
# Over a group in memory, as the unit tests of server/rpc.
kluis_fuzz(call LINK rpc_fake_group)
kluis_fuzz(archive LINK rpc_fake_group)
kluis_fuzz(http LINK kl_gateway)
# Over stand-ins for the server and the dispatcher.
kluis_fuzz(https LINK kl_gateway)
target_link_options(fuzz_https PRIVATE
  -Wl,--wrap=kl_dispatch_knows_token,--wrap=kl_dispatch_message,--wrap=kl_pool_submit,--wrap=kl_authority_ids)

# The ports of a node, from the first byte of a connection on. The harness gives libFuzzer no feedback, so that it
# keeps only the inputs that do something new in the product.
kluis_fixture(fuzz_wire harness/script.c harness/wire.c LINK kl_crypto kl_net kl_runtime)
target_link_options(fuzz_wire INTERFACE
  LINKER:--wrap=SSL_do_handshake,--wrap=SSL_read,--wrap=SSL_write,--wrap=SSL_get_error,--wrap=kl_tls_peer_node
  LINKER:--wrap=kl_listener_new,--wrap=kl_listener_port,--wrap=kl_listener_free,--wrap=kl_os_thread_start)
kluis_fixture(fuzz_cluster harness/cluster.c harness/identities.c LINK kl_http kl_rpc kl_store)
target_link_options(fuzz_cluster INTERFACE
  LINKER:--wrap=kl_real_clock,--wrap=kl_real_entropy,--wrap=EVP_PBE_scrypt
  LINKER:--wrap=kl_pool_submit,--wrap=sem_wait,--wrap=kl_peers_call)
if(KLUIS_FUZZ)
  target_compile_options(fuzz_wire PRIVATE -fno-sanitize=fuzzer-no-link)
  target_compile_options(fuzz_cluster PRIVATE -fno-sanitize=fuzzer-no-link)
endif()
set(cluster fuzz_wire fuzz_cluster rpc_fixture rpc_fake_group rpc_people)

kluis_fuzz(https_port CUTS 8 MUTATIONS 16 LINK ${cluster} kl_gateway)
target_link_options(fuzz_https_port PRIVATE LINKER:--wrap=kl_http_server_new,--wrap=kl_http_answer)
kluis_fuzz(rpc_port CUTS 8 MUTATIONS 16 LINK ${cluster})
kluis_fuzz(metrics_port CUTS 8 MUTATIONS 16 SOURCES ${PROJECT_SOURCE_DIR}/server/node/metrics/monitor.c LINK ${cluster} kl_metrics)
target_link_options(fuzz_metrics_port PRIVATE LINKER:--wrap=kl_http_listener_new,--wrap=kl_http_listener_start)
kluis_fuzz(peer_port CUTS 32 MUTATIONS 50 LINK fuzz_wire kl_peers)
kluis_fuzz(tls CUTS 8 MUTATIONS 16 LINK fuzz_wire)
