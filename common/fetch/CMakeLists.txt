# A library of its own, so that libkluis does not depend on libcurl.
pkg_check_modules(CURL REQUIRED IMPORTED_TARGET libcurl>=7.87)
kluis_library(kl_fetch allow_list.c fetch.c)
target_link_libraries(kl_fetch PUBLIC kl_common PRIVATE PkgConfig::CURL OpenSSL::SSL Threads::Threads)
