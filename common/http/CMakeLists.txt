kluis_library(kl_http_listener listener.c)
target_link_libraries(kl_http_listener PUBLIC kl_common kl_os)
