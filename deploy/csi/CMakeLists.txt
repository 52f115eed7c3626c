# corral-csi is built only on request, so that the four tools need none of its libraries.
find_program(CORRAL_PROTOC protoc)
find_library(CORRAL_PROTOBUF libprotobuf-lite.a)
find_library(CORRAL_NGHTTP2 libnghttp2.a)
if(NOT CORRAL_PROTOC OR NOT CORRAL_PROTOBUF OR NOT CORRAL_NGHTTP2)
  add_custom_target(corral-csi
    COMMAND ${CMAKE_COMMAND} -E echo "corral-csi needs protobuf and nghttp2: run tools/install-dependencies --image"
    COMMAND ${CMAKE_COMMAND} -E false)
  return()
endif()

# The messages are generated while configuring, because clang-tidy reads the sources without building them.
set(generated ${CMAKE_CURRENT_BINARY_DIR}/generated)
set(protos csi.proto registration.proto)
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${protos})
file(MAKE_DIRECTORY ${generated} ${generated}.new)
execute_process(COMMAND ${CORRAL_PROTOC} --cpp_out=lite:${generated}.new ${protos}
  WORKING_DIRECTORY ${CMAKE_CURRENT_SOURCE_DIR} COMMAND_ERROR_IS_FATAL ANY)
foreach(file csi.pb.h csi.pb.cc registration.pb.h registration.pb.cc)
  file(COPY_FILE ${generated}.new/${file} ${generated}/${file} ONLY_IF_DIFFERENT)
endforeach()
add_library(corral_csi_messages STATIC ${generated}/csi.pb.cc ${generated}/registration.pb.cc)
target_include_directories(corral_csi_messages SYSTEM PUBLIC ${generated})
target_compile_options(corral_csi_messages PRIVATE -w -O1)
target_link_libraries(corral_csi_messages PRIVATE corral_options PUBLIC ${CORRAL_PROTOBUF})

file(GLOB_RECURSE csi_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*.cpp)
# Beast takes long to compile.
set_source_files_properties(monitor/kube_api.cpp PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
corral_tool(corral-csi
  SOURCES ${csi_sources}
  USES control cluster disk base
  LINKS corral_csi_messages ${CORRAL_NGHTTP2} nlohmann_json::nlohmann_json Boost::headers OpenSSL::SSL)
# GCC 16 loses track of whether a moved std::optional has a value, and warns of uses that are guarded.
target_compile_options(corral-csi PRIVATE -Wno-maybe-uninitialized)
# The driver finds the four tools in its own directory.
set_target_properties(corral-csi PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tools)
