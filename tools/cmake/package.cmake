# What `cmake --install` puts where, and the packages that cpack makes of it: a .deb, and an .rpm where rpmbuild is.
include(GNUInstallDirs)
# mount(8) looks for the program by the type that the kernel shows, to change the options of what is mounted. Without it
# the kernel takes them all, and does nothing.
foreach(type fuseblk fuse)
  file(CREATE_LINK mount.corral ${CMAKE_BINARY_DIR}/mount.${type}.corral SYMBOLIC)
  install(FILES ${CMAKE_BINARY_DIR}/mount.${type}.corral DESTINATION sbin)
endforeach()
install(TARGETS mkfs.corral fsck.corral mount.corral corral RUNTIME DESTINATION sbin)
install(DIRECTORY ${CMAKE_SOURCE_DIR}/docs/man/ DESTINATION share/man/man8 FILES_MATCHING PATTERN "*.8")
# A static program is a copy of its libraries, too: tools/package/notices writes whose terms hold for them.
set(CORRAL_NOTICES ${CMAKE_SOURCE_DIR}/LICENSE)
if(CORRAL_PACKAGE)
  set(CORRAL_NOTICES ${CMAKE_BINARY_DIR}/notices)
endif()
install(FILES ${CORRAL_NOTICES} DESTINATION share/doc/corral RENAME copyright)
install(FILES README.md CHANGELOG.md SECURITY.md DESTINATION share/doc/corral)
install(DIRECTORY ${CMAKE_SOURCE_DIR}/docs/ DESTINATION share/doc/corral/docs
  FILES_MATCHING PATTERN "*.md" PATTERN "*.json" PATTERN "*.png" PATTERN man EXCLUDE)
install(FILES ${CMAKE_SOURCE_DIR}/tools/package/corral@.service ${CMAKE_SOURCE_DIR}/tools/package/corral-wait@.service
  ${CMAKE_SOURCE_DIR}/tools/package/corral-scrub@.service ${CMAKE_SOURCE_DIR}/tools/package/corral-scrub@.timer
  DESTINATION lib/systemd/system)
install(PROGRAMS ${CMAKE_SOURCE_DIR}/tools/package/corral-generator DESTINATION lib/systemd/system-generators)
install(PROGRAMS ${CMAKE_SOURCE_DIR}/tools/package/corral-wait DESTINATION libexec/corral)
install(PROGRAMS ${CMAKE_SOURCE_DIR}/tools/package/umount.corral ${CMAKE_SOURCE_DIR}/tools/package/corral-nfs-head
  DESTINATION sbin)
install(FILES ${CMAKE_SOURCE_DIR}/tools/package/61-corral.rules DESTINATION lib/udev/rules.d)
# Pacemaker looks for resource agents there: this one is ocf:corral:Filesystem.
install(PROGRAMS ${CMAKE_SOURCE_DIR}/tools/package/ocf/Filesystem DESTINATION lib/ocf/resource.d/corral)
install(FILES ${CMAKE_SOURCE_DIR}/tools/package/ocf/disks-first.conf
  DESTINATION lib/systemd/system/resource-agents-deps.target.d RENAME corral.conf)
install(FILES ${CMAKE_SOURCE_DIR}/tools/package/needrestart.conf DESTINATION /etc/needrestart/conf.d RENAME corral.conf)
install(FILES ${CMAKE_SOURCE_DIR}/tools/package/corral.cil ${CMAKE_SOURCE_DIR}/deploy/helm/corral-csi/corral-alerts.yml
  DESTINATION share/corral)
# bash-completion looks for a file by the name of the program.
foreach(program corral mkfs.corral fsck.corral mount.corral)
  install(FILES ${CMAKE_SOURCE_DIR}/tools/package/completions/corral.bash
    DESTINATION share/bash-completion/completions RENAME ${program})
endforeach()
install(FILES ${CMAKE_SOURCE_DIR}/tools/package/completions/_corral DESTINATION share/zsh/vendor-completions)

