# Builds three libraries from the same objects: kl_client for this tree, and libkluis.so and
# libkluis.a for installation. Only the functions that the headers mark KLUIS_API are visible.
kluis_library(kl_client
  async.c client.c convert.c dispatch.c failure.c options.c read.c request.c results.c settings.c trace.c
  access/credentials.c access/files.c access/identity.c access/login.c access/renewal.c access/trust.c
  backup/backup.c backup/restore.c backup/revocations.c
  cache/cache.c cache/changes.c cache/store.c
  objects/certificates.c objects/issuers.c objects/key_use.c objects/keys.c objects/newest.c objects/objects.c
  objects/crl.c
  objects/secrets.c objects/signing_requests.c objects/versions.c
  transport/attempt.c transport/call.c transport/connection.c transport/message.c transport/reach.c transport/receive.c
  inherited.c transport/emergency.c transport/regions.c transport/route.c transport/spread.c
  transport/timer.c transport/work.c
  vaults/events.c vaults/follow.c vaults/vaults.c vaults/webhooks.c)
target_compile_options(kl_client PRIVATE -fvisibility=hidden)
target_link_libraries(kl_client PUBLIC kl_fs kl_os kl_conn kl_methods kl_common Threads::Threads)

set(public_headers kluis.h kluis_access.h kluis_backup.h kluis_cache.h kluis_certificates.h kluis_crl.h kluis_events.h
  kluis_extras.h kluis_hsm.h kluis_issuers.h kluis_keys.h kluis_loop.h kluis_options.h kluis_secrets.h
  kluis_trace.h kluis_vaults.h kluis_versions.h kluis_webhooks.h)
list(TRANSFORM public_headers PREPEND ${PROJECT_SOURCE_DIR}/client/include/)

# The shared library contains the code of common and proto, but does not export it.
add_library(kluis_shared SHARED $<TARGET_OBJECTS:kl_client>)
set_target_properties(kluis_shared PROPERTIES
  LINKER_LANGUAGE C OUTPUT_NAME kluis EXPORT_NAME kluis VERSION ${PROJECT_VERSION} SOVERSION ${PROJECT_VERSION_MAJOR}
  PUBLIC_HEADER "${public_headers}")
target_include_directories(kluis_shared INTERFACE $<INSTALL_INTERFACE:${CMAKE_INSTALL_INCLUDEDIR}>
                                           $<BUILD_INTERFACE:${PROJECT_SOURCE_DIR}/client/include>)
target_link_libraries(kluis_shared PRIVATE kl_fs kl_os kl_conn kl_methods kl_common Threads::Threads)
target_link_options(kluis_shared PRIVATE -Wl,--exclude-libs,ALL)

# The static library needs only system libraries at link time.
add_library(kluis_static STATIC $<TARGET_OBJECTS:kl_client> $<TARGET_OBJECTS:kl_fs> $<TARGET_OBJECTS:kl_os> $<TARGET_OBJECTS:kl_conn>
                                $<TARGET_OBJECTS:kl_methods> $<TARGET_OBJECTS:kl_proto> $<TARGET_OBJECTS:kl_common>)
set_target_properties(kluis_static PROPERTIES LINKER_LANGUAGE C OUTPUT_NAME kluis)
target_include_directories(kluis_static INTERFACE
  $<INSTALL_INTERFACE:${CMAKE_INSTALL_INCLUDEDIR}>
  $<BUILD_INTERFACE:${PROJECT_SOURCE_DIR}/client/include>)
target_link_libraries(kluis_static INTERFACE OpenSSL::SSL OpenSSL::Crypto Threads::Threads protobuf-c)

# Install the files for pkg-config --cflags --libs kluis, and find_package(kluis) with kluis::kluis and
# kluis::kluis_static.
include(CMakePackageConfigHelpers)
configure_package_config_file(kluisConfig.cmake.in ${CMAKE_CURRENT_BINARY_DIR}/kluisConfig.cmake
                              INSTALL_DESTINATION ${CMAKE_INSTALL_LIBDIR}/cmake/kluis)
configure_file(kluisConfigVersion.cmake.in kluisConfigVersion.cmake @ONLY)
install(TARGETS kluis_shared EXPORT kluisTargets
        LIBRARY DESTINATION ${CMAKE_INSTALL_LIBDIR} PUBLIC_HEADER DESTINATION ${CMAKE_INSTALL_INCLUDEDIR})
install(TARGETS kluis_static EXPORT kluisStaticTargets ARCHIVE DESTINATION ${CMAKE_INSTALL_LIBDIR})
install(EXPORT kluisTargets NAMESPACE kluis:: DESTINATION ${CMAKE_INSTALL_LIBDIR}/cmake/kluis)
install(EXPORT kluisStaticTargets NAMESPACE kluis:: DESTINATION ${CMAKE_INSTALL_LIBDIR}/cmake/kluis)
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/kluisConfig.cmake
              ${CMAKE_CURRENT_BINARY_DIR}/kluisConfigVersion.cmake
        DESTINATION ${CMAKE_INSTALL_LIBDIR}/cmake/kluis)
# `cmake --install --prefix` may choose another prefix than was configured.
install(CODE "get_filename_component(pc_prefix \"\${CMAKE_INSTALL_PREFIX}\" ABSOLUTE)
              string(REPLACE \" \" [[\\ ]] pc_prefix \"\${pc_prefix}\")
              set(pc_libdir \"\\\${prefix}\")
              cmake_path(APPEND pc_libdir \"${CMAKE_INSTALL_LIBDIR}\")
              set(pc_includedir \"\\\${prefix}\")
              cmake_path(APPEND pc_includedir \"${CMAKE_INSTALL_INCLUDEDIR}\")
              set(PROJECT_VERSION ${PROJECT_VERSION})
              configure_file(\"${CMAKE_CURRENT_SOURCE_DIR}/kluis.pc.in\"
                             \"${CMAKE_CURRENT_BINARY_DIR}/kluis.pc\" @ONLY)")
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/kluis.pc
        DESTINATION ${CMAKE_INSTALL_LIBDIR}/pkgconfig)

# Refresh the loader's cache, or it would not find a newly installed library.
install(CODE "if(\"\$ENV{DESTDIR}\" STREQUAL \"\")
                execute_process(COMMAND ldconfig OUTPUT_QUIET ERROR_QUIET)
              endif()")
