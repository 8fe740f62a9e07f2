kluis_library(kl_setup layout.c make_cluster.c restored.c texts.c)
target_link_libraries(kl_setup PUBLIC kl_os kl_config kl_crypto kl_node kl_recover)
