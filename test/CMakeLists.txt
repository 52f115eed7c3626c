find_package(Catch2 REQUIRED)
add_library(corral_catch STATIC support/catch_main.cpp support/sha256.cpp support/golden.cpp support/manifest.cpp)
target_link_libraries(corral_catch PUBLIC corral_options Catch2::Catch2 corral_formatting nlohmann_json::nlohmann_json
  PRIVATE OpenSSL::Crypto)
target_compile_options(corral_catch PRIVATE ${CORRAL_TEST_OPTIONS})
# Disks, reservations and networks that are simulated.
corral_module(simulated USES disk cluster SOURCES support/disk_image.cpp support/reservation_table.cpp
  support/simulated_device.cpp support/simulated_disk.cpp support/simulated_network.cpp
  support/simulated_paths.cpp support/simulated_reservations.cpp)
corral_precompiled(corral_precompiled_tests HEADERS ${CORRAL_COMMON_HEADERS} [["test/support/catch.h"]]
  LINKS Catch2::Catch2 corral_formatting OPTIONS ${CORRAL_TEST_OPTIONS})

corral_add_test(harness ${CMAKE_CURRENT_SOURCE_DIR}/harness/harness-test $<TARGET_FILE:test_ondisk>)
if(NOT CORRAL_SANITIZE)
  corral_add_test(runner python3 -B ${CMAKE_CURRENT_SOURCE_DIR}/harness/runner_test.py ${CMAKE_BINARY_DIR})
  set_tests_properties(runner PROPERTIES TIMEOUT 600)
endif()

corral_test(test_base    base    USES base)
corral_test(test_ondisk  base/ondisk  GOLDEN USES simulated ondisk base)
corral_test(test_disk    base/disk    USES simulated disk base)
# The same devices where io_uring is forbidden.
corral_add_test(test_disk_threads ${CMAKE_CURRENT_SOURCE_DIR}/support/without-io-uring $<TARGET_FILE:test_disk>
  --filenames-as-tags "[#kernel_device_test]~[io_uring]")
corral_test(test_journal journal USES simulated journal disk ondisk base)
corral_test(test_offline journal/offline GOLDEN USES simulated adopt mkfs cluster fs offline journal disk ondisk base
  LINKS nlohmann_json::nlohmann_json)
foreach(source volume/quota_check inspect/space_report)
  target_sources(test_offline PRIVATE ${CMAKE_SOURCE_DIR}/tools/corral/${source}.cpp)
endforeach()
corral_test(test_cluster dlm/cluster EXCLUDE "[sim]" USES simulated adopt mkfs cluster fs offline journal disk ondisk base)
target_sources(test_cluster PRIVATE support/simulated_cluster.cpp)
corral_add_test(test_cluster_sim test_cluster "[sim]")
set_tests_properties(test_cluster_sim PROPERTIES LABELS sim TIMEOUT 900)
corral_test(test_dlm     dlm     USES dlm cluster base)
corral_test(test_control fs/control USES input mount control offline disk base LINKS CLI11::CLI11)
foreach(source cluster/locks_command cluster/top_command insight/activity_text insight/screen_text
               insight/user_names mounts answer_deadline)
  target_sources(test_control PRIVATE ${CMAKE_SOURCE_DIR}/tools/corral/${source}.cpp)
endforeach()
corral_test(test_node    fs/node    USES node fence cluster disk base)
corral_test(test_fence   fence   USES simulated fence cluster disk base)
target_sources(test_fence PRIVATE sim/cluster/path_simulation.cpp)
corral_test(test_fsck    fs/fsck    GOLDEN USES simulated mkfs fsck fs offline journal disk ondisk base LINKS nlohmann_json::nlohmann_json)
corral_test(test_image   tools/image   GOLDEN USES simulated image mkfs fsck fs offline journal disk ondisk base
  LINKS nlohmann_json::nlohmann_json)
corral_test(test_doctor  tools/doctor  USES doctor cluster disk base LINKS nlohmann_json::nlohmann_json)
corral_test(test_fs      fs/core      GOLDEN USES simulated mkfs fs offline journal disk ondisk base)
corral_test(test_fuse    fs/fuse    USES simulated mkfs fuse fs journal disk ondisk base)
corral_test(test_mount   fs/mount   USES simulated mkfs mount fs journal disk ondisk base)
corral_test(test_services fs/services USES simulated mkfs services fs journal disk ondisk base)
corral_test(test_mkfs    tools/mkfs    USES simulated mkfs disk ondisk base)

