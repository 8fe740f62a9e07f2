# A library of its own, so that libkluis does not depend on libcurl. Only libcurl's headers are
# used here, because libcurl.c loads the library at run time.
pkg_check_modules(CURL REQUIRED libcurl>=7.76)
kluis_library(kl_fetch allow_list.c fetch.c libcurl.c served_chain.c system_cas.c)
target_include_directories(kl_fetch SYSTEM PRIVATE ${CURL_INCLUDE_DIRS})
target_link_libraries(kl_fetch PUBLIC kl_common PRIVATE kl_os OpenSSL::SSL Threads::Threads ${CMAKE_DL_LIBS})
