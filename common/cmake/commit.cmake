# cmake -DOUTPUT=FILE [-DCOMMIT=TEXT] -P commit.cmake: writes the C file that defines kl_commit.
# Every build runs this script. The file is touched only when the commit has changed.
cmake_minimum_required(VERSION 3.25...4.4)
if("${COMMIT}" STREQUAL "")
  execute_process(COMMAND sh ${CMAKE_CURRENT_LIST_DIR}/../../deploy/version --commit
                  OUTPUT_VARIABLE COMMIT OUTPUT_STRIP_TRAILING_WHITESPACE COMMAND_ERROR_IS_FATAL ANY)
endif()
if(NOT COMMIT MATCHES "^[0-9A-Za-z.+_-]+$")
  message(FATAL_ERROR "KLUIS_COMMIT is '${COMMIT}'; use only letters, digits and the characters .+_-")
endif()
file(CONFIGURE OUTPUT ${OUTPUT} CONTENT "#include \"common/commit.h\"\n\nconst char kl_commit[] = \"@COMMIT@\";\n" @ONLY)
