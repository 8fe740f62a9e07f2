kluis_library(kl_moves
  copies_judge.c copies_list.c copies_step.c driver.c plan.c step.c)
target_link_libraries(kl_moves PUBLIC kl_methods kl_core kl_topology kl_raft kl_runtime)
