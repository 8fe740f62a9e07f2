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
install(FILES systemd/kluis-agent.service DESTINATION ${CMAKE_INSTALL_DOCDIR}/deploy/systemd)
install(FILES kluisd.conf.example DESTINATION ${CMAKE_INSTALL_DOCDIR})
install(DIRECTORY ${PROJECT_SOURCE_DIR}/client/examples DESTINATION ${CMAKE_INSTALL_DOCDIR}
        FILES_MATCHING PATTERN "*.[ch]")

# The pages keep their folders, so that the links between them work.
foreach(page README.md client/README.md client/access-control.md client/admin-commands.md client/az-output.md
             client/certificate-authority.md
             client/agent.md
             client/azure-clients.md client/certificates.md client/cli.md client/commands.md client/compatibility.md
             client/concepts.md client/deployments.md client/development-node.md client/errors.md client/events.md
             client/firewall.md client/forwarding.md client/groups.md client/json-input.md client/keys.md
             client/library.md client/limits.md client/moving-vaults.md client/portal/README.md client/resources.md
             client/cache.md client/microsoft-names.md client/migrating.md deploy/emergency-reads.md deploy/fair-shares.md
             client/nginx.md client/revocation.md deploy/accidents.md deploy/expiry.md
             client/rest-api.md client/roles.md client/secrets.md client/single-sign-on.md client/trusted-issuers.md
             client/managed-identity.md client/rotating-passwords.md
             client/vaults.md client/webhooks.md deploy/README.md deploy/audit.md deploy/backup-restore.md deploy/changing-regions.md
             deploy/cluster-setup.md deploy/configuration.md deploy/hsm.md deploy/https.md deploy/installing.md
             deploy/kubernetes-pods.md deploy/kubernetes.md deploy/load-balancers.md deploy/maintenance.md
             deploy/monitoring.md deploy/new-cluster.md deploy/production-checklist.md deploy/purging.md
             deploy/recovery.md deploy/regions.md deploy/seal.md deploy/sizing.md deploy/tls.md
             deploy/troubleshooting.md deploy/upgrading.md server/README.md server/architecture.md
             server/contributing.md server/formats.md server/guarantees.md server/guards.md server/libraries.md
             server/moves.md server/security.md tests/README.md tests/benchmarks.md tests/drills.md)
  cmake_path(GET page PARENT_PATH folder)
  install(FILES ${PROJECT_SOURCE_DIR}/${page} DESTINATION ${CMAKE_INSTALL_DOCDIR}/${folder})
endforeach()
install(DIRECTORY helm kubernetes prometheus proxy DESTINATION ${CMAKE_INSTALL_DOCDIR}/deploy
        REGEX "/(configure|prepare)$"
        PERMISSIONS OWNER_READ OWNER_WRITE OWNER_EXECUTE GROUP_READ GROUP_EXECUTE WORLD_READ WORLD_EXECUTE)

# The units name the programs where they are installed, which `cmake --install --prefix` decides.
install(CODE "set(units_made \"${CMAKE_CURRENT_BINARY_DIR}\")
              set(bindir \"${CMAKE_INSTALL_BINDIR}\")
              set(sbindir \"${CMAKE_INSTALL_SBINDIR}\")")
install(SCRIPT systemd/install.cmake)
