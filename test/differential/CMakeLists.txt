# The differential tester uses no library of Corral's: it judges the mounts from outside.
file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*.cpp)
corral_unity(differential sources)
add_executable(differential ${sources})
target_link_libraries(differential PRIVATE corral_options fmt::fmt PkgConfig::uring Threads::Threads)

# CORRAL_RUN_SEED chooses the calls. Short rounds let each pattern have several.
corral_add_test(e2e_differential --own-network --in-memory
  python3 ${CMAKE_CURRENT_SOURCE_DIR}/nodes.py --seconds 20 --round-time 500 --longest-delay 10 --users 3)
# Asynchronous writes beside truncates and pollers are rare among all calls, and have had deadlocks of their own.
corral_add_test(e2e_differential_aio --own-network --in-memory python3 ${CMAKE_CURRENT_SOURCE_DIR}/nodes.py --seconds 15
  --patterns C-race --only pread,pwrite,direct,aio,uring,ftruncate,poll)
# Parallel direct writes need a file without a lasting cached handle, and can deadlock with the server's own open.
corral_add_test(e2e_differential_image --own-network --in-memory python3 ${CMAKE_CURRENT_SOURCE_DIR}/nodes.py --seconds 10
  --round-time 500 --patterns C-image --only pread,pwrite,direct,load)
set_tests_properties(e2e_differential e2e_differential_aio e2e_differential_image PROPERTIES
  LABELS "e2e;seeded" TIMEOUT 300 ENVIRONMENT
  "CORRAL_TOOLS=${CMAKE_BINARY_DIR}/tools;CORRAL_BUILD=${CMAKE_BINARY_DIR};PYTHONDONTWRITEBYTECODE=1")

# Nor does the tester of killed calls and retaken locks.
file(GLOB late_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/late/*.cpp)
corral_unity(late-effects late_sources)
add_executable(late-effects ${late_sources})
target_link_libraries(late-effects PRIVATE corral_options fmt::fmt PkgConfig::uring Threads::Threads)

corral_add_test(e2e_late_effects --own-network --in-memory
  python3 ${CMAKE_CURRENT_SOURCE_DIR}/late_effects.py cluster --seconds 7 --lanes 16)
corral_add_test(e2e_late_effects_single --own-network --in-memory
  python3 ${CMAKE_CURRENT_SOURCE_DIR}/late_effects.py single --seconds 10 --lanes 16)
set_tests_properties(e2e_late_effects e2e_late_effects_single PROPERTIES
  LABELS "e2e;seeded" TIMEOUT 300 ENVIRONMENT
  "CORRAL_TOOLS=${CMAKE_BINARY_DIR}/tools;CORRAL_BUILD=${CMAKE_BINARY_DIR};PYTHONDONTWRITEBYTECODE=1")
