# Defines the tests that run real kluisd processes. kluis_cluster_test(NAME sources...) adds a test
# program that uses the cluster harness. With TIMED PATTERN, the matching cases assert time limits. They
# form the test NAME_timed, which runs alone.
kluis_library(kl_harness harness/harness.c harness/harness_ask.c harness/harness_config.c harness/scan.c
              harness/shell.c harness/tokens.c harness/workload.c)
target_link_libraries(kl_harness PUBLIC kl_client kl_proto kl_checker kl_byok kl_softhsm)

function(kluis_cluster_test name)
  cmake_parse_arguments(arg "" "TIMED" "" ${ARGN})
  kluis_program(${name} ${arg_UNPARSED_ARGUMENTS})
  target_link_libraries(${name} PRIVATE kl_harness kl_checker kl_test)
  add_dependencies(${name} kluisd kluis)
  if(arg_TIMED)
    add_test(NAME ${name}_timed COMMAND ${name} ${arg_TIMED})
    set_tests_properties(${name}_timed PROPERTIES TIMEOUT 600 LABELS cluster RUN_SERIAL ON)
    add_test(NAME ${name} COMMAND ${name} * ${arg_TIMED})
  else()
    add_test(NAME ${name} COMMAND ${name})
  endif()
  set_tests_properties(${name} PROPERTIES TIMEOUT 600 LABELS cluster)
endfunction()

kluis_cluster_test(test_failover test_failover.c)
kluis_cluster_test(test_regions test_regions.c)
kluis_cluster_test(test_reads test_reads.c)
kluis_cluster_test(test_permissions security/test_permissions.c security/partitions.c TIMED permissions.times)
kluis_cluster_test(test_token_key security/test_token_key.c)
kluis_cluster_test(test_faults test_faults.c)
kluis_cluster_test(test_copies backup/test_copies.c)
kluis_cluster_test(test_resurrected test_resurrected.c)
target_link_libraries(test_resurrected PRIVATE kl_store)
kluis_cluster_test(test_disk test_disk.c)
kluis_cluster_test(test_stalled_storage test_stalled_storage.c)
kluis_cluster_test(test_health test_health.c)
target_link_libraries(test_health PRIVATE kl_crypto kl_common)
kluis_cluster_test(test_problems test_problems.c)
target_link_libraries(test_problems PRIVATE kl_store)
kluis_cluster_test(test_log test_log.c)
kluis_cluster_test(test_recover backup/test_recover.c)
kluis_cluster_test(test_members test_members.c)
add_dependencies(test_members kluis)
kluis_cluster_test(test_operator test_operator.c)
kluis_cluster_test(test_removed_nodes security/test_removed_nodes.c)
target_link_libraries(test_removed_nodes PRIVATE kl_net kl_proto)
kluis_cluster_test(test_recovery backup/test_recovery.c)
kluis_cluster_test(test_hostile security/test_hostile.c)
target_link_libraries(test_hostile PRIVATE kl_crypto kl_common)
kluis_cluster_test(test_unauthenticated security/test_unauthenticated.c)
kluis_cluster_test(test_commands test_commands.c)
kluis_cluster_test(test_clocks test_clocks.c)
kluis_cluster_test(test_start test_start.c)
kluis_cluster_test(test_maintenance test_maintenance.c)
kluis_cluster_test(test_vault_backup backup/test_vault_backup.c)
kluis_cluster_test(test_cluster_backup backup/test_cluster_backup.c)
kluis_cluster_test(test_backup_keys backup/test_backup_keys.c)
kluis_cluster_test(test_outcomes test_outcomes.c)
kluis_cluster_test(test_drill_all_lost backup/test_drill_all_lost.c) # also: deploy/drill all-lost
kluis_cluster_test(test_abandoned backup/test_abandoned.c)
kluis_cluster_test(test_events test_events.c)
kluis_cluster_test(test_cache test_cache.c harness/service.c)
kluis_cluster_test(test_schedule backup/test_schedule.c)
kluis_cluster_test(test_watch test_watch.c)
target_compile_definitions(test_watch PRIVATE SERVED="${CMAKE_CURRENT_SOURCE_DIR}/served")
kluis_cluster_test(test_shred security/test_shred.c)
target_link_libraries(test_shred PRIVATE kl_store kl_core)
kluis_cluster_test(test_diverged test_diverged.c)
target_link_libraries(test_diverged PRIVATE kl_store)
kluis_cluster_test(test_leak security/test_leak.c)
target_link_libraries(test_leak PRIVATE kl_identity kl_store)
target_compile_definitions(test_leak PRIVATE SEAL_PAGE="${PROJECT_SOURCE_DIR}/deploy/docs/seal.md")
kluis_cluster_test(test_level test_level.c)
kluis_cluster_test(test_seal security/test_seal.c)
target_link_libraries(test_seal PRIVATE kl_crypto kl_softhsm)
kluis_cluster_test(test_key_material security/test_key_material.c)
target_link_libraries(test_key_material PRIVATE kl_byok kl_softhsm)
kluis_cluster_test(test_hsm_keys security/test_hsm_keys.c)
target_link_libraries(test_hsm_keys PRIVATE kl_byok kl_softhsm)
kluis_cluster_test(test_certificates test_certificates.c)
target_link_libraries(test_certificates PRIVATE kl_crypto kl_common)

