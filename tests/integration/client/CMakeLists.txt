# The kluis command and the example programs against a real node.
foreach(script audit az_forms backup copies empty events exit_codes issuers local_files openssl reasons recovery_keys
               revocations terminal transfer versions)
  kluis_script(${script} 240 ${programs})
endforeach()
kluis_script(az_env 60 $<TARGET_FILE:kluis>)
kluis_script(examples 240 $<TARGET_FILE:kluisd> $<TARGET_FILE_DIR:example_set_get> $<TARGET_FILE:kluis>)
kluis_script(backup_files 240 ${programs})
kluis_script(identity 240 ${programs})
kluis_script(login 480 ${programs})

add_test(NAME client_migrate COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/test_migrate.py ${programs})
set_tests_properties(client_migrate PROPERTIES TIMEOUT 300 LABELS integration)
add_test(NAME client_file_owners COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/test_local_files.sh ${programs} owners)
set_tests_properties(client_file_owners PROPERTIES TIMEOUT 240 LABELS integration SKIP_RETURN_CODE 77)
