# Gives corral_mount the commit of the source (fs/mount/handover/this_program.h). Every build runs this file as a script,
# which rewrites one small source if the commit has changed. No other source depends on the commit.
if(CMAKE_SCRIPT_MODE_FILE)
  # git archive writes the commit here.
  set(commit "$Format:%h$")
  if(NOT commit MATCHES "^[0-9a-f]+$")
    execute_process(COMMAND git describe --always --dirty --abbrev=8 --exclude=* WORKING_DIRECTORY ${CMAKE_CURRENT_LIST_DIR}
      OUTPUT_VARIABLE commit OUTPUT_STRIP_TRAILING_WHITESPACE ERROR_QUIET RESULT_VARIABLE failed)
    if(failed)
      set(commit unknown)
    endif()
  endif()
  file(CONFIGURE OUTPUT ${OUTPUT}
    CONTENT "namespace corral {\nconst char* source_commit();\nconst char* source_commit() { return \"${commit}\"; }\n}\n")
  return()
endif()

set(commit_source ${CMAKE_BINARY_DIR}/source_commit.cpp)
add_custom_target(corral_commit COMMAND ${CMAKE_COMMAND} -DOUTPUT=${commit_source} -P ${CMAKE_CURRENT_LIST_FILE}
  BYPRODUCTS ${commit_source} COMMENT "Reading the commit")
set_source_files_properties(${commit_source} PROPERTIES SKIP_PRECOMPILE_HEADERS ON)
target_sources(corral_mount PRIVATE ${commit_source})
add_dependencies(corral_mount corral_commit)