# A mounted filesystem on a simulated disk; CORRAL_SEED, CORRAL_SEEDS and CORRAL_CUTS choose what is tried.
corral_test(test_sim sim EXCLUDE "[crash]" USES simulated mkfs fsck node fence dlm cluster fs offline journal disk ondisk base)
corral_add_test(test_sim_crash test_sim "[crash]~[cuts]")
corral_add_test(test_sim_cuts test_sim "[cuts]")
# The longest of all begin first, so that the others run beside them.
set_tests_properties(test_sim test_sim_crash test_sim_cuts PROPERTIES LABELS sim TIMEOUT 1800 COST 1000)
set_tests_properties(test_sim_cuts PROPERTIES COST 2000)

# Whole clusters as a program; see docs/internals/TESTING.md.
file(GLOB simulation_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/sim/cluster/*.cpp
  ${CMAKE_CURRENT_SOURCE_DIR}/sim/kernel/*.cpp ${CMAKE_CURRENT_SOURCE_DIR}/sim/rejoin/*.cpp
  ${CMAKE_CURRENT_SOURCE_DIR}/sim/liveness/*.cpp ${CMAKE_CURRENT_SOURCE_DIR}/sim/names/*.cpp)
list(FILTER simulation_sources EXCLUDE REGEX "(corral_sim|_test)\\.cpp$")
file(GLOB planted_bugs CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/planted/*.patch)
list(LENGTH planted_bugs planted_bugs)
set(planted_bugs CORRAL_PLANTED_BUGS=${planted_bugs})
if(CORRAL_PLANT_BUGS)
  list(APPEND planted_bugs CORRAL_PLANT_BUGS)
endif()
set_source_files_properties(sim/cluster/planted_bugs.cpp PROPERTIES COMPILE_DEFINITIONS "${planted_bugs}")
corral_module(simulation SOURCES ${simulation_sources} sim/workload.cpp sim/workload_special.cpp
  USES simulated mkfs fsck node fuse)
corral_add_test(planted_bugs_fit ${CMAKE_CURRENT_SOURCE_DIR}/planted/plant ${CMAKE_CURRENT_BINARY_DIR}/planted)
corral_tool(corral-sim SOURCES sim/cluster/corral_sim.cpp USES simulation LINKS CLI11::CLI11)
set(found_seeds "")
if(CORRAL_SANITIZE)
  set(found_seeds EXCLUDE "[found]")  # they take minutes, and run in the build without sanitizers
endif()
corral_test(test_simulation sim/cluster ONLY "_test\\.cpp$" ${found_seeds} USES simulation)
set_tests_properties(test_simulation PROPERTIES LABELS sim TIMEOUT 1800 COST 500)
corral_test(test_kernel_model sim/kernel ONLY "_test\\.cpp$" USES simulation)
set_tests_properties(test_kernel_model PROPERTIES LABELS sim TIMEOUT 900)
corral_test(test_scrub fs/scrub GOLDEN EXCLUDE "[given]" USES simulation scrub)
set_tests_properties(test_scrub PROPERTIES LABELS sim TIMEOUT 900)
if(NOT CORRAL_SANITIZE)
  corral_add_test(simulated_clusters corral-sim --seeds 101..160 --quiet)
  corral_add_test(recorded_seeds ${CMAKE_CURRENT_SOURCE_DIR}/search --replay)
  set_tests_properties(simulated_clusters recorded_seeds PROPERTIES LABELS sim TIMEOUT 900)
  set_tests_properties(recorded_seeds PROPERTIES ENVIRONMENT CORRAL_BUILD=${CMAKE_BINARY_DIR})
endif()

# LUNs behind iSCSI, on a tgtd that each test starts for itself.
corral_test(test_iscsi base/disk/iscsi USES disk base)
target_sources(test_iscsi PRIVATE support/tgt_target.cpp support/tcp_proxy.cpp)
set_tests_properties(test_iscsi PROPERTIES LABELS e2e TIMEOUT 900)
# Lock managers of whole clusters on a simulated network; CORRAL_SEED and CORRAL_SEEDS choose what is tried.
corral_test(test_dlm_sim dlm/sim USES simulated node dlm cluster base)
set_tests_properties(test_dlm_sim PROPERTIES LABELS sim TIMEOUT 1800)

# The kernel's own SCSI and NVMe disks, in virtual machines (qemu).
add_executable(kernel_reservations kernel/kernel_reservations_test.cpp)
target_link_libraries(kernel_reservations PRIVATE corral_options corral_catch corral_disk corral_base)
set(kernel_tests ${CMAKE_CURRENT_SOURCE_DIR}/kernel)
corral_add_test(kernel_reservations ${kernel_tests}/reservations.py $<TARGET_FILE:kernel_reservations>)
foreach(kind scsi nvme watchdog ports lvm lvm-nvme lvm-multipath map pvmove qualify qualify-multipath qualify-nvme)
  corral_add_test(kernel_${kind} ${kernel_tests}/cluster.py ${kind} $<TARGET_FILE_DIR:mount.corral>)
endforeach()
corral_add_test(kernel_host ${kernel_tests}/host.py $<TARGET_FILE_DIR:mount.corral>)
corral_add_test(kernel_names ${kernel_tests}/names.py $<TARGET_FILE_DIR:mount.corral>)
set_tests_properties(kernel_reservations kernel_scsi kernel_nvme kernel_watchdog kernel_ports kernel_lvm
  kernel_lvm-nvme kernel_lvm-multipath kernel_map kernel_names
  kernel_pvmove kernel_qualify kernel_qualify-multipath kernel_qualify-nvme
  kernel_host PROPERTIES LABELS kernel TIMEOUT 1800 ENVIRONMENT PYTHONDONTWRITEBYTECODE=1)
foreach(case SharedDisk Multipath Proxmox)
  corral_add_test(kernel_maps_${case} ${kernel_tests}/maps.py $<TARGET_FILE_DIR:mount.corral> ${case})
  set_tests_properties(kernel_maps_${case} PROPERTIES LABELS kernel TIMEOUT 1800 ENVIRONMENT PYTHONDONTWRITEBYTECODE=1)
endforeach()
foreach(case OldKernel OnNvme OnMultipath WithWatchdog)
  corral_add_test(kernel_handovers_${case} ${kernel_tests}/handovers.py $<TARGET_FILE_DIR:mount.corral> ${case})
  set_tests_properties(kernel_handovers_${case} PROPERTIES LABELS kernel TIMEOUT 1800 ENVIRONMENT PYTHONDONTWRITEBYTECODE=1)
endforeach()
foreach(case Linux510 Linux61 Linux612 Systemd)
  corral_add_test(kernel_sync_${case} ${kernel_tests}/sync.py $<TARGET_FILE_DIR:mount.corral> ${case})
  set_tests_properties(kernel_sync_${case} PROPERTIES LABELS kernel TIMEOUT 1800 ENVIRONMENT PYTHONDONTWRITEBYTECODE=1)
endforeach()
foreach(case Paths ReplacedLun Reboots MappedFile LogicalVolumes NvmeNative NvmeMapped)
  corral_add_test(multipath_${case} ${kernel_tests}/multipath.py $<TARGET_FILE_DIR:mount.corral> ${case})
  set_tests_properties(multipath_${case} PROPERTIES LABELS multipath TIMEOUT 3600 ENVIRONMENT PYTHONDONTWRITEBYTECODE=1)
endforeach()
corral_add_test(multipath_boot ${kernel_tests}/boot.py $<TARGET_FILE_DIR:mount.corral>)
set_tests_properties(multipath_boot PROPERTIES LABELS multipath TIMEOUT 3600 ENVIRONMENT PYTHONDONTWRITEBYTECODE=1)
foreach(case Hardened Selinux)
  corral_add_test(hardened_${case} ${kernel_tests}/hardened.py $<TARGET_FILE_DIR:mount.corral> ${case})
  set_tests_properties(hardened_${case} PROPERTIES LABELS hardened TIMEOUT 7200
    ENVIRONMENT "PYTHONDONTWRITEBYTECODE=1;CORRAL_BUILD=${CMAKE_BINARY_DIR}")
endforeach()
# With the usual suites, too: it is short, and nothing in it depends on time.
set_tests_properties(kernel_reservations PROPERTIES LABELS "kernel;e2e")
# A watchdog that resets its machine, in User Mode Linux.
corral_add_test(kernel_softdog ${kernel_tests}/watchdog $<TARGET_FILE_DIR:mount.corral>)
set_tests_properties(kernel_softdog PROPERTIES LABELS kernel TIMEOUT 900)

# Two nodes with real mounts in one process; skips itself where there can be none.
corral_test(test_front fs/fuse/front USES simulated mkfs fuse fs offline journal disk ondisk base)
# One of its cases runs three busy loops, so few tests may run beside it.
set_tests_properties(test_front PROPERTIES LABELS e2e TIMEOUT 900 PROCESSORS 3)

# What real mounts answered, judged as the simulator judges its own.
corral_tool(mount-history SOURCES e2e/mount_history.cpp USES simulation)
# One file, written in every way at once.
corral_tool(mixed-writers SOURCES e2e/mixed_writers.cpp USES base)

# Programs that measure; see the head of each.
corral_tool(lock_recovery SOURCES bench/lock_recovery.cpp USES dlm cluster disk base)
add_executable(workload bench/workload.cpp)
target_link_libraries(workload PRIVATE corral_options fmt::fmt)
add_executable(slow_disk bench/slow_disk.cpp)
target_link_libraries(slow_disk PRIVATE corral_options PkgConfig::fuse3)
add_executable(lock_workload bench/lock_workload.cpp)
target_link_libraries(lock_workload PRIVATE corral_options fmt::fmt)

# Programs as their users meet them.
corral_test(test_programs tools/programs USES base)
set_tests_properties(test_programs PROPERTIES LABELS programs)
add_dependencies(test_programs mkfs.corral fsck.corral mount.corral corral)
target_compile_definitions(test_programs PRIVATE CORRAL_TOOLS_FOLDER="$<TARGET_FILE_DIR:mkfs.corral>"
  CORRAL_SOURCE_FOLDER="${CMAKE_SOURCE_DIR}")

# gfs2-utils and, in User Mode Linux, the kernel's GFS2 as judges of whole volumes.
corral_test(test_interop interop EXCLUDE "[uml]" USES base)
add_dependencies(test_interop mkfs.corral corral)
target_compile_definitions(test_interop PRIVATE CORRAL_TOOLS_FOLDER="$<TARGET_FILE_DIR:mkfs.corral>"
  CORRAL_SOURCE_FOLDER="${CMAKE_SOURCE_DIR}")
set_tests_properties(test_interop PROPERTIES LABELS interop TIMEOUT 3600)
corral_add_test(test_interop_kernel test_interop "[uml]")
set_tests_properties(test_interop_kernel PROPERTIES LABELS interop TIMEOUT 3600)

# Real mounts, and volumes that pass between us and the kernel's GFS2.
add_subdirectory(e2e)
add_subdirectory(differential)
# Block sizes beside 4096 and 512 only where CORRAL_INTEROP is all when CMake runs.
set(round_trip_block_sizes 4096 512)
if("$ENV{CORRAL_INTEROP}" STREQUAL "all")
  list(APPEND round_trip_block_sizes 1024 2048)
endif()
foreach(block_size ${round_trip_block_sizes})
  corral_add_test(round_trip_${block_size}
    ${CMAKE_CURRENT_SOURCE_DIR}/interop/round-trip $<TARGET_FILE_DIR:mount.corral> ${block_size})
  set_tests_properties(round_trip_${block_size} PROPERTIES WORKING_DIRECTORY ${CMAKE_CURRENT_SOURCE_DIR}
    LABELS interop TIMEOUT 1800)
endforeach()
corral_add_test(repair_volume ${CMAKE_CURRENT_SOURCE_DIR}/interop/repair-volume $<TARGET_FILE_DIR:mkfs.corral>
  $<TARGET_FILE:test_scrub>)
set_tests_properties(repair_volume PROPERTIES LABELS "interop;sweep" TIMEOUT 1800)
set_property(TEST test_scrub_golden APPEND PROPERTY LABELS sweep)

# test/search runs these with fresh seeds. corral-sim has the scenarios of test_simulation and test_kernel_model.
set_property(TEST test_base test_cluster test_cluster_sim test_dlm_sim test_fs test_fsck test_image_golden test_scrub
  test_sim test_sim_crash test_sim_cuts test_front round_trip_4096 round_trip_512 APPEND PROPERTY LABELS seeded)
# These have a longer form (test/support/sweep.h).
set_property(TEST test_cluster test_cluster_sim test_fsck test_image_golden test_kernel_model test_scrub test_sim
  test_sim_crash test_sim_cuts test_simulation test_front APPEND PROPERTY LABELS sweep)

# What the suite asan runs. It needs no benchmark and no helper of the tests with real mounts.
get_directory_property(sanitized_tests BUILDSYSTEM_TARGETS)
list(FILTER sanitized_tests INCLUDE REGEX "^test_")
list(REMOVE_ITEM sanitized_tests test_front test_interop test_iscsi)
add_custom_target(sanitized_tests DEPENDS ${sanitized_tests})
# What the tests with real mounts need. test/run builds the rest while they run.
add_custom_target(programs DEPENDS mkfs.corral fsck.corral mount.corral corral)
add_custom_target(e2e_programs DEPENDS programs corral-csi test_iscsi test_front kernel_reservations mount-history
  mixed-writers failing-calls differential late-effects)
