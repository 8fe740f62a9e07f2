# libkluis uses only kl_conn, which does not depend on nng.
kluis_library(kl_conn address.c assembler.c conn.c guard.c in.c lookup.c out.c proxy.c service.c socket.c
  socket_transport.c tls.c)
target_link_libraries(kl_conn PUBLIC kl_common kl_os OpenSSL::SSL Threads::Threads)
kluis_library(kl_net listener.c name_cache.c nng_transport.c web_poller.c)
target_link_libraries(kl_net PUBLIC kl_conn ${NNG_LIBRARY})
