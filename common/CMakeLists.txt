kluis_library(kl_common alloc.c base64.c batch.c buf.c chain.c frame.c key_types.c names.c recovery_file.c status.c)
target_link_libraries(kl_common PUBLIC PkgConfig::PROTOBUF_C OpenSSL::Crypto)

add_subdirectory(net)
