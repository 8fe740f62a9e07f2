pkg_check_modules(JANSSON REQUIRED IMPORTED_TARGET jansson)
kluis_library(kl_audit audit.c copies.c coverage.c file.c line.c long_term.c refused.c repeats.c search.c space.c streams.c trail.c
  writer.c)
target_link_libraries(kl_audit PUBLIC kl_audit_search kl_methods kl_fs kl_os kl_common kl_runtime Threads::Threads PkgConfig::JANSSON)
