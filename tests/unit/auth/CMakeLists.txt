kluis_fixture(jwt_fixture jwt_fixture.c LINK kl_auth)

kluis_unit(test_auth test_auth.c test_operator.c LINK kl_auth)
kluis_unit(test_credentials test_credentials.c LINK kl_auth)
target_link_options(test_credentials PRIVATE -Wl,--wrap=kl_fips_only)
kluis_unit(test_login_throttle test_login_throttle.c LINK kl_auth)
set_tests_properties(test_login_throttle PROPERTIES LABELS "unit;threaded")
kluis_unit(test_jwt test_jwks.c test_jwt.c test_jwt_known.c LINK jwt_fixture kl_auth)
