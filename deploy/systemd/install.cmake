# Part of `cmake --install`: installs the systemd units, with the installed programs in ExecStart.
get_filename_component(prefix "${CMAKE_INSTALL_PREFIX}" ABSOLUTE)
cmake_path(APPEND prefix "${sbindir}" kluisd OUTPUT_VARIABLE kluisd)
cmake_path(APPEND prefix "${bindir}" kluis OUTPUT_VARIABLE kluis)
foreach(name kluisd.service kluis-archive.service kluis-cluster-backup.service
             kluis-cluster-backup.timer)
  file(READ "${CMAKE_CURRENT_LIST_DIR}/${name}" unit)
  string(REPLACE "=/usr/sbin/kluisd " "=${kluisd} " unit "${unit}")
  string(REPLACE "ExecStart=/usr/bin/kluis " "ExecStart=${kluis} " unit "${unit}")
  file(WRITE "${units_made}/${name}" "${unit}")
  file(INSTALL DESTINATION "${prefix}/lib/systemd/system" TYPE FILE FILES "${units_made}/${name}")
endforeach()