# kill -9, SIGSTOP and restarts for as long as one likes: tests/run --soak.
kluis_program(kluis-chaos chaos.c)
target_link_libraries(kluis-chaos PRIVATE kl_harness kl_checker kl_test)
add_dependencies(kluis-chaos kluisd)

# Writes while a node is killed, and the count of what became of them: deploy/demo.
kluis_program(kluis-load load.c)
target_link_libraries(kluis-load PRIVATE kl_client)
add_test(NAME test_load COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/test_load $<TARGET_FILE:kluisd>
                                $<TARGET_FILE:kluis> $<TARGET_FILE:kluis-load>)
set_tests_properties(test_load PROPERTIES TIMEOUT 120 LABELS cluster)

# Three nodes, asked through the command line and over HTTPS.
foreach(script access_report
               audit_repeats audit_search
               backup_status ca_change certificate_chains containment disasters drained emergency
               expiring firewall followers forwarding issuers joining limits move_carry neighbours
               removed_credential replacements restores revocation revocation_model rollback_model rollback routing
               shared_ports starting topology webhooks)
  add_test(NAME ${script} COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/test_${script}.py
                                  $<TARGET_FILE:kluisd> $<TARGET_FILE:kluis>)
  set_tests_properties(${script} PROPERTIES TIMEOUT 900 LABELS cluster SKIP_RETURN_CODE 77)
endforeach()

# libkluis in a process that forks, exits or unloads it. The allocator of gcc 12's AddressSanitizer is not safe across
# fork() while other threads allocate, so a build with sanitizers leaves out the cases that provoke that.
kluis_program(host_process host_process.c)
target_link_libraries(host_process PRIVATE kl_client kl_test ${CMAKE_DL_LIBS})
target_compile_definitions(host_process PRIVATE KLUIS_SHARED_LIBRARY="$<TARGET_FILE:kluis_shared>")
add_dependencies(host_process kluis_shared)
set(host_cases fork.* close.* exiting.*)
if(NOT KLUIS_SANITIZE)
  list(APPEND host_cases busy.* ending.*)
endif()
add_test(NAME host_process COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/test_host_process.py $<TARGET_FILE:kluisd>
         $<TARGET_FILE:kluis> $<TARGET_FILE:host_process> ${host_cases})
set_tests_properties(host_process PROPERTIES TIMEOUT 600 LABELS cluster)

add_test(NAME memory COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/security/test_memory.py $<TARGET_FILE:kluisd>
                             $<TARGET_FILE:kluis>)
set_tests_properties(memory PROPERTIES TIMEOUT 600 LABELS cluster)

add_test(NAME moves COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/test_moves.py $<TARGET_FILE:kluisd>
                            $<TARGET_FILE:kluis> ${SOFTHSM_MODULE})
set_tests_properties(moves PROPERTIES TIMEOUT 600 LABELS cluster)

add_test(NAME backups COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/test_backups.py
                              $<TARGET_FILE:kluisd> $<TARGET_FILE:kluis> ${SOFTHSM_MODULE})
