# Defines the canaries of the thread-sanitized build: races that must fail a job.
kluis_program(race_canary canary.c)
target_link_libraries(race_canary PRIVATE kl_crypto ${LEVELDB_LIBRARY} Threads::Threads)
target_link_options(race_canary PRIVATE LINKER:--wrap=kl_malloc)

if(KLUIS_SANITIZE STREQUAL "thread")
  set(check python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/check_canary.py $<TARGET_FILE:race_canary>)
  add_test(NAME canary_leveldb_callback COMMAND ${check} leveldb libleveldb.so)
  add_test(NAME canary_openssl_allocator COMMAND ${check} openssl libcrypto.so)
  set_tests_properties(canary_leveldb_callback canary_openssl_allocator PROPERTIES TIMEOUT 120 LABELS threaded)
endif()
