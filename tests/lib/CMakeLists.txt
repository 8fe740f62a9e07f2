# Builds the libraries that the tests share.
pkg_check_modules(CMOCKA REQUIRED IMPORTED_TARGET cmocka)
kluis_library(kl_test test.c)
target_link_libraries(kl_test PUBLIC PkgConfig::CMOCKA kl_common)

# kluis_program() links this into every program of the thread-sanitized build.
add_library(kl_tsan OBJECT tsan.c)
kluis_flags(kl_tsan)
target_compile_options(kl_tsan PRIVATE -fno-sanitize=thread)

kluis_library(kl_checker history.c checker.c checker_search.c)
target_link_libraries(kl_checker PUBLIC kl_common)

# A store that loses or refuses writes on demand.
kluis_library(kl_kv_crash kv_crash.c)
target_link_libraries(kl_kv_crash PUBLIC kl_store)

# PKCS#11 tokens in directories. Without SoftHSM the tests that need it are built, and fail.
find_file(SOFTHSM_MODULE libsofthsm2.so PATHS /usr/lib /usr/local/lib PATH_SUFFIXES softhsm)
kluis_library(kl_softhsm softhsm.c)
target_compile_definitions(kl_softhsm PRIVATE SOFTHSM_MODULE="${SOFTHSM_MODULE}"
                                              FAULTY_TOKEN="$<TARGET_FILE:faulty_token>")
add_dependencies(kl_softhsm faulty_token)
target_link_libraries(kl_softhsm PUBLIC kl_test)

add_library(faulty_token MODULE faulty_token.c)
kluis_flags(faulty_token)
target_compile_definitions(faulty_token PRIVATE SOFTHSM_MODULE="${SOFTHSM_MODULE}")
target_include_directories(faulty_token SYSTEM PRIVATE ${P11_KIT_INCLUDE_DIRS})
target_link_libraries(faulty_token PRIVATE ${CMAKE_DL_LIBS})

add_library(seeded_delays MODULE seeded_delays.c)
kluis_flags(seeded_delays)
target_link_libraries(seeded_delays PRIVATE ${CMAKE_DL_LIBS})

kluis_library(kl_byok byok.c)
target_link_libraries(kl_byok PUBLIC kl_test OpenSSL::Crypto)

# kluis_fixture(NAME sources... LINK libraries...) compiles sources once for all the tests that link
# NAME. They are linked as objects, so their functions replace those of the product's libraries.
function(kluis_fixture name)
  cmake_parse_arguments(arg "" "" "LINK" ${ARGN})
  add_library(${name} OBJECT ${arg_UNPARSED_ARGUMENTS})
  kluis_flags(${name})
  target_link_libraries(${name} PUBLIC kl_test ${arg_LINK})
endfunction()