set_tests_properties(backups PROPERTIES TIMEOUT 600 LABELS cluster)

add_test(NAME last_copy COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/test_last_copy.py
                                $<TARGET_FILE:kluisd> $<TARGET_FILE:kluis>)
set_tests_properties(last_copy PROPERTIES TIMEOUT 600 LABELS cluster)

# Sanitizers replace the allocator that these tests examine.
kluis_program(test_heap test_heap.c)
target_link_libraries(test_heap PRIVATE kl_runtime kl_test)
if(NOT KLUIS_SANITIZE)
  set(program $<TARGET_FILE:test_heap>)
  add_test(NAME heap COMMAND env -i GLIBC_TUNABLES=glibc.malloc.perturb=0 MALLOC_ARENA_MAX= ${program} heap.defaults)
  add_test(NAME heap_reuse COMMAND env -i ${program} heap.reuse)
  add_test(NAME heap_variable COMMAND env -i MALLOC_ARENA_MAX=8 ${program} heap.overridden)
  add_test(NAME heap_tunable COMMAND env -i GLIBC_TUNABLES=glibc.malloc.arena_max=8 ${program} heap.overridden)
  set_tests_properties(heap heap_reuse heap_variable heap_tunable PROPERTIES TIMEOUT 60 LABELS cluster)
endif()

# For test_endurance.py, which the suite long runs.
add_library(heap_usage MODULE heap_usage.c)
kluis_flags(heap_usage)

# Simulated months. The sanitizers' runtime does not allow a preloaded library before it.
add_library(shifted_clock MODULE shifted_clock.c)
kluis_flags(shifted_clock)
target_link_libraries(shifted_clock PRIVATE ${CMAKE_DL_LIBS})
if(NOT KLUIS_SANITIZE)
  add_test(NAME months COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/test_months.py $<TARGET_FILE:kluisd>
                               $<TARGET_FILE:kluis> $<TARGET_FILE:shifted_clock> --seed 1)
  add_test(NAME holds COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/test_holds.py $<TARGET_FILE:kluisd>
                              $<TARGET_FILE:kluis> $<TARGET_FILE:shifted_clock>)
  set_tests_properties(months holds PROPERTIES TIMEOUT 600 LABELS cluster)
endif()

# A service, an agent and an HTTPS client keep running through the maintenance procedures: tests/drills.md.
kluis_program(lasting_service lasting_service.c)
target_link_libraries(lasting_service PRIVATE kl_client)
add_test(NAME lasting COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/test_lasting.py $<TARGET_FILE:kluisd>
                              $<TARGET_FILE:kluis> $<TARGET_FILE:lasting_service>)
set_tests_properties(lasting PROPERTIES TIMEOUT 900 LABELS cluster)

# One node: backups of vaults with the same name, and listings over HTTPS.
add_test(NAME names COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/test_names.py $<TARGET_FILE:kluisd> $<TARGET_FILE:kluis>)
set_tests_properties(names PROPERTIES TIMEOUT 600 LABELS cluster)

# One node: kluis agent, template --watch and exec --watch.
add_test(NAME agent COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/test_agent.py $<TARGET_FILE:kluisd> $<TARGET_FILE:kluis>)
set_tests_properties(agent PROPERTIES TIMEOUT 600 LABELS cluster)

add_test(NAME make_cluster COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/test_make_cluster.py $<TARGET_FILE:kluisd>)
set_tests_properties(make_cluster PROPERTIES TIMEOUT 120 LABELS cluster)

# The commands of README.md and the pages below it, as they stand there. They build kluis, too,
# unless KLUIS_PAGES_PREFIX names an installation, as it does in tests/run.
add_test(NAME pages COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/pages)
add_test(NAME pages_canary COMMAND bash -c "diff -u expect <(../pages . 2>&1 | grep -v '^no network')"
         WORKING_DIRECTORY ${CMAKE_CURRENT_SOURCE_DIR}/pages_canary)
set_tests_properties(pages_canary PROPERTIES TIMEOUT 60 LABELS manual)
set_tests_properties(pages PROPERTIES TIMEOUT 900 LABELS manual)

add_subdirectory(client)
