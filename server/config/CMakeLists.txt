kluis_library(kl_config config.c config_changes.c config_files.c config_join.c config_regions.c config_values.c settings.c topology.c)
target_link_libraries(kl_config PUBLIC kl_auth kl_fetch kl_runtime kl_topology)
