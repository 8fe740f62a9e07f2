kluis_unit(test_common test_alloc.c test_arena.c test_buf.c test_frame.c test_host_names.c test_ip.c test_names.c test_proxies.c
           test_backoff.c test_concat.c test_span.c test_status.c test_text.c LINK kl_common kl_proto)
kluis_unit(test_json_reader test_json_reader.c LINK kl_json)
kluis_unit(test_fetch test_fetch.c LINK kl_fetch OpenSSL::SSL Threads::Threads)
target_include_directories(test_fetch SYSTEM PRIVATE ${CURL_INCLUDE_DIRS})
# libcurl must find the test's getaddrinfo().
set_target_properties(test_fetch PROPERTIES ENABLE_EXPORTS ON)
kluis_unit(test_os test_os.c LINK kl_os Threads::Threads)
kluis_unit(test_archive_catalog test_archive_catalog.c LINK kl_archive)
