kluis_library(kl_topology census.c effects.c plan.c record.c step.c topology.c)
target_link_libraries(kl_topology PUBLIC kl_core)
