option(CORRAL_PLANT_BUGS "Compile bugs in that the simulator must find (docs/internals/TESTING.md)" OFF)

set(CORRAL_PLANTED_SOURCES "")  # with bugs, relative to CORRAL_PLANTED_FOLDER
if(CORRAL_PLANT_BUGS)
  set(CORRAL_PLANTED_FOLDER ${CMAKE_BINARY_DIR}/planted)
  execute_process(COMMAND ${CMAKE_SOURCE_DIR}/test/planted/plant ${CORRAL_PLANTED_FOLDER}
    OUTPUT_VARIABLE planted_names COMMAND_ERROR_IS_FATAL ANY)
  string(REGEX MATCHALL "[^\n]+" CORRAL_PLANTED_SOURCES "${planted_names}")
  file(GLOB patches CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/test/planted/*.patch)
  set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${patches} ${CORRAL_PLANTED_SOURCES})
endif()

# corral_plant_bugs(LIST): replaces the sources in LIST by their copies with planted bugs.
function(corral_plant_bugs list)
  foreach(source ${CORRAL_PLANTED_SOURCES})
    if(${CMAKE_SOURCE_DIR}/${source} IN_LIST ${list})
      list(REMOVE_ITEM ${list} ${CMAKE_SOURCE_DIR}/${source})
      list(APPEND ${list} ${CORRAL_PLANTED_FOLDER}/${source})
      set_source_files_properties(${CORRAL_PLANTED_FOLDER}/${source} PROPERTIES
        COMPILE_OPTIONS "-include;${CMAKE_SOURCE_DIR}/test/planted/planted_bug.h")
    endif()
  endforeach()
  set(${list} ${${list}} PARENT_SCOPE)
endfunction()
