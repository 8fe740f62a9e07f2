# Builds the drills, which inject faults into a loaded cluster of two regions and a witness.
pkg_check_modules(JANSSON REQUIRED IMPORTED_TARGET jansson)

kluis_program(kluis-link link.c)
target_link_libraries(kluis-link PRIVATE kl_common)

kluis_program(kluis-drill-client client.c)
target_link_libraries(kluis-drill-client PRIVATE kl_harness kl_checker kl_test)

kluis_library(kl_drills clean.c memory.c drills.c distance.c run.c measure.c report.c site.c site_netns.c site_compose.c
              disks.c ledger.c maintenance.c regions.c)
target_link_libraries(kl_drills PUBLIC kl_harness kl_checker kl_test kl_common PkgConfig::JANSSON)

kluis_program(kluis-drill main.c)
target_link_libraries(kluis-drill PRIVATE kl_drills)
add_dependencies(kluis-drill kluisd kluis kluis-load kluis-link kluis-drill-client)

kluis_unit(test_drills test_memory.c test_measure.c test_ledger.c LINK kl_drills)
