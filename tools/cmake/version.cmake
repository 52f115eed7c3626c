# CORRAL_VERSION is the version of --version and of the packages. A package also carries its commit time, so that a later
# build upgrades it: 0.1.0+20261224.021130 (UTC). With uncommitted changes, the current time is used.
# CORRAL_SOURCE_TIME is the same time in seconds since the epoch, for all timestamps in packages.
set(CORRAL_VERSION ${PROJECT_VERSION})
if(CORRAL_PACKAGE)
  # git archive writes the time into this file.
  file(STRINGS ${CMAKE_CURRENT_LIST_DIR}/commit-time CORRAL_SOURCE_TIME REGEX "^[0-9]+$")
  if(NOT CORRAL_SOURCE_TIME)
    execute_process(COMMAND git log -1 --format=%ct WORKING_DIRECTORY ${CMAKE_SOURCE_DIR}
      OUTPUT_VARIABLE CORRAL_SOURCE_TIME OUTPUT_STRIP_TRAILING_WHITESPACE RESULT_VARIABLE failed)
    execute_process(COMMAND git status --porcelain WORKING_DIRECTORY ${CMAKE_SOURCE_DIR} OUTPUT_VARIABLE changes)
    if(failed OR changes)
      string(TIMESTAMP CORRAL_SOURCE_TIME "%s" UTC)
      message(STATUS "The source is not as committed: the packages carry the time of now")
    endif()
  endif()
  set(ENV{SOURCE_DATE_EPOCH} ${CORRAL_SOURCE_TIME})
  string(TIMESTAMP time "%Y%m%d.%H%M%S" UTC)
  string(APPEND CORRAL_VERSION "+${time}")
endif()
