# Unity builds: several sources are compiled as one unit, so their headers are parsed and their templates instantiated
# once. Two sources of one unit must therefore not define the same name, not even in an anonymous namespace.
option(CORRAL_UNITY "Compile neighbouring sources together" ON)

# The sources of a target are sorted by path and cut into units before each of these prefixes. A new file thus changes
# one unit only. Add a prefix when a unit takes more than about 30 seconds to compile.
set(CORRAL_UNITY_CUTS
  deploy/csi/monitor/ deploy/csi/monitor_
  dlm/cluster/membership dlm/cluster/net
  base/disk/iscsi base/disk/k base/disk/multipath base/disk/n
  fs/core/data/file_s fs/core/e fs/core/n fs/core/r
  fs/fsck/i
  fs/fuse/cache/k fs/fuse/co fs/fuse/k fs/fuse/requests fs/fuse/requests/h fs/fuse/requests/s
  fs/mount/events fs/mount/host fs/mount/incarnation fs/mount/insight fs/mount/insight/f fs/mount/lifecycle
  fs/mount/options fs/mount/users
  tools/corral/cluster/n tools/corral/co tools/corral/insight tools/corral/inspect tools/corral/v
  test/fs/fuse/front/model test/sim/cluster/s test/sim/g test/sim/kernel/kernel_s test/sim/kernel/m test/sim/liveness
  test/sim/sp test/fs/core/f)

# corral_unity(TARGET LIST): replaces the sources in the variable LIST by their units. A source with compile definitions
# of its own, or with the property SKIP_UNITY_BUILD_INCLUSION, stays alone.
# CMake's UNITY_BUILD is not used: it writes absolute paths, with which ccache cannot share results between checkouts.
function(corral_unity target list)
  if(NOT CORRAL_UNITY)
    return()
  endif()
  set(result "")
  set(paths "")
  foreach(source ${${list}})
    get_filename_component(source ${source} ABSOLUTE)
    get_source_file_property(skipped ${source} SKIP_UNITY_BUILD_INCLUSION)
    get_source_file_property(definitions ${source} COMPILE_DEFINITIONS)
    get_source_file_property(options ${source} COMPILE_OPTIONS)
    if(skipped OR definitions OR options)
      list(APPEND result ${source})
    else()
      file(RELATIVE_PATH path ${CMAKE_SOURCE_DIR} ${source})
      list(APPEND paths ${path})
    endif()
  endforeach()
  list(SORT paths)
  set(cuts ${CORRAL_UNITY_CUTS})
  list(SORT cuts)

  set(units "")
  foreach(path ${paths})
    set(unit ${target})
    foreach(cut ${cuts})
      if(path STRGREATER_EQUAL cut)
        string(MAKE_C_IDENTIFIER ${cut} name)
        set(unit ${target}-${name})
      endif()
    endforeach()
    list(APPEND units ${unit})
    string(APPEND text_${unit} "#include \"${path}\"  // NOLINT(bugprone-suspicious-include)\n")
  endforeach()
  list(REMOVE_DUPLICATES units)
  set(number 0)
  foreach(unit ${units})
    math(EXPR number "${number} + 1")
    set(file ${CMAKE_BINARY_DIR}/unity/${target}_${number}.cpp)
    file(CONFIGURE OUTPUT ${file} CONTENT "${text_${unit}}" @ONLY)
    list(APPEND result ${file})
  endforeach()
  set(${list} ${result} PARENT_SCOPE)
endfunction()
