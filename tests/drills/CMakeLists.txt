# Builds the drills, which inject faults into a loaded cluster of two regions and a witness.
pkg_check_modules(JANSSON REQUIRED IMPORTED_TARGET jansson)
pkg_check_modules(CURL REQUIRED IMPORTED_TARGET libcurl>=7.76)

kluis_program(kluis-link link.c)
target_link_libraries(kluis-link PRIVATE kl_common)

kluis_program(kluis-drill-client client.c feed.c rest.c)
target_link_libraries(kluis-drill-client PRIVATE kl_harness kl_checker kl_test PkgConfig::JANSSON
                                                 PkgConfig::CURL)

add_library(kluis-slow-disk MODULE slow_disk.c paused_clock.c ../cluster/clocks/clock_shift.c)
kluis_flags(kluis-slow-disk)
target_link_libraries(kluis-slow-disk PRIVATE ${CMAKE_DL_LIBS})

kluis_library(kl_drills clean.c memory.c drills.c distance.c run.c measure.c report.c site.c site_netns.c site_compose.c
              disks.c ledger.c maintenance.c regions.c load.c partial.c watch.c agreement.c judge.c rest.c signer.c
              all_lost.c damage.c dns.c faults.c feed.c pairs.c pauses.c withdrawals.c)
target_link_libraries(kl_drills PUBLIC kl_harness kl_checker kl_test kl_common PkgConfig::JANSSON PkgConfig::CURL)

kluis_program(kluis-drill main.c)
target_link_libraries(kluis-drill PRIVATE kl_drills)
add_dependencies(kluis-drill kluisd kluis kluis-load kluis-link kluis-drill-client kluis-slow-disk)

kluis_unit(test_drills test_memory.c test_measure.c test_ledger.c test_feed.c test_faults.c LINK kl_drills)

kluis_cluster_test(test_paused test_paused.c)
target_link_libraries(test_paused PRIVATE kl_drills)
add_dependencies(test_paused kluis-link kluis-slow-disk)
set_tests_properties(test_paused PROPERTIES SKIP_RETURN_CODE 77)
