kluis_library(kl_client_fake fake.c)
target_link_libraries(kl_client_fake PUBLIC kl_net_fixture kl_client)

kluis_unit(test_client_access test_access.c LINK kl_client_fake)
kluis_unit(test_client_addresses test_addresses.c LINK kl_client_fake)
target_link_options(test_client_addresses PRIVATE -Wl,--wrap=getaddrinfo)
kluis_unit(test_client_api test_api.c LINK kl_client_fake)
kluis_unit(test_client_cache test_cache.c test_cache_loop.c test_watches.c fake_vault.c LINK kl_client_fake)
kluis_unit(test_client_close test_close.c LINK kl_client_fake)
target_link_options(test_client_close PRIVATE -Wl,--wrap=poll)
kluis_unit(test_client_issuers test_issuers.c LINK kl_client_fake)
kluis_unit(test_client_key_use test_key_use.c LINK kl_client_fake)
kluis_unit(test_client_life test_life.c LINK kl_client_fake)
kluis_unit(test_client_login test_login.c LINK kl_client_fake jansson)
kluis_unit(test_client_loop test_loop.c LINK kl_client_fake)
kluis_unit(test_client_maintenance cluster_fake.c test_ca_file.c test_relogin.c LINK kl_client_fake)
kluis_unit(test_client_newest test_newest.c LINK kl_client_fake)
kluis_unit(test_client_node_list test_node_list.c LINK kl_client_fake)
kluis_unit(test_client_objects test_objects.c LINK kl_client_fake)
kluis_unit(test_client_options test_options.c test_explicit.c LINK kl_client_fake)
kluis_unit(test_client_reason test_reason.c LINK kl_client_fake)
kluis_unit(test_client_region test_region.c LINK kl_client_fake)
kluis_unit(test_client_retry test_retry.c LINK kl_client_fake)
kluis_unit(test_client_settings test_settings.c LINK kl_client_fake)
kluis_unit(test_client_silence test_silence.c LINK kl_client_fake)
kluis_unit(test_client_slow_link test_slow_link.c test_forward.c test_emergency.c LINK kl_client_fake)
kluis_unit(test_client_status test_status.c LINK kl_client_fake kl_cli)
kluis_unit(test_client_unreachable test_unreachable.c LINK kl_client_fake kl_cli)

# Measures calls per second; run by hand.
kluis_program(client_perf client_perf.c)
target_link_libraries(client_perf PRIVATE kl_client_fake)

kluis_library(kl_cli_run cli_run.c)
target_link_libraries(kl_cli_run PUBLIC kl_client_fake kl_cli)
kluis_unit(test_client_cli test_cli.c LINK kl_cli_run)
kluis_unit(test_client_cli_login test_cli_login.c LINK kl_cli_run)
kluis_unit(test_client_az test_az.c LINK kl_cli_run)
kluis_unit(test_client_cli_object test_cli_object.c LINK kl_cli_run)
kluis_unit(test_client_items test_items.c test_import.c test_times.c LINK kl_cli_run)
kluis_unit(test_client_cli_errors test_cli_errors.c test_cli_regions.c test_cli_cluster_backup.c LINK kl_cli_run)
target_compile_definitions(test_client_cli PRIVATE KLUIS_SOURCE_DIR="${PROJECT_SOURCE_DIR}")
target_compile_definitions(test_client_cli_errors PRIVATE KLUIS_SOURCE_DIR="${PROJECT_SOURCE_DIR}")

# Fails if client/docs/command-reference.md or deploy/man/kluis.1 no longer matches the command table.
add_test(NAME client_reference COMMAND kluis-reference --check ${PROJECT_SOURCE_DIR})
# Fails if a reader of those pages would miss an option that --help has.
add_test(NAME client_reference_options COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/test_reference.py $<TARGET_FILE:kluis>)
set_tests_properties(client_reference client_reference_options PROPERTIES TIMEOUT 60 LABELS unit)

kluis_unit(test_client_jmespath test_jmespath.c LINK kl_jmespath)
kluis_unit(test_client_health_summary test_health_summary.c LINK kl_cli)
kluis_unit(test_client_query test_query.c LINK kl_client_fake kl_cli)

if(NOT KLUIS_COVERAGE) # The counters export symbols of their own.
  add_test(NAME client_symbols COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/test_symbols.sh
           $<TARGET_FILE:kluis_shared> ${PROJECT_SOURCE_DIR}/client/include
           ${PROJECT_SOURCE_DIR}/deploy/man/libkluis.3)
  set_tests_properties(client_symbols PROPERTIES TIMEOUT 60 LABELS unit)
endif()

add_test(NAME client_uses COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/test_uses.sh ${PROJECT_SOURCE_DIR}/client)
set_tests_properties(client_uses PROPERTIES TIMEOUT 60 LABELS unit)

# Runs cases of JMESPath from files outside the tree; by hand.
kluis_program(jmespath_cases jmespath_cases.c)
target_link_libraries(jmespath_cases PRIVATE kl_jmespath)
