# Clients of three real nodes, and the nodes as clients of other servers.
set(programs $<TARGET_FILE:kluisd> $<TARGET_FILE:kluis>)
set(properties TIMEOUT 600 LABELS cluster SKIP_RETURN_CODE 77 ENVIRONMENT PYTHONPATH=${CMAKE_CURRENT_SOURCE_DIR}/..)

add_test(NAME libcurl COMMAND python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/test_libcurl.py ${programs})
set_tests_properties(libcurl PROPERTIES ${properties})
