# Checks that the data of all earlier releases opens, and that the programs and nodes of the last one work with this
# one. `previous` builds the last release. The tests with the label "recorded" do not need that build.
find_package(PkgConfig REQUIRED)
pkg_check_modules(JANSSON REQUIRED IMPORTED_TARGET jansson)

kluis_program(compat_commands commands.c transcript.c)
target_link_libraries(compat_commands PRIVATE kl_harness kl_test PkgConfig::JANSSON)
add_dependencies(compat_commands kluisd kluis)
add_test(NAME compat_commands COMMAND compat_commands ${CMAKE_CURRENT_SOURCE_DIR}/commands.txt)
set_tests_properties(compat_commands PROPERTIES TIMEOUT 600 LABELS recorded)

kluis_program(compat_transcript transcript_main.c transcript.c)
target_link_libraries(compat_transcript PRIVATE PkgConfig::JANSSON)
add_test(NAME compat_data COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/data $<TARGET_FILE:compat_transcript>
                                  $<TARGET_FILE:kluisd> $<TARGET_FILE:kluis>)
set_tests_properties(compat_data PROPERTIES TIMEOUT 300 LABELS recorded)
add_test(NAME compat_downgrade COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/downgrade $<TARGET_FILE:compat_transcript>
                                       $<TARGET_FILE:kluisd> $<TARGET_FILE:kluis>)
set_tests_properties(compat_downgrade PROPERTIES TIMEOUT 300 LABELS compat SKIP_RETURN_CODE 77)

if(NOT KLUIS_SANITIZE) # Application programs are not linked with the sanitizer runtime.
  add_test(NAME compat_linked COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/linked $<TARGET_FILE:kluisd>
                                      $<TARGET_FILE_DIR:kluis_shared>)
  set_tests_properties(compat_linked PROPERTIES TIMEOUT 120 LABELS compat)
  add_test(NAME compat_installed COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/installed ${PROJECT_BINARY_DIR})
  set_tests_properties(compat_installed PROPERTIES TIMEOUT 300 LABELS compat)
  add_test(NAME compat_abi COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/abi $<TARGET_FILE:kluis_shared>)
  set_tests_properties(compat_abi PROPERTIES TIMEOUT 300 LABELS compat SKIP_RETURN_CODE 77)

  # The sanitizers' runtime does not allow a preloaded library before it.
  set(programs $<TARGET_FILE:kluisd> $<TARGET_FILE:kluis> $<TARGET_FILE:shifted_clock>)
  foreach(level 1 10 15 17 19)
    add_test(NAME compat_level_${level} COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/recorded/test_level.py
                                                ${programs} ${level})
    set_tests_properties(compat_level_${level} PROPERTIES TIMEOUT 600 LABELS recorded)
  endforeach()
  add_test(NAME compat_behind COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/recorded/test_behind.py ${programs})
  set_tests_properties(compat_behind PROPERTIES TIMEOUT 300 LABELS recorded)
endif()

kluis_program(compat_upgrade upgrade.c)
target_link_libraries(compat_upgrade PRIVATE kl_harness kl_checker kl_test)
add_dependencies(compat_upgrade kluisd)
add_test(NAME compat_upgrade COMMAND compat_upgrade)
set_tests_properties(compat_upgrade PROPERTIES TIMEOUT 900 LABELS compat SKIP_RETURN_CODE 77)

foreach(script archive archivers checks conditions rolling signatures)
  add_test(NAME compat_${script} COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/${script}.py $<TARGET_FILE:kluisd>
                                         $<TARGET_FILE:kluis>)
  set_tests_properties(compat_${script} PROPERTIES TIMEOUT 900 LABELS compat SKIP_RETURN_CODE 77)
endforeach()

add_test(NAME compat_answers COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/answers/run ${PROJECT_BINARY_DIR})
set_tests_properties(compat_answers PROPERTIES TIMEOUT 900 LABELS compat SKIP_RETURN_CODE 77)
