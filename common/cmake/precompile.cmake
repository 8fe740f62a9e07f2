# Precompiles the generated protobuf headers and OpenSSL's for the targets that use kl_proto. They are much longer
# than the files that include them. This is for gcc only, so the build with clang still finds a missing #include.
# -DCMAKE_DISABLE_PRECOMPILE_HEADERS=ON turns it off, which suits ccache. tests/compat/previous also applies this
# file to earlier releases.

# Sets RESULT if the target links kl_proto, directly or through other libraries.
function(kluis_uses_proto target result)
  get_target_property(pending ${target} LINK_LIBRARIES)
  set(seen)
  while(pending AND NOT kl_proto IN_LIST pending)
    list(POP_FRONT pending library)
    if(TARGET ${library} AND NOT library IN_LIST seen)
      list(APPEND seen ${library})
      get_property(more TARGET ${library} PROPERTY INTERFACE_LINK_LIBRARIES)
      list(APPEND pending ${more})
    endif()
  endwhile()
  set(${result} "${pending}" PARENT_SCOPE)
endfunction()

# gcc needs the same code generation options for a precompiled header and its users. So there is one header for
# each set of a folder's options, and for programs (-fPIE) and libraries (-fPIC).
function(kluis_precompile_for target options)
  string(SHA1 digest "${options}")
  string(SUBSTRING ${digest} 0 8 digest)
  set(headers precompiled_${digest})
  if(NOT TARGET ${headers})
    file(CONFIGURE OUTPUT precompiled.c CONTENT "typedef int not_empty;\n")
    add_library(${headers} OBJECT EXCLUDE_FROM_ALL ${PROJECT_BINARY_DIR}/precompiled.c)
    kluis_flags(${headers})
    set_target_properties(${headers} PROPERTIES POSITION_INDEPENDENT_CODE OFF)
    target_compile_options(${headers} PRIVATE ${options})
    target_link_libraries(${headers} PRIVATE kl_proto OpenSSL::SSL)
    target_precompile_headers(${headers} PRIVATE <rpc.pb-c.h> <command.pb-c.h> <item.pb-c.h> <peer.pb-c.h>
                                                 <openssl/ssl.h>)
  endif()
  target_precompile_headers(${target} REUSE_FROM ${headers})
endfunction()

function(kluis_precompile folder)
  get_property(targets DIRECTORY ${folder} PROPERTY BUILDSYSTEM_TARGETS)
  get_property(options DIRECTORY ${folder} PROPERTY COMPILE_OPTIONS)
  foreach(target ${targets})
    get_target_property(type ${target} TYPE)
    get_target_property(sources ${target} SOURCES)
    kluis_uses_proto(${target} uses_proto)
    if(NOT uses_proto OR NOT sources MATCHES "\\.c(;|$)" OR sources MATCHES "\\.cc(;|$)")
      continue()
    elseif(type STREQUAL "EXECUTABLE")
      kluis_precompile_for(${target} "${options};-fPIE")
    else()
      kluis_precompile_for(${target} "${options};-fPIC")
    endif()
  endforeach()
  get_property(children DIRECTORY ${folder} PROPERTY SUBDIRECTORIES)
  foreach(child ${children})
    kluis_precompile(${child})
  endforeach()
endfunction()

if(CMAKE_C_COMPILER_ID STREQUAL "GNU" AND NOT CMAKE_DISABLE_PRECOMPILE_HEADERS)
  # If gcc cannot use the precompiled header, it reads the headers themselves. That is no error.
  set(CMAKE_PCH_WARN_INVALID OFF)
  cmake_language(DEFER CALL kluis_precompile ${PROJECT_SOURCE_DIR})
endif()
