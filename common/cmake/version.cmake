# Checks that the version names the newest feature level, and defines the library kl_commit (common/commit.h).
set(level_header ${PROJECT_SOURCE_DIR}/server/core/level.h)
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${level_header})
file(READ ${level_header} levels)
string(REGEX MATCH "KL_LEVEL_NEWEST = KL_LEVEL_([0-9]+)," newest_level "${levels}")
if(NOT CMAKE_MATCH_1 EQUAL PROJECT_VERSION_MINOR)
  message(FATAL_ERROR "The version ${PROJECT_VERSION} does not match KL_LEVEL_NEWEST in server/core/level.h. "
                      "Set the version in CMakeLists.txt to 0.${CMAKE_MATCH_1}.0.")
endif()

set(KLUIS_COMMIT "" CACHE STRING "The commit that the programs show; empty for that of the source tree")
add_custom_target(find_commit COMMENT "Checking the commit" BYPRODUCTS ${PROJECT_BINARY_DIR}/commit.c VERBATIM
  COMMAND ${CMAKE_COMMAND} -DOUTPUT=${PROJECT_BINARY_DIR}/commit.c -DCOMMIT=${KLUIS_COMMIT}
          -P ${CMAKE_CURRENT_LIST_DIR}/commit.cmake)
kluis_library(kl_commit ${PROJECT_BINARY_DIR}/commit.c)
add_dependencies(kl_commit find_commit)
