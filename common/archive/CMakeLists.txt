kluis_library(kl_archive catalog.c destination.c reader.c)
target_link_libraries(kl_archive PUBLIC kl_common kl_os)
