# Language level, warnings and sanitizers for every target.
set(CORRAL_SANITIZE "" CACHE STRING "Sanitizers: empty, 'address,undefined' or 'thread'")
option(CORRAL_FUZZ "Build the libFuzzer targets" OFF)

if(CORRAL_FUZZ)
  if(NOT CMAKE_CXX_COMPILER_ID STREQUAL "Clang" OR CMAKE_CXX_COMPILER_VERSION VERSION_LESS 22)
    message(FATAL_ERROR "libFuzzer needs clang 22 or later. Run: test/run fuzz")
  endif()
elseif(NOT CMAKE_CXX_COMPILER_ID STREQUAL "GNU" OR CMAKE_CXX_COMPILER_VERSION VERSION_LESS 16)
  message(FATAL_ERROR
    "Corral needs GCC 16 or later, and ${CMAKE_CXX_COMPILER} is ${CMAKE_CXX_COMPILER_ID} ${CMAKE_CXX_COMPILER_VERSION}.\n"
    "Name another compiler with: CXX=g++-16 cmake --fresh ...")
endif()

# The newest standard that GCC 16 knows as published. It has C++26 as a draft.
set(CMAKE_CXX_STANDARD 23)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
set(CMAKE_CXX_EXTENSIONS OFF)
# No source imports a module, and looking for imports would preprocess each unit once more.
set(CMAKE_CXX_SCAN_FOR_MODULES OFF)
set(CMAKE_EXPORT_COMPILE_COMMANDS ON)
if(NOT CMAKE_BUILD_TYPE)
  set(CMAKE_BUILD_TYPE RelWithDebInfo CACHE STRING "Build type" FORCE)
endif()

add_library(corral_options INTERFACE)
target_include_directories(corral_options INTERFACE ${CMAKE_SOURCE_DIR})
target_compile_options(corral_options INTERFACE -fno-strict-aliasing)
if(CORRAL_FUZZ)
  # Warnings are the business of GCC's builds. The function sanitizer cannot represent coroutine frames.
  target_compile_options(corral_options INTERFACE -w -fsanitize=fuzzer-no-link,address,undefined -fno-sanitize=function
    -fno-sanitize-recover=all)
  target_link_options(corral_options INTERFACE -fsanitize=address,undefined)
  # By itself clang takes the C++ library below /usr, which may belong to an older GCC.
  execute_process(COMMAND g++ -print-file-name= OUTPUT_VARIABLE gcc_directory OUTPUT_STRIP_TRAILING_WHITESPACE
    COMMAND_ERROR_IS_FATAL ANY)
  add_compile_options(--gcc-install-dir=${gcc_directory})
  add_link_options(--gcc-install-dir=${gcc_directory} -static-libstdc++)
else()
  # -Wextra would reject a designated initializer that leaves members at their defaults. GCC takes the sources of a
  # unity unit for headers, where types of an anonymous namespace would be a mistake.
  target_compile_options(corral_options INTERFACE
    -Wall -Wextra -Wpedantic -Wshadow=local -Wconversion -Wnon-virtual-dtor -Wold-style-cast -Wimplicit-fallthrough
    -Wno-missing-field-initializers -Wno-subobject-linkage -Werror)
  include(tools/cmake/cache.cmake)
endif()
if(CORRAL_SANITIZE)
  # The release build runs these analyses of the data flow, on code without instrumentation.
  target_compile_options(corral_options INTERFACE -Wno-maybe-uninitialized -Wno-dangling-pointer)
  target_compile_options(corral_options INTERFACE -fsanitize=${CORRAL_SANITIZE} -fno-sanitize-recover=all
    -fno-omit-frame-pointer)
  target_link_options(corral_options INTERFACE -fsanitize=${CORRAL_SANITIZE})
elseif(NOT CORRAL_PACKAGE)
  # The programs also run on hosts and in guests whose C++ library is older than the compiler's. A package is static
  # anyway, and there GCC would follow libstdc++ with -Bdynamic, which gives programs that crash at their start.
  target_link_options(corral_options INTERFACE -static-libstdc++ -static-libgcc)
endif()
if(CORRAL_SANITIZE MATCHES address)
  # The shared runtime intercepts its own calls of __tls_get_addr(), which takes an eighth of a simulation's time.
  target_link_options(corral_options INTERFACE -static-libasan -static-libubsan)
endif()
if(CORRAL_SANITIZE MATCHES thread)
  # ThreadSanitizer ignores Asio's memory fences. That can add a false report, but cannot hide a race.
  target_compile_options(corral_options INTERFACE -Wno-tsan)
endif()
if(CORRAL_SANITIZE MATCHES undefined)
  # Traps compile faster than calls that print a report. ASAN_OPTIONS=handle_sigill=1 shows the stack of one.
  target_compile_options(corral_options INTERFACE -fsanitize-trap=undefined -fno-sanitize-trap=vptr)
endif()
# What is built does not depend on where: messages and debug information name sources from the top folder on.
target_compile_options(corral_options INTERFACE -ffile-prefix-map=${CMAKE_SOURCE_DIR}=.)
# A program holds what it uses, not all of each module that it uses something of.
target_compile_options(corral_options INTERFACE -ffunction-sections -fdata-sections)
target_link_options(corral_options INTERFACE -Wl,--gc-sections)
if(CORRAL_PACKAGE)
  # ccache names sources from the build folder on: with it and without it a package must be the same.
  file(RELATIVE_PATH to_sources ${CMAKE_BINARY_DIR} ${CMAKE_SOURCE_DIR})
  string(REGEX REPLACE "/$" "" to_sources "${to_sources}")
  target_compile_options(corral_options INTERFACE -ffile-prefix-map=${to_sources}=.)
  target_compile_options(corral_options INTERFACE -fstack-protector-strong -fstack-clash-protection -fcf-protection
    -U_FORTIFY_SOURCE -D_FORTIFY_SOURCE=3)
endif()
