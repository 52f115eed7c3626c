# With optimization, ASan and UBSan take twice as long to compile. Only the libraries in which the simulations spend their
# time get it.
set(CORRAL_HOT_MODULES base ondisk disk journal cluster dlm fs fsck simulated)

# corral_module(NAME [IN directory] [WITHOUT subdirectory...] [SOURCES source...] USES module... LINKS library...): the
# static library corral_NAME. Its sources are by default all below the directory, which is NAME unless IN names another.
# WITHOUT: these subdirectories are libraries of their own.
function(corral_module name)
  cmake_parse_arguments(ARG "" "IN" "WITHOUT;SOURCES;USES;LINKS" ${ARGN})
  if(NOT ARG_IN)
    set(ARG_IN ${name})
  endif()
  set(sources ${ARG_SOURCES})
  if(NOT sources)
    set(directory ${CMAKE_CURRENT_SOURCE_DIR}/${ARG_IN})
    file(GLOB_RECURSE sources CONFIGURE_DEPENDS RELATIVE ${directory} ${directory}/*.cpp)
    foreach(nested ${ARG_WITHOUT})
      list(FILTER sources EXCLUDE REGEX "^${nested}/")
    endforeach()
    list(TRANSFORM sources PREPEND ${directory}/)
  endif()
  corral_plant_bugs(sources)
  corral_unity(${name} sources)
  add_library(corral_${name} STATIC ${sources})
  target_link_libraries(corral_${name} PUBLIC corral_options ${ARG_LINKS})
  if(CORRAL_SANITIZE MATCHES address AND name IN_LIST CORRAL_HOT_MODULES)
    # The precompiled header is valid only without optimization.
    target_compile_options(corral_${name} PRIVATE -O1)
  else()
    target_precompile_headers(corral_${name} REUSE_FROM corral_precompiled_common)
  endif()
  foreach(used ${ARG_USES})
    if(TARGET corral_${used})
      target_link_libraries(corral_${name} PUBLIC corral_${used})
    endif()
  endforeach()
endfunction()

# Test cases compile in a fraction of the time without optimisation. The code that they test stays optimised.
set(CORRAL_TEST_OPTIONS -O0)

# corral_test(NAME FOLDER [GOLDEN] [EXCLUDE TAGS] [ONLY REGEX] USES module... LINKS library...): one Catch2 program from test/FOLDER, run by ctest.
# GOLDEN: it has tests tagged [golden], which run as NAME_golden and count as skipped without golden volumes.
# ONLY: those sources whose names match.
# EXCLUDE: tests with these tags run apart, as the caller adds them.
function(corral_test name folder)
  cmake_parse_arguments(ARG "GOLDEN" "EXCLUDE;ONLY" "USES;LINKS" ${ARGN})
  file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/test/${folder}/*.cpp)
  if(ARG_ONLY)
    list(FILTER sources INCLUDE REGEX "${ARG_ONLY}")
  endif()
  corral_unity(${name} sources)
  add_executable(${name} ${sources})
  target_link_libraries(${name} PRIVATE corral_options corral_catch ${ARG_LINKS})
  foreach(used ${ARG_USES})
    if(TARGET corral_${used})
      target_link_libraries(${name} PRIVATE corral_${used})
    endif()
  endforeach()
  target_compile_options(${name} PRIVATE ${CORRAL_TEST_OPTIONS})
  target_precompile_headers(${name} REUSE_FROM corral_precompiled_tests)
  set(tests "~[golden]")
  if(ARG_EXCLUDE)
    string(APPEND tests "~${ARG_EXCLUDE}")
  endif()
  corral_add_test(${name} ${name} "${tests}")
  if(ARG_GOLDEN)
    corral_add_test(${name}_golden ${name} "[golden]")
    set_tests_properties(${name}_golden PROPERTIES LABELS golden)
  endif()
endfunction()

# corral_add_test(NAME PROGRAM ARGUMENT...): a test for ctest. PROGRAM is a target or a path.
# Exit status 77 means that it could not run (test/support/skip.h). It runs through test/support/isolated, whose
# options may precede a PROGRAM that is a path.
function(corral_add_test name program)
  if(TARGET ${program})
    set(program $<TARGET_FILE:${program}>)
  endif()
  add_test(NAME ${name} COMMAND ${CMAKE_SOURCE_DIR}/test/support/isolated ${program} ${ARGN})
  set_tests_properties(${name} PROPERTIES SKIP_RETURN_CODE 77)
endfunction()
