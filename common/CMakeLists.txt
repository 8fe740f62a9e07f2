kluis_library(kl_common
  alloc.c arena.c base64.c batch.c buf.c fips.c host_names.c ip.c key_types.c names.c pkce.c proxies.c reason.c status.c
  distance.c leaf.c text.c
  formats/archive_segment.c formats/chain.c formats/frame.c formats/recovery_file.c)
target_link_libraries(kl_common PUBLIC PkgConfig::PROTOBUF_C OpenSSL::Crypto)

# A library of its own, so that libkluis does not depend on jansson.
pkg_check_modules(JANSSON REQUIRED IMPORTED_TARGET jansson)
kluis_library(kl_json json_reader.c)
target_link_libraries(kl_json PUBLIC kl_common PkgConfig::JANSSON)

add_subdirectory(archive)
add_subdirectory(fetch)
add_subdirectory(fs)
add_subdirectory(http)
add_subdirectory(net)
add_subdirectory(os)
