# Clients of three real nodes, and the nodes as clients of other servers.
set(programs $<TARGET_FILE:kluisd> $<TARGET_FILE:kluis>)
set(properties TIMEOUT 600 LABELS cluster SKIP_RETURN_CODE 77)

add_test(NAME libcurl COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/test_libcurl.py ${programs})
set_tests_properties(libcurl PROPERTIES ${properties})

kluis_program(signing_service signing_service.c)
target_link_libraries(signing_service PRIVATE kl_client)
add_test(NAME spreading COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/test_spreading.py ${programs} $<TARGET_FILE:signing_service>)
set_tests_properties(spreading PROPERTIES ${properties})
