pkg_check_modules(JANSSON REQUIRED IMPORTED_TARGET jansson)
pkg_check_modules(UTF8PROC REQUIRED IMPORTED_TARGET libutf8proc)
kluis_library(kl_auth
  auth.c credentials.c discovery.c exclusions.c jwks.c jwt.c jwt_sign.c login_throttle.c operator.c
  policy_words.c roles.c)
target_link_libraries(kl_auth PUBLIC kl_methods kl_common OpenSSL::Crypto PRIVATE PkgConfig::JANSSON PkgConfig::UTF8PROC)
