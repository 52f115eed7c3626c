# One libFuzzer program for every kind of structure read from disk or sent by a peer; see test/fuzz/run.
file(GLOB fuzz_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/fuzz_*.cpp)
add_custom_target(fuzz_targets)
foreach(source ${fuzz_sources})
  get_filename_component(name ${source} NAME_WE)
  add_executable(${name} ${source})
  target_link_libraries(${name} PRIVATE corral_options corral_journal corral_disk corral_ondisk corral_dlm corral_cluster
    corral_base)
  target_link_options(${name} PRIVATE -fsanitize=fuzzer)
  add_dependencies(fuzz_targets ${name})
endforeach()
# This build has no test libraries.
target_sources(fuzz_log PRIVATE ../support/disk_image.cpp ../support/reservation_table.cpp
  ../support/simulated_device.cpp ../support/simulated_disk.cpp ../support/simulated_reservations.cpp)
