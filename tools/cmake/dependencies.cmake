# Every library the project stands on; tools/install-dependencies installs them all.
if(CORRAL_PACKAGE)
  set(CMAKE_FIND_LIBRARY_SUFFIXES .a)
  set(OPENSSL_USE_STATIC_LIBS ON)
endif()
find_package(PkgConfig REQUIRED)
find_package(Threads REQUIRED)
find_package(fmt REQUIRED)
find_package(spdlog REQUIRED)
find_package(Boost REQUIRED)
find_package(OpenSSL 3.0 REQUIRED)
find_package(CLI11 REQUIRED)
find_package(nlohmann_json REQUIRED)
pkg_check_modules(uring REQUIRED IMPORTED_TARGET liburing)
pkg_check_modules(iscsi REQUIRED IMPORTED_TARGET libiscsi)
pkg_check_modules(fuse3 REQUIRED IMPORTED_TARGET fuse3>=3.14)
pkg_check_modules(uuid REQUIRED IMPORTED_TARGET uuid)
pkg_check_modules(blkid REQUIRED IMPORTED_TARGET blkid)
pkg_check_modules(zstd REQUIRED IMPORTED_TARGET libzstd)

# As an archive libiscsi leaves out what is not used of it: its way over RDMA, which would have every program load the
# libraries of InfiniBand.
find_library(CORRAL_ISCSI_ARCHIVE libiscsi.a)
add_library(corral_libiscsi INTERFACE)
if(CORRAL_ISCSI_ARCHIVE)
  target_link_libraries(corral_libiscsi INTERFACE ${CORRAL_ISCSI_ARCHIVE})
else()
  target_link_libraries(corral_libiscsi INTERFACE PkgConfig::iscsi)
endif()

# The shared libraries of {fmt} and spdlog have another name in every release of a distribution, and a program that needs
# one runs on that release only. So their functions are compiled in (base/format_library.cpp, base/log.cpp).
add_library(corral_formatting INTERFACE)
target_include_directories(corral_formatting SYSTEM INTERFACE
  $<TARGET_PROPERTY:fmt::fmt,INTERFACE_INCLUDE_DIRECTORIES>
  $<TARGET_PROPERTY:spdlog::spdlog_header_only,INTERFACE_INCLUDE_DIRECTORIES>)
target_compile_definitions(corral_formatting INTERFACE SPDLOG_FMT_EXTERNAL)
