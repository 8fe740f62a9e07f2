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

kluis_cluster_test(test_failover replication/test_failover.c)
kluis_cluster_test(test_regions replication/test_regions.c)
kluis_cluster_test(test_reads replication/test_reads.c)
kluis_cluster_test(test_permissions security/test_permissions.c security/partitions.c TIMED permissions.times)
kluis_cluster_test(test_token_key security/test_token_key.c)
kluis_cluster_test(test_credential_calls access/test_credentials.c)
kluis_cluster_test(test_faults storage/test_faults.c)
kluis_cluster_test(test_copies backup/test_copies.c)
kluis_cluster_test(test_resurrected storage/test_resurrected.c)
target_link_libraries(test_resurrected PRIVATE kl_store)
kluis_cluster_test(test_disk storage/test_disk.c)
kluis_cluster_test(test_stalled_storage storage/test_stalled_storage.c)
kluis_cluster_test(test_health monitoring/test_health.c)
target_link_libraries(test_health PRIVATE kl_crypto kl_common)
kluis_cluster_test(test_problems monitoring/test_problems.c)
target_link_libraries(test_problems PRIVATE kl_store)
kluis_cluster_test(test_log storage/test_log.c)
kluis_cluster_test(test_recover backup/test_recover.c)
kluis_cluster_test(test_members topology/test_members.c)
add_dependencies(test_members kluis)
kluis_cluster_test(test_operator monitoring/test_operator.c)
kluis_cluster_test(test_removed_nodes security/test_removed_nodes.c)
target_link_libraries(test_removed_nodes PRIVATE kl_net kl_proto)
kluis_cluster_test(test_recovery backup/test_recovery.c)
kluis_cluster_test(test_hostile security/test_hostile.c)
target_link_libraries(test_hostile PRIVATE kl_crypto kl_common)
kluis_cluster_test(test_unauthenticated security/test_unauthenticated.c)
kluis_cluster_test(test_commands startup/test_commands.c)
kluis_cluster_test(test_clocks clocks/test_clocks.c)
kluis_cluster_test(test_start startup/test_start.c)
kluis_cluster_test(test_maintenance startup/test_maintenance.c)
kluis_cluster_test(test_vault_backup backup/test_vault_backup.c)
kluis_cluster_test(test_cluster_backup backup/test_cluster_backup.c)
kluis_cluster_test(test_backup_keys backup/test_backup_keys.c)
kluis_cluster_test(test_outcomes replication/test_outcomes.c)
kluis_cluster_test(test_vaults_restored backup/test_vaults_restored.c) # also: deploy/drill vaults-restored
kluis_cluster_test(test_abandoned backup/test_abandoned.c)
kluis_cluster_test(test_events events/test_events.c)
kluis_cluster_test(test_cache client/test_cache.c harness/service.c)
kluis_cluster_test(test_schedule backup/test_schedule.c)
kluis_cluster_test(test_watch monitoring/test_watch.c)
target_compile_definitions(test_watch PRIVATE SERVED="${CMAKE_CURRENT_SOURCE_DIR}/monitoring/served")
kluis_cluster_test(test_shred security/test_shred.c)
target_link_libraries(test_shred PRIVATE kl_store kl_core)
kluis_cluster_test(test_diverged storage/test_diverged.c)
target_link_libraries(test_diverged PRIVATE kl_store)
kluis_cluster_test(test_leak security/test_leak.c)
target_link_libraries(test_leak PRIVATE kl_identity kl_store)
target_compile_definitions(test_leak PRIVATE SEAL_PAGE="${PROJECT_SOURCE_DIR}/deploy/docs/seal.md")
kluis_cluster_test(test_level startup/test_level.c)
kluis_cluster_test(test_seal security/test_seal.c)
target_link_libraries(test_seal PRIVATE kl_crypto kl_softhsm)
kluis_cluster_test(test_key_material security/test_key_material.c)
target_link_libraries(test_key_material PRIVATE kl_byok kl_softhsm)
kluis_cluster_test(test_hsm_keys security/test_hsm_keys.c)
target_link_libraries(test_hsm_keys PRIVATE kl_byok kl_softhsm)
kluis_cluster_test(test_certificates certificates/test_certificates.c)
target_link_libraries(test_certificates PRIVATE kl_crypto kl_common)

