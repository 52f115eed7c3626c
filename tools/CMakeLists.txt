# corral_tool(NAME SOURCES... USES module... LINKS library...): one program.
function(corral_tool name)
  cmake_parse_arguments(ARG "" "" "SOURCES;USES;LINKS" ${ARGN})
  add_executable(${name} ${ARG_SOURCES})
  target_precompile_headers(${name} REUSE_FROM corral_precompiled_common)
  target_link_libraries(${name} PRIVATE corral_options ${ARG_LINKS})
  # A program loads what it needs itself, not all that the modules it uses could need.
  target_link_options(${name} PRIVATE -Wl,--as-needed)
  if(CORRAL_PACKAGE)
    target_link_options(${name} PRIVATE -static-pie -Wl,-z,relro,-z,now)
  elseif(NOT CORRAL_SANITIZE)
    target_link_options(${name} PRIVATE -static-libstdc++ -static-libgcc)
  endif()
  foreach(used ${ARG_USES})
    if(TARGET corral_${used})
      target_link_libraries(${name} PRIVATE corral_${used})
    endif()
  endforeach()
endfunction()

# The layout of new volumes and its writing through the Device seam; also for tests.
file(GLOB mkfs_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/mkfs/*.cpp)
add_library(corral_mkfs STATIC ${mkfs_sources})
target_precompile_headers(corral_mkfs REUSE_FROM corral_precompiled_common)
target_link_libraries(corral_mkfs PUBLIC corral_options corral_cluster corral_ondisk corral_disk corral_base)

# Taking volumes into our care and giving them back.
file(GLOB adopt_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/adopt/*.cpp)
add_library(corral_adopt STATIC ${adopt_sources})
target_precompile_headers(corral_adopt REUSE_FROM corral_precompiled_common)
target_link_libraries(corral_adopt PUBLIC corral_mkfs corral_fs corral_offline corral_cluster)

# Images of a volume's metadata.
file(GLOB image_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/image/*.cpp)
add_library(corral_image STATIC ${image_sources})
target_precompile_headers(corral_image REUSE_FROM corral_precompiled_common)
target_link_libraries(corral_image PUBLIC corral_options corral_fsck corral_cluster corral_offline
  PRIVATE PkgConfig::zstd)

# What makes a node fail later.
file(GLOB doctor_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/doctor/*.cpp)
add_library(corral_doctor STATIC ${doctor_sources})
target_precompile_headers(corral_doctor REUSE_FROM corral_precompiled_common)
target_link_libraries(corral_doctor PUBLIC corral_options corral_adopt corral_node)

file(GLOB mkfs_corral_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/mkfs/cli/*.cpp)
corral_tool(mkfs.corral
  SOURCES ${mkfs_corral_sources}
  USES mkfs disk ondisk base
  LINKS CLI11::CLI11 PkgConfig::blkid PkgConfig::uuid)

corral_tool(mount.corral SOURCES mount_corral.cpp USES mount LINKS CLI11::CLI11)

file(GLOB fsck_corral_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/fsck_corral/*.cpp)
corral_tool(fsck.corral
  SOURCES fsck_corral.cpp ${fsck_corral_sources}
  USES fsck cluster offline journal disk ondisk base
  LINKS CLI11::CLI11 nlohmann_json::nlohmann_json)

file(GLOB_RECURSE corral_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/corral/*.cpp)
corral_tool(corral
  SOURCES corral.cpp ${corral_sources} fsck_corral/terminal.cpp
  USES mount doctor adopt image mkfs control fence cluster fs offline journal disk ondisk base
  LINKS CLI11::CLI11 nlohmann_json::nlohmann_json PkgConfig::uuid)
# CLI11 and the JSON library are made of inline functions, which each source would have compiled anew.
set_target_properties(corral PROPERTIES UNITY_BUILD ON UNITY_BUILD_BATCH_SIZE 8)
