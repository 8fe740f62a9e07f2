kluis_library(kl_metrics endpoint.c exposition.c process.c)
target_link_libraries(kl_metrics PUBLIC kl_http kl_http_listener kl_net kl_runtime)