# kill -9, SIGSTOP and restarts for as long as one likes: tests/run --soak.
kluis_program(kluis-chaos replication/chaos.c)
target_link_libraries(kluis-chaos PRIVATE kl_harness kl_checker kl_test)
add_dependencies(kluis-chaos kluisd)

# Writes while a node is killed, and the count of what became of them: deploy/demo.
kluis_program(kluis-load load.c)
target_link_libraries(kluis-load PRIVATE kl_client)
add_test(NAME test_load COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/test_load $<TARGET_FILE:kluisd>
                                $<TARGET_FILE:kluis> $<TARGET_FILE:kluis-load>)
set_tests_properties(test_load PROPERTIES TIMEOUT 120 LABELS cluster)

# kluis_cluster_script(FOLDER/NAME arguments...) adds the test NAME, which runs FOLDER/test_NAME.py with
# kluisd, kluis and the arguments.
function(kluis_cluster_script path)
  cmake_path(GET path PARENT_PATH folder)
  cmake_path(GET path FILENAME name)
  add_test(NAME ${name} COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/${folder}/test_${name}.py
                                $<TARGET_FILE:kluisd> $<TARGET_FILE:kluis> ${ARGN})
  set_tests_properties(${name} PROPERTIES TIMEOUT 900 LABELS cluster SKIP_RETURN_CODE 77)
endfunction()

foreach(script
    access/access_report access/containment access/firewall access/issuers access/removed_credential
    access/vault_settings
    access/revoked_tokens
    audit/audit_copies audit/audit_disk audit/audit_history audit/audit_pages audit/audit_repeats
    audit/audit_search
    backup/archive backup/archive_given_up backup/archive_lagging backup/archive_moves
    backup/archive_list backup/archive_storage backup/later_recovery
    backup/backup_status backup/last_copy backup/lost_reseal backup/names backup/rebuild backup/restores
    backup/rollback backup/rollback_model backup/withdrawals
    backup/extract_vault backup/purged_vaults
    certificates/ca_change certificates/certificate_chains certificates/revocation certificates/revocation_model
    client/agent client/forwarding client/libcurl client/routing
    events/webhooks
    monitoring/archive_status monitoring/expiring
    replication/drained replication/emergency
    resources/disk_share resources/limits resources/neighbours resources/shared_ports
    security/memory
    startup/as_root startup/sandbox startup/starting
    topology/disasters topology/joining topology/move_carry topology/replacements topology/topology)
  kluis_cluster_script(${script})
endforeach()
foreach(script backup/backups monitoring/self_checks replication/followers startup/predictions topology/moves)
  kluis_cluster_script(${script} $<TARGET_FILE:faulty_token>)
endforeach()

kluis_program(signing_service client/signing_service.c)
target_link_libraries(signing_service PRIVATE kl_client)
kluis_cluster_script(client/spreading $<TARGET_FILE:signing_service>)

# libkluis in a process that forks, exits or unloads it. The allocator of gcc 12's AddressSanitizer is not safe across
# fork() while other threads allocate, so a build with sanitizers leaves out the cases that provoke that.
kluis_program(host_process client/host_process.c)
target_link_libraries(host_process PRIVATE kl_client kl_test ${CMAKE_DL_LIBS})
target_compile_definitions(host_process PRIVATE KLUIS_SHARED_LIBRARY="$<TARGET_FILE:kluis_shared>")
add_dependencies(host_process kluis_shared)
set(host_cases fork.* close.* exiting.*)
if(NOT KLUIS_SANITIZE)
  list(APPEND host_cases busy.* ending.*)
elseif(KLUIS_SANITIZE STREQUAL "thread")
  # ThreadSanitizer ends a forked child that starts a thread, and its own thread changes the counts of close.*.
  set(host_cases exiting.*)
