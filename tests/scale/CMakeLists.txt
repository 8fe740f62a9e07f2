# Defines the tests of memory use at the size limits. They are meaningful only without sanitizers.
kluis_program(scale_backup backup.c)
target_link_libraries(scale_backup PRIVATE kl_harness kl_test)
add_dependencies(scale_backup kluisd kluis)
if(NOT KLUIS_SANITIZE)
  add_test(NAME scale_backup COMMAND scale_backup)
  set_tests_properties(scale_backup PROPERTIES TIMEOUT 900 LABELS scale)
endif()

# Counts store reads at two small sizes, so it runs with the other tests on three nodes.
add_library(kluis-count-reads MODULE count_reads.c)
kluis_flags(kluis-count-reads)
target_link_libraries(kluis-count-reads PRIVATE ${CMAKE_DL_LIBS})
add_test(NAME growth COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/test_growth.py
         $<TARGET_FILE:kluisd> $<TARGET_FILE:kluis> $<TARGET_FILE:kluis-count-reads>)
set_tests_properties(growth PROPERTIES TIMEOUT 900 LABELS cluster)
if(KLUIS_SANITIZE STREQUAL "thread") # tests/cluster/CMakeLists.txt gives the reason.
  set_tests_properties(growth PROPERTIES RUN_SERIAL ON TIMEOUT 1800)
endif()
