# What an installation has beside programs and library: man pages, completion, the unit, examples, the manual.
set(KLUIS_ZSH_COMPLETION_DIR ${CMAKE_INSTALL_DATADIR}/zsh/site-functions CACHE STRING "Where zsh finds completions")

install(PROGRAMS systemd/kluis-restart DESTINATION ${CMAKE_INSTALL_BINDIR})
install(FILES man/kluis.1 systemd/kluis-restart.1 DESTINATION ${CMAKE_INSTALL_MANDIR}/man1)
install(FILES man/libkluis.3 DESTINATION ${CMAKE_INSTALL_MANDIR}/man3)
install(PROGRAMS systemd/kluis-install-node DESTINATION ${CMAKE_INSTALL_SBINDIR})
install(FILES man/kluisd.8 systemd/kluis-install-node.8 DESTINATION ${CMAKE_INSTALL_MANDIR}/man8)
install(FILES completion/kluis.bash DESTINATION ${CMAKE_INSTALL_DATADIR}/bash-completion/completions RENAME kluis)
install(FILES completion/kluis.zsh DESTINATION ${KLUIS_ZSH_COMPLETION_DIR} RENAME _kluis)
install(FILES completion/kluis.fish DESTINATION ${CMAKE_INSTALL_DATADIR}/fish/vendor_completions.d)
install(FILES kluisd.conf.example DESTINATION ${CMAKE_INSTALL_DOCDIR})
install(DIRECTORY ${PROJECT_SOURCE_DIR}/client/examples DESTINATION ${CMAKE_INSTALL_DOCDIR}
        FILES_MATCHING PATTERN "*.[ch]")

# The pages and the files that they link to keep their folders. That includes a second copy of the examples above,
# which are in other Debian packages than the manual.
foreach(folder client deploy server)
  install(DIRECTORY ${PROJECT_SOURCE_DIR}/${folder}/docs DESTINATION ${CMAKE_INSTALL_DOCDIR}/${folder} COMPONENT manual)
endforeach()
foreach(file README.md client/README.md deploy/README.md server/README.md tests/README.md tests/benchmarks.md
             tests/drills.md tests/fuzzing.md deploy/kluisd.conf.example deploy/systemd/kluis-agent.service)
  cmake_path(GET file PARENT_PATH folder)
  install(FILES ${PROJECT_SOURCE_DIR}/${file} DESTINATION ${CMAKE_INSTALL_DOCDIR}/${folder} COMPONENT manual)
endforeach()
install(DIRECTORY ${PROJECT_SOURCE_DIR}/client/examples DESTINATION ${CMAKE_INSTALL_DOCDIR}/client COMPONENT manual
        FILES_MATCHING PATTERN "*.[ch]")
install(DIRECTORY helm kubernetes prometheus proxy DESTINATION ${CMAKE_INSTALL_DOCDIR}/deploy COMPONENT manual
        REGEX "/(configure|prepare)$"
        PERMISSIONS OWNER_READ OWNER_WRITE OWNER_EXECUTE GROUP_READ GROUP_EXECUTE WORLD_READ WORLD_EXECUTE)
install(CODE "set(source_dir \"${PROJECT_SOURCE_DIR}\")
              set(doc_dir \"${CMAKE_INSTALL_DOCDIR}\")"
        SCRIPT source_links.cmake COMPONENT manual)

# The units name the programs where they are installed, which `cmake --install --prefix` decides.
install(CODE "set(units_made \"${CMAKE_CURRENT_BINARY_DIR}\")
              set(bindir \"${CMAKE_INSTALL_BINDIR}\")
              set(sbindir \"${CMAKE_INSTALL_SBINDIR}\")")
install(SCRIPT systemd/install.cmake)
