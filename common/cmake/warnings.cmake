# kluis_library(NAME sources...) and kluis_program(NAME sources...): strict warnings, the hardening flags of
# optimised builds, sanitizers and coverage as chosen by the preset.
# -Wcast-qual is for gcc only: clang also looks into the macros of system headers (the initialisers of
# protobuf-c, the controls of OpenSSL), which cast away const. Its -Wstring-conversion takes
# assert(!"why") for a mistake.
set(KLUIS_WARNINGS
    -Wall -Wextra -Wpedantic -Wshadow -Wconversion -Wvla -Wformat=2 -Wundef $<$<BOOL:${KLUIS_WERROR}>:-Werror>
    $<$<C_COMPILER_ID:GNU>:-Wcast-qual> $<$<C_COMPILER_ID:Clang>:-Wno-string-conversion>
    $<$<COMPILE_LANGUAGE:C>:-Wmissing-prototypes> $<$<COMPILE_LANGUAGE:C>:-Wstrict-prototypes>)

# Sanitizers hide value ranges from gcc's optimiser, which causes false warnings. These stay errors in all builds
# without a sanitizer.
if(KLUIS_SANITIZE AND CMAKE_C_COMPILER_ID STREQUAL "GNU")
  list(APPEND KLUIS_WARNINGS -Wno-format-truncation -Wno-format-overflow -Wno-stringop-overread
                             -Wno-stringop-overflow -Wno-maybe-uninitialized)
endif()

# The first finding of UndefinedBehaviorSanitizer ends the program, even in an empty environment. Code that cannot
# continue after a finding also compiles faster.
if(KLUIS_SANITIZE MATCHES "undefined")
  add_compile_options(-fno-sanitize-recover=all)
endif()

# protobuf-c initialises the union of a oneof with {0}, and later frees the pointers that it finds there. Without this
# option, gcc clears only the union's first member. It applies to every target, because the generated code needs it too.
add_compile_options($<$<C_COMPILER_ID:GNU>:-fzero-init-padding-bits=all>)

# These options guard against stack clashes, changed control flow (one option for x86, one for ARM) and uninitialised
# locals. They apply to every target, because the linker marks a program as protected only if all its objects are.
include(CheckCCompilerFlag)
foreach(flag -fstack-clash-protection -fcf-protection=full -mbranch-protection=standard -ftrivial-auto-var-init=zero)
  string(MAKE_C_IDENTIFIER "KLUIS_HAVE${flag}" supported)
  check_c_compiler_flag(${flag} ${supported})
  if(${supported})
    add_compile_options(${flag})
  endif()
endforeach()

# Some compilers define it themselves, and would warn of a second definition.
include(CheckCSourceCompiles)
set(CMAKE_REQUIRED_FLAGS -O2)
check_c_source_compiles("
#ifndef _FORTIFY_SOURCE
#error not defined
#endif
int main(void) { return 0; }" KLUIS_FORTIFIED)
unset(CMAKE_REQUIRED_FLAGS)

# Every program and shared library gets the linker hardening of Debian's packages. Binding all symbols at load also
# protects secrets: lazy binding saves the vector registers, which may hold part of one, on the calling thread's stack.
# Without check_pie_supported(), CMake leaves it to the compiler's default whether a program is position-independent.
add_link_options(LINKER:-z,relro LINKER:-z,now LINKER:-z,noexecstack)
include(CheckPIESupported)
check_pie_supported(LANGUAGES C)

# Links the programs of this folder and those below it with lld, if it is installed. That halves the time for hundreds
# of large test programs. The search comes first, because CMake would remember a failed check after lld is installed.
function(kluis_prefer_lld)
  find_program(LLD_PROGRAM ld.lld)
  if(LLD_PROGRAM)
    include(CheckLinkerFlag)
    check_linker_flag(C -fuse-ld=lld KLUIS_HAVE_LLD)
    if(KLUIS_HAVE_LLD)
      add_link_options(-fuse-ld=lld)
    endif()
  endif()
endfunction()
if(KLUIS_SANITIZE OR KLUIS_COVERAGE)
  kluis_prefer_lld()
endif()

function(kluis_flags target)
  target_compile_options(${target} PRIVATE ${KLUIS_WARNINGS} -fstack-protector-strong
                                           -fno-omit-frame-pointer)
  target_compile_definitions(${target} PRIVATE _GNU_SOURCE KLUIS_VERSION="${PROJECT_VERSION}")
  target_include_directories(${target} PUBLIC ${PROJECT_SOURCE_DIR})
  if(KLUIS_SANITIZE)
    target_compile_options(${target} PRIVATE -fsanitize=${KLUIS_SANITIZE})
    target_link_options(${target} PUBLIC -fsanitize=${KLUIS_SANITIZE})
  endif()
  if(KLUIS_FUZZ)
    target_compile_options(${target} PRIVATE -fsanitize=fuzzer-no-link)
    target_link_options(${target} PUBLIC -fsanitize=fuzzer-no-link)
  endif()
  if(KLUIS_COVERAGE AND CMAKE_C_COMPILER_ID STREQUAL "Clang")
    # With %c the counters live in a mapped file, so they survive SIGKILL. With %m all processes of one
    # program share that file. A test gets counters only if it compiles sources of the server itself.
    file(RELATIVE_PATH folder ${PROJECT_SOURCE_DIR} ${CMAKE_CURRENT_SOURCE_DIR})
    get_target_property(sources ${target} SOURCES)
    string(FIND "${sources}" "${PROJECT_SOURCE_DIR}/server/" server_source)
    if(NOT folder MATCHES "^tests(/|$)" OR server_source GREATER_EQUAL 0)
      target_compile_options(${target} PRIVATE -fprofile-instr-generate=${PROJECT_BINARY_DIR}/counts/%m%c.profraw
                             -fcoverage-mapping -fprofile-update=atomic "SHELL:-mllvm -runtime-counter-relocation")
      target_link_options(${target} PUBLIC -fprofile-instr-generate)
    endif()
  elseif(KLUIS_COVERAGE)
    target_compile_options(${target} PRIVATE --coverage)
    target_link_options(${target} PUBLIC --coverage)
  endif()
  if(NOT KLUIS_SANITIZE AND NOT KLUIS_FORTIFIED)
    target_compile_definitions(${target} PRIVATE $<$<CONFIG:Release,RelWithDebInfo,MinSizeRel>:_FORTIFY_SOURCE=2>)
  endif()
endfunction()

function(kluis_library name)
  add_library(${name} STATIC ${ARGN})
  kluis_flags(${name})
endfunction()

function(kluis_program name)
  add_executable(${name} ${ARGN})
  kluis_flags(${name})
  if(KLUIS_TESTS AND KLUIS_SANITIZE STREQUAL "thread")
    target_link_libraries(${name} PRIVATE kl_tsan)
  endif()
endfunction()