set(CPACK_GENERATOR DEB)
find_program(CORRAL_RPMBUILD rpmbuild)
if(CORRAL_RPMBUILD)
  list(APPEND CPACK_GENERATOR RPM)
endif()
set(CPACK_PACKAGE_NAME corral)
set(CPACK_PACKAGE_VENDOR "Corral developers")
# The formats want a name, and a .deb one of the form "name <address>" for archives only. There is no address.
set(CPACK_PACKAGE_CONTACT "Corral developers")
set(CPACK_PACKAGE_VERSION ${CORRAL_VERSION})
set(CPACK_PACKAGE_DESCRIPTION_SUMMARY "${PROJECT_DESCRIPTION}")
set(CPACK_PACKAGE_DESCRIPTION
"Several machines that see one disk mount one POSIX filesystem on it. The volume is a GFS2 volume; each mount is one
process that is filesystem, lock manager, membership and fencing. No kernel module, no daemon, no configuration file.")
set(CPACK_PACKAGING_INSTALL_PREFIX /usr)
set(CPACK_STRIP_FILES ON)
set(CPACK_DEBIAN_FILE_NAME DEB-DEFAULT)
if(CORRAL_PACKAGE)
  set(CPACK_SOURCE_TIME ${CORRAL_SOURCE_TIME})
  set(CPACK_PRE_BUILD_SCRIPTS ${CMAKE_SOURCE_DIR}/tools/cmake/package_times.cmake)
  # rpmbuild would ask for a loader of shared libraries.
  set(CPACK_RPM_PACKAGE_AUTOREQ OFF)
  set(CPACK_RPM_SPEC_MORE_DEFINE "%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1
%global _buildhost localhost
%global _build_id_links none")
else()
  set(CPACK_DEBIAN_PACKAGE_SHLIBDEPS ON)
endif()
set(CPACK_DEBIAN_PACKAGE_CONTROL_EXTRA ${CMAKE_SOURCE_DIR}/tools/package/postinst
  ${CMAKE_SOURCE_DIR}/tools/package/prerm ${CMAKE_SOURCE_DIR}/tools/package/conffiles)
set(CPACK_DEBIAN_PACKAGE_CONTROL_STRICT_PERMISSION ON)
set(CPACK_RPM_POST_INSTALL_SCRIPT_FILE ${CMAKE_SOURCE_DIR}/tools/package/postinst)
set(CPACK_RPM_PRE_UNINSTALL_SCRIPT_FILE ${CMAKE_SOURCE_DIR}/tools/package/prerm)
set(CPACK_DEBIAN_PACKAGE_SECTION admin)
set(CPACK_DEBIAN_PACKAGE_SUGGESTS "gfs2-utils, tgt")
set(CPACK_RPM_FILE_NAME RPM-DEFAULT)
set(CPACK_RPM_PACKAGE_LICENSE "Apache-2.0")
if(CORRAL_PACKAGE)
  string(APPEND CPACK_RPM_PACKAGE_LICENSE " AND LGPL-2.1-or-later AND GPL-3.0-or-later WITH GCC-exception-3.1"
    " AND BSD-3-Clause AND MIT AND BSL-1.0")
endif()
set(CPACK_RPM_PACKAGE_GROUP "System Environment/Base")
set(CPACK_RPM_PACKAGE_DESCRIPTION "${CPACK_PACKAGE_DESCRIPTION}")
# Those folders belong to other packages.
set(CPACK_RPM_EXCLUDE_FROM_AUTO_FILELIST_ADDITION /usr/sbin /usr/share/man /usr/share/man/man8 /usr/lib/systemd
  /usr/lib/systemd/system /usr/share/bash-completion /usr/share/bash-completion/completions /usr/share/zsh
  /usr/share/zsh/vendor-completions /usr/lib/ocf /usr/lib/ocf/resource.d /usr/libexec
  /usr/lib/systemd/system-generators /usr/lib/udev /usr/lib/udev/rules.d /etc/needrestart /etc/needrestart/conf.d)
include(CPack)
