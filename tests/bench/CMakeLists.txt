# The two load programs of tests/bench/run. gRPC is needed only here, to speak etcd's own API.
find_package(Protobuf QUIET)
pkg_check_modules(GRPCPP IMPORTED_TARGET grpc++)
find_program(GRPC_CPP_PLUGIN grpc_cpp_plugin)

if(Protobuf_FOUND AND GRPCPP_FOUND AND GRPC_CPP_PLUGIN)
  set(etcd_api ${CMAKE_CURRENT_BINARY_DIR}/etcd_kv)
  add_custom_command(
    OUTPUT ${etcd_api}.pb.cc ${etcd_api}.pb.h ${etcd_api}.grpc.pb.cc ${etcd_api}.grpc.pb.h
    COMMAND protobuf::protoc --cpp_out=${CMAKE_CURRENT_BINARY_DIR} --grpc_out=${CMAKE_CURRENT_BINARY_DIR}
            --plugin=protoc-gen-grpc=${GRPC_CPP_PLUGIN} -I ${CMAKE_CURRENT_SOURCE_DIR}
            ${CMAKE_CURRENT_SOURCE_DIR}/etcd_kv.proto
    DEPENDS etcd_kv.proto)
  add_library(etcd_api STATIC ${etcd_api}.pb.cc ${etcd_api}.grpc.pb.cc)
  target_include_directories(etcd_api SYSTEM PUBLIC ${CMAKE_CURRENT_BINARY_DIR})
  target_link_libraries(etcd_api PUBLIC protobuf::libprotobuf PkgConfig::GRPCPP)

  add_executable(load_etcd load_etcd.cc)
  target_include_directories(load_etcd PRIVATE ${PROJECT_SOURCE_DIR})
  target_compile_options(load_etcd PRIVATE -Wall -Wextra $<$<BOOL:${KLUIS_WERROR}>:-Werror>)
  target_link_libraries(load_etcd PRIVATE etcd_api Threads::Threads)
else()
  message(WARNING "No gRPC for C++: load_etcd is left out, which tests/bench/run needs (deploy/install bench)")
endif()

kluis_program(load_kluis load_kluis.c)
target_link_libraries(load_kluis PRIVATE kl_client)

# The load program of tests/bench/library, which chooses the shared library when it runs.
kluis_program(calls calls.c)
target_link_libraries(calls PRIVATE kluis_shared Threads::Threads)
set_target_properties(calls PROPERTIES SKIP_BUILD_RPATH ON)

kluis_program(load_keys load_keys.c)
target_link_libraries(load_keys PRIVATE kl_client)

# Over the harness of the cluster tests.
kluis_program(large large.c)
target_link_libraries(large PRIVATE kl_harness kl_test)
add_dependencies(large kluisd)
kluis_program(vaults vaults.c)
target_link_libraries(vaults PRIVATE kl_harness kl_test)
add_dependencies(vaults kluisd kluis)
kluis_program(regions regions.c)
target_link_libraries(regions PRIVATE kl_harness kl_test)
add_dependencies(regions kluisd kluis)
kluis_program(waiting waiting.c)
target_link_libraries(waiting PRIVATE kl_harness kl_test)
add_dependencies(waiting kluisd)
kluis_program(cached cached.c ../cluster/harness/service.c)
target_link_libraries(cached PRIVATE kl_harness kl_test)
add_dependencies(cached kluisd kluis)

# What one group's store feels of another's housekeeping.
kluis_program(store_neighbour store_neighbour.c)
target_link_libraries(store_neighbour PRIVATE kl_store ${LEVELDB_LIBRARY})

# What many deleted objects cost the scheduler.
kluis_program(due due.c)
target_link_libraries(due PRIVATE core_world)

# HTTPS, beside a bare server of libevent where that is installed.
kluis_program(load_https load_https.c)
target_link_libraries(load_https PRIVATE OpenSSL::SSL)
pkg_check_modules(EVHTTP IMPORTED_TARGET libevent libevent_openssl)
if(EVHTTP_FOUND)
  kluis_program(serve_evhttp serve_evhttp.c)
  target_link_libraries(serve_evhttp PRIVATE PkgConfig::EVHTTP OpenSSL::SSL)
endif()
