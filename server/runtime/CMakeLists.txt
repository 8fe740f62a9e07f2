kluis_library(kl_runtime clock.c cluster_clock.c histogram.c log.c log_sink.c mailbox.c pool.c process.c)
target_link_libraries(kl_runtime PUBLIC kl_common kl_fs Threads::Threads PRIVATE OpenSSL::Crypto)
