# Refuses a version of libraft that kluis was not tested with. server/raft/ replaces private functions
# of the library, reads its structures and works around its faults, so another version can build
# cleanly and then lose data. The library is linked statically, so this check also decides what runs.
#
# Included when configuring, and run as a script in every build: pkg-config results are cached, and
# a package upgrade keeps old file times, so neither CMake nor Ninja would notice one.
cmake_minimum_required(VERSION 3.25...4.4)
set(raft_tested 0.22.1)

file(STRINGS ${RAFT_HEADER} raft_defines REGEX "^#define RAFT_VERSION_(MAJOR|MINOR|RELEASE) ")
string(REGEX MATCHALL "[0-9]+" raft_numbers "${raft_defines}")
list(JOIN raft_numbers . raft_version)
if(NOT raft_version IN_LIST raft_tested)
  message(FATAL_ERROR
    "libraft ${raft_version} (${RAFT_HEADER}) has not been tested with kluis, which depends on private "
    "parts of that library. Install libraft ${raft_tested}, or test the other version as described in "
    "server/docs/libraries.md.")
endif()