endif()
kluis_cluster_script(client/host_process $<TARGET_FILE:host_process> ${host_cases})

# Sanitizers replace the allocator that these tests examine.
kluis_program(test_heap resources/test_heap.c)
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
add_library(heap_usage MODULE resources/heap_usage.c)
kluis_flags(heap_usage)

# Simulated months. The sanitizers' runtime does not allow a preloaded library before it.
add_library(shifted_clock MODULE clocks/shifted_clock.c clocks/clock_shift.c)
kluis_flags(shifted_clock)
target_link_libraries(shifted_clock PRIVATE ${CMAKE_DL_LIBS})
if(KLUIS_SANITIZE)
  kluis_cluster_script(backup/archive_model)
else()
  kluis_cluster_script(backup/archive_model $<TARGET_FILE:shifted_clock>)
  kluis_cluster_script(backup/archive_weeks $<TARGET_FILE:shifted_clock>)
  kluis_cluster_script(clocks/months $<TARGET_FILE:shifted_clock>)
  kluis_cluster_script(monitoring/archivers $<TARGET_FILE:shifted_clock>)
  kluis_cluster_script(monitoring/check $<TARGET_FILE:shifted_clock>)
  kluis_cluster_script(clocks/holds $<TARGET_FILE:shifted_clock>)
  kluis_cluster_script(clocks/paused_expiry $<TARGET_FILE:shifted_clock>)
endif()

# Backups on storage that lacks features, or that lets a file be written only once.
add_library(limited_share MODULE backup/limited_share.c)
kluis_flags(limited_share)
if(NOT KLUIS_SANITIZE)
  kluis_cluster_script(backup/shares $<TARGET_FILE:limited_share>)
endif()

# A service, an agent and an HTTPS client keep running through the maintenance procedures.
kluis_program(lasting_service client/lasting_service.c)
target_link_libraries(lasting_service PRIVATE kl_client)
kluis_cluster_script(client/lasting $<TARGET_FILE:lasting_service>)

# The suite threaded builds only the test programs of its commands, so the service brings the product with it.
add_dependencies(lasting_service kluisd kluis)
if(KLUIS_SANITIZE STREQUAL "thread")
  kluis_cluster_script(replication/threads $<TARGET_FILE:lasting_service>)
  set_tests_properties(threads PROPERTIES LABELS threaded)
endif()

add_test(NAME make_cluster COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/startup/test_make_cluster.py $<TARGET_FILE:kluisd>)
set_tests_properties(make_cluster PROPERTIES TIMEOUT 120 LABELS cluster)

# Under ThreadSanitizer, the timers of three idle nodes take a fifth of a core. A cluster that shares the processors
# with other jobs makes almost no progress, so the tests above run alone.
if(KLUIS_SANITIZE STREQUAL "thread")
  get_directory_property(cluster_tests TESTS)
  set_tests_properties(${cluster_tests} PROPERTIES RUN_SERIAL ON TIMEOUT 1800)
endif()

# The commands of README.md and the pages below it, as they stand there. They build kluis, too,
# unless KLUIS_PAGES_PREFIX names an installation, as it does in tests/run.
add_test(NAME pages COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/pages)
add_test(NAME pages_canary COMMAND bash -c "diff -u expect <(../pages . 2>&1 | grep -v '^no network')"
         WORKING_DIRECTORY ${CMAKE_CURRENT_SOURCE_DIR}/pages_canary)
set_tests_properties(pages_canary PROPERTIES TIMEOUT 60 LABELS manual)
add_test(NAME pages_canary_machines COMMAND ./check
         WORKING_DIRECTORY ${CMAKE_CURRENT_SOURCE_DIR}/pages_canary_machines)
set_tests_properties(pages_canary_machines PROPERTIES TIMEOUT 120 LABELS manual SKIP_RETURN_CODE 77)
set_tests_properties(pages PROPERTIES TIMEOUT 900 LABELS manual SKIP_RETURN_CODE 77)
