kluis_library(kl_archive catalog.c destination.c records.c timeline.c verify.c)
target_link_libraries(kl_archive PUBLIC kl_common kl_fs kl_os)
