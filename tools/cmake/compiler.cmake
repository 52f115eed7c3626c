# Language level, warnings, sanitizers and linker for every target.
if(NOT CMAKE_CXX_COMPILER_ID STREQUAL "Clang" OR CMAKE_CXX_COMPILER_VERSION VERSION_LESS 19)
  if(NOT (CMAKE_CXX_COMPILER_ID STREQUAL "GNU" AND CMAKE_CXX_COMPILER_VERSION VERSION_GREATER_EQUAL 15))
    message(FATAL_ERROR
      "Corral needs clang 19 or GCC 15, or later: ${CMAKE_CXX_COMPILER_ID} ${CMAKE_CXX_COMPILER_VERSION} "
      "miscompiles C++ coroutines or lacks parts of C++23.\n"
      "Install it with: tools/install-dependencies   (Debian: apt-get install clang-19)\n"
      "then configure in a fresh build folder with: cmake -DCMAKE_CXX_COMPILER=clang++-19 ...")
  endif()
endif()

set(CMAKE_CXX_STANDARD 23)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
set(CMAKE_CXX_EXTENSIONS OFF)
set(CMAKE_EXPORT_COMPILE_COMMANDS ON)
if(NOT CMAKE_BUILD_TYPE)
  set(CMAKE_BUILD_TYPE RelWithDebInfo CACHE STRING "Build type" FORCE)
endif()

set(CORRAL_SANITIZE "" CACHE STRING "Sanitizers: empty, 'address,undefined' or 'thread'")
option(CORRAL_FUZZ "Build the libFuzzer targets" OFF)

add_library(corral_options INTERFACE)
target_include_directories(corral_options INTERFACE ${CMAKE_SOURCE_DIR})
target_compile_options(corral_options INTERFACE
  -Wall -Wextra -Wpedantic -Wshadow -Wconversion -Wno-sign-conversion -Wnon-virtual-dtor -Wold-style-cast
  -Wimplicit-fallthrough -Werror -fno-strict-aliasing)
if(CMAKE_CXX_COMPILER_ID STREQUAL "GNU")
  if(CORRAL_SANITIZE OR CORRAL_FUZZ)
    message(FATAL_ERROR "The sanitizer and fuzz builds need clang: configure with -DCMAKE_CXX_COMPILER=clang++-19")
  endif()
  # GCC's -Wshadow also rejects a constructor parameter named like its member, and its -Wextra a designated
  # initializer that leaves members at their defaults. It takes the sources of a unity unit for headers, where types of
  # an anonymous namespace would be a mistake. It does not know `#pragma clang`.
  target_compile_options(corral_options INTERFACE -Wno-shadow -Wno-missing-field-initializers -Wno-subobject-linkage
    -Wno-unknown-pragmas)
  # The presets name clang's option for line tables.
  string(REPLACE -gline-tables-only -g1 CMAKE_CXX_FLAGS_RELWITHDEBINFO "${CMAKE_CXX_FLAGS_RELWITHDEBINFO}")
endif()
if(CORRAL_SANITIZE)
  # The function sanitizer cannot represent coroutine frames.
  target_compile_options(corral_options INTERFACE -fsanitize=${CORRAL_SANITIZE} -fno-sanitize-recover=all
    -fno-sanitize=function -fno-omit-frame-pointer)
  target_link_options(corral_options INTERFACE -fsanitize=${CORRAL_SANITIZE})
endif()
if(CORRAL_SANITIZE MATCHES undefined)
  # Traps compile faster than calls that print a report. ASAN_OPTIONS=handle_sigill=1 shows the stack of one.
  target_compile_options(corral_options INTERFACE -fsanitize-trap=undefined -fno-sanitize-trap=vptr)
endif()
if(CORRAL_FUZZ)
  target_compile_options(corral_options INTERFACE -fsanitize=fuzzer-no-link,address,undefined -fno-sanitize=function
    -fno-sanitize-recover=all)
  target_link_options(corral_options INTERFACE -fsanitize=address,undefined)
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
if(CMAKE_CXX_COMPILER_ID STREQUAL "Clang")
  find_program(CORRAL_LLD NAMES ld.lld-19 ld.lld)
  if(CORRAL_LLD)
    target_link_options(corral_options INTERFACE --ld-path=${CORRAL_LLD})
  endif()
  include(tools/cmake/cache.cmake)
endif()
