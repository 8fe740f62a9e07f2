kluis_library(kl_http fair_queue.c parse.c reason.c server.c)
target_link_libraries(kl_http PUBLIC kl_net kl_runtime)
