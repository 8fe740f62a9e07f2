# Builds the examples as an application would: against the shared library and kluis.h only, in plain
# C17 without _GNU_SOURCE, because the public headers must not require C23.
set(CMAKE_C_STANDARD 17)
foreach(example prefork set_get backup_restore async_many tls_server remote_key event_loop)
  add_executable(example_${example} ${example}.c)
  set_target_properties(example_${example} PROPERTIES OUTPUT_NAME ${example})
  target_compile_options(example_${example} PRIVATE -Wall -Wextra -Wpedantic
                                                     $<$<BOOL:${KLUIS_WERROR}>:-Werror>)
  target_link_libraries(example_${example} PRIVATE kluis_shared Threads::Threads)
  if(KLUIS_SANITIZE)
    target_compile_options(example_${example} PRIVATE -fsanitize=${KLUIS_SANITIZE})
    target_link_options(example_${example} PRIVATE -fsanitize=${KLUIS_SANITIZE})
  endif()
endforeach()
# These two examples also use OpenSSL.
target_link_libraries(example_tls_server PRIVATE OpenSSL::SSL)
target_link_libraries(example_remote_key PRIVATE OpenSSL::Crypto)
# This one uses libuv, which libkluis itself does not need.
target_link_libraries(example_event_loop PRIVATE PkgConfig::UV)
