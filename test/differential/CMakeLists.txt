# The differential tester uses no library of Corral's: it judges the mounts from outside.
file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*.cpp)
corral_unity(differential sources)
add_executable(differential ${sources})
target_link_libraries(differential PRIVATE corral_options fmt::fmt PkgConfig::uring Threads::Threads)
