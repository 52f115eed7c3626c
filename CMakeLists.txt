cmake_minimum_required(VERSION 4.4)

option(CORRAL_PACKAGE "Programs as packages carry them: static, hardened, with a version that rises (tools/make-packages)"
  OFF)
project(corral VERSION 0.5.0 LANGUAGES CXX DESCRIPTION "A shared-disk cluster filesystem in one FUSE process")
include(tools/cmake/version.cmake)
include(tools/cmake/compiler.cmake)
include(tools/cmake/dependencies.cmake)
include(tools/cmake/precompiled.cmake)
include(tools/cmake/planted.cmake)
include(tools/cmake/unity.cmake)
include(tools/cmake/modules.cmake)

set_source_files_properties(dlm/cluster/program_version.cpp PROPERTIES
  COMPILE_DEFINITIONS CORRAL_VERSION="${CORRAL_VERSION}")
# The first instantiates templates explicitly, the second includes kernel headers that clash with the C library's.
set_source_files_properties(base/format_library.cpp base/ondisk/linux_layout_check.cpp PROPERTIES
  SKIP_UNITY_BUILD_INCLUSION ON)
# These define constants of one name.
set_source_files_properties(fs/fuse/running_requests.cpp fs/fuse/waiting_requests.cpp PROPERTIES
  SKIP_UNITY_BUILD_INCLUSION ON)
if(CORRAL_PACKAGE)
  set_source_files_properties(base/process/host_names.cpp PROPERTIES COMPILE_DEFINITIONS CORRAL_STATIC)
endif()

# The libraries. test/lint/layers.py checks that their includes point one way.
corral_module(base    WITHOUT disk ondisk LINKS corral_formatting Threads::Threads)
corral_module(ondisk  IN base/ondisk USES base)
corral_module(disk    IN base/disk USES base LINKS PkgConfig::uring corral_libiscsi Boost::headers Threads::Threads)
corral_module(journal WITHOUT offline USES base ondisk disk)
corral_module(offline IN journal/offline USES base ondisk disk journal)
corral_module(cluster IN dlm/cluster USES base ondisk disk journal offline LINKS OpenSSL::SSL OpenSSL::Crypto)
corral_module(dlm     WITHOUT cluster USES base cluster LINKS Boost::headers)
corral_module(fsck    IN fs/fsck USES base ondisk disk journal offline cluster)
corral_module(fs      IN fs/core USES base ondisk disk journal offline)
corral_module(scrub   IN fs/scrub USES base ondisk disk journal fs fsck)
corral_module(fence   USES base disk offline cluster)
corral_module(control IN fs/control USES base disk LINKS nlohmann_json::nlohmann_json)
corral_module(snapshot IN fs/snapshot USES base ondisk disk offline cluster)
corral_module(node    IN fs/node USES base disk journal offline cluster dlm fence fs snapshot LINKS nlohmann_json::nlohmann_json)
corral_module(fuse    IN fs/fuse USES base ondisk disk journal fs dlm LINKS nlohmann_json::nlohmann_json)
corral_module(services IN fs/services USES base disk fs cluster dlm node)
corral_module(mount   IN fs/mount USES base ondisk disk journal fs cluster fence fsck scrub node fuse control services LINKS PkgConfig::fuse3)
include(tools/cmake/commit.cmake)

add_subdirectory(tools)
add_subdirectory(deploy/csi EXCLUDE_FROM_ALL)
include(tools/cmake/package.cmake)

option(CORRAL_BUILD_TESTS "Build the tests" ON)
if(CORRAL_BUILD_TESTS)
  enable_testing()
  add_subdirectory(test)
endif()
if(CORRAL_FUZZ)
  add_subdirectory(test/fuzz)
endif()
