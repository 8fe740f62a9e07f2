kluis_library(kl_retention
  cleaner.c due_queue.c lifetime_runner.c purge_audit.c scheduler.c vault_reconciler.c)
target_link_libraries(kl_retention PUBLIC kl_audit kl_methods kl_core kl_raft kl_runtime kl_topology)
