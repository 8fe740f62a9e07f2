# The packages, images and tarballs are built with Debian's tools alone. Those include Clang 22, but neither GCC 16 nor
# CMake 4.4.
option(KLUIS_DEBIAN_TOOLS "Build with Debian's Clang 22 and CMake" "$ENV{KLUIS_DEBIAN_TOOLS}")
if(KLUIS_DEBIAN_TOOLS)
  cmake_minimum_required(VERSION 3.25...4.4)
  set(CMAKE_C_COMPILER clang-22 CACHE STRING "C compiler")
  set(CMAKE_CXX_COMPILER clang++-22 CACHE STRING "C++ compiler")
else()
  cmake_minimum_required(VERSION 4.4)
endif()
# The version of the programs, the library, the packages and the image: 0.LEVEL.PATCH, where LEVEL is the feature level.
# The test tidy_version names the copies to change with it, such as the Helm chart's.
project(kluis VERSION 0.20.0 LANGUAGES C CXX)

set(oldest_GNU 16)
set(oldest_Clang 22)
foreach(language C CXX)
  if(CMAKE_${language}_COMPILER_VERSION VERSION_LESS "${oldest_${CMAKE_${language}_COMPILER_ID}}")
    message(FATAL_ERROR "${CMAKE_${language}_COMPILER} has version ${CMAKE_${language}_COMPILER_VERSION}, but kluis needs "
      "GCC ${oldest_GNU} or Clang ${oldest_Clang}. Name a newer compiler in CC and CXX, and configure with --fresh.")
  endif()
endforeach()

set(CMAKE_C_STANDARD 23)
set(CMAKE_C_STANDARD_REQUIRED ON)
set(CMAKE_C_EXTENSIONS OFF)
set(CMAKE_CXX_STANDARD 23)
set(CMAKE_CXX_SCAN_FOR_MODULES OFF)
set(CMAKE_POSITION_INDEPENDENT_CODE ON)
set(CMAKE_EXPORT_COMPILE_COMMANDS ON)

if(NOT CMAKE_BUILD_TYPE AND NOT CMAKE_CONFIGURATION_TYPES)
  set(CMAKE_BUILD_TYPE RelWithDebInfo CACHE STRING "Debug, Release, RelWithDebInfo or MinSizeRel" FORCE)
endif()
# Assertions are part of the product and stay in every type of build: CMake's own flags leave them out.
foreach(language C CXX)
  foreach(type RELEASE RELWITHDEBINFO MINSIZEREL)
    string(REGEX REPLACE " *-DNDEBUG" "" CMAKE_${language}_FLAGS_${type} "${CMAKE_${language}_FLAGS_${type}}")
  endforeach()
endforeach()

option(KLUIS_TESTS "Build the tests" ON)
option(KLUIS_FUZZ "Build the fuzz targets for libFuzzer (clang); otherwise they only replay corpora" OFF)
option(KLUIS_BENCH "Build the benchmarks (needs gRPC's C++ library for the etcd side)" OFF)
set(KLUIS_SANITIZE "" CACHE STRING "Value of -fsanitize=, empty for none")
option(KLUIS_COVERAGE "Instrument for coverage" OFF)
option(KLUIS_WERROR "Warnings are errors: for development, not for who only builds" OFF)

find_package(PkgConfig REQUIRED)
find_package(Threads REQUIRED)
find_package(OpenSSL 3.0 REQUIRED)
pkg_check_modules(PROTOBUF_C REQUIRED IMPORTED_TARGET libprotobuf-c>=1.4)
pkg_check_modules(RAFT REQUIRED IMPORTED_TARGET raft>=0.22.1)
find_file(RAFT_HEADER raft.h HINTS ${RAFT_INCLUDE_DIRS} ${RAFT_INCLUDEDIR} REQUIRED)
include(common/cmake/libraft.cmake)
pkg_check_modules(UV REQUIRED IMPORTED_TARGET libuv>=1.44)
find_library(LEVELDB_LIBRARY leveldb REQUIRED)
find_library(NNG_LIBRARY nng REQUIRED)

include(GNUInstallDirs)
include(common/cmake/warnings.cmake)
include(common/cmake/proto.cmake)
include(common/cmake/version.cmake)
if(KLUIS_TESTS)
  include(common/cmake/precompile.cmake)
endif()

add_subdirectory(proto)
add_subdirectory(common)
add_subdirectory(server)
add_subdirectory(client)
add_subdirectory(deploy)

add_custom_target(libraft_version COMMENT "Checking the version of libraft" VERBATIM
  COMMAND ${CMAKE_COMMAND} -DRAFT_HEADER=${RAFT_HEADER} -P ${PROJECT_SOURCE_DIR}/common/cmake/libraft.cmake)
add_dependencies(kl_raft libraft_version)

if(KLUIS_TESTS)
  enable_testing()
  add_subdirectory(tests)
endif()
