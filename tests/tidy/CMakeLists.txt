# The project's own rules (label tidy), and for each check a canary that must fail.
foreach(check bans sizes includes tags notes cmake keys promises format)
  add_test(NAME tidy_${check} COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/check ${check} ${PROJECT_SOURCE_DIR})
endforeach()
add_test(NAME tidy_example COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/example $<TARGET_FILE:kluisd>)
add_test(NAME tidy_install COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/test_install)
add_test(NAME tidy_installed_pages COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/installed_pages ${PROJECT_BINARY_DIR})
add_test(NAME tidy_count COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/test_count)
add_test(NAME tidy_folder COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/test_folder)
add_test(NAME tidy_runner COMMAND python3 -B ${PROJECT_SOURCE_DIR}/tests/runner/test_runner.py)
add_test(NAME tidy_tiers COMMAND python3 -B ${PROJECT_SOURCE_DIR}/tests/runner/check_tiers.py)
add_test(NAME tidy_build_types COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/build_types)
add_test(NAME tidy_libraft_version COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/libraft_version)
add_test(NAME tidy_version COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/version $<TARGET_FILE:kluis> $<TARGET_FILE:kluisd>)
add_test(NAME tidy_messages COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/messages ${PROJECT_SOURCE_DIR})
add_test(NAME tidy_warnings COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/warnings ${PROJECT_SOURCE_DIR})
add_test(NAME tidy_method_rows COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/method_rows ${CMAKE_C_COMPILER} ${PROJECT_BINARY_DIR}/proto)
add_test(NAME tidy_canaries COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/canaries)

# Undefined symbols of the core, and state at file scope, are read from the compiled libraries.
set(libraries
    kl_common kl_fs kl_os kl_json kl_net kl_core kl_store kl_runtime kl_peers kl_raft kl_crypto kl_hsm kl_auth kl_audit kl_handlers
    kl_rpc kl_http kl_metrics kl_retention kl_config kl_node kl_recover kluis_static)
set(files)
foreach(library ${libraries})
  if(TARGET ${library})
    list(APPEND files $<TARGET_FILE:${library}>)
  endif()
endforeach()
add_test(NAME tidy_symbols COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/check symbols ${PROJECT_SOURCE_DIR}
                                   $<TARGET_FILE:kl_core>)
add_test(NAME tidy_globals COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/check globals ${PROJECT_SOURCE_DIR} ${files})

kluis_library(tidy_canary_symbols canary/symbols/impure.c)
kluis_library(tidy_canary_globals canary/globals/counter.c)
foreach(check symbols globals)
  add_test(NAME tidy_canary_${check} COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/canaries ${check}
                                             $<TARGET_FILE:tidy_canary_${check}>)
endforeach()

get_property(tests DIRECTORY PROPERTY TESTS)
set_tests_properties(${tests} PROPERTIES LABELS tidy TIMEOUT 120 SKIP_RETURN_CODE 77)
set_tests_properties(tidy_build_types PROPERTIES TIMEOUT 300)
