# Embeds text files in a C source file, as the kl_portal_files array that portal.h declares.
# Usage: cmake -DFILES=PATH;... -DOUT=FILE.c -P embed.cmake
set(type.css text/css)
set(type.html text/html)
set(type.js text/javascript)
set(type.svg image/svg+xml)

foreach(path IN LISTS FILES)
  get_filename_component(name "${path}" NAME)
  get_filename_component(extension "${path}" LAST_EXT)
  if(NOT DEFINED type${extension})
    message(FATAL_ERROR "${name}: no content type is known for ${extension}")
  endif()
  string(MAKE_C_IDENTIFIER "${name}" symbol)
  # ccache 4.7 does not track #embed, so the source must change with each file.
  file(SHA256 "${path}" digest)
  string(APPEND texts "/* ${digest} */\n")
  string(APPEND texts "static const unsigned char ${symbol}[] = {\n#embed \"${path}\" suffix(,)\n    0};\n")
  string(APPEND rows "    {\"${name}\", \"${type${extension}}; charset=utf-8\", ${symbol}},\n")
endforeach()
file(WRITE "${OUT}" "#include \"server/gateway/portal.h\"\n${texts}"
                    "const struct kl_portal_file kl_portal_files[] = {\n${rows}    {0, 0, 0},\n};\n")
