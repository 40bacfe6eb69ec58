# Each folder of impl/ is a layer of the library, and includes only those before it (README.md). In
# this order, so that in a unity build too no file sees the names of a later layer.
set(layers platform base wire net connection server cluster spec waiting entry lease acquire
  majority lock admin testing)
foreach(layer IN LISTS layers)
  file(GLOB sources CONFIGURE_DEPENDS ${implementation}/${layer}/*.ipp)
  set_source_files_properties(${sources} TARGET_DIRECTORY memcachedlock PROPERTIES LANGUAGE CXX)
  target_sources(memcachedlock PRIVATE ${sources})
endforeach()
# Where each file is compiled by itself, these headers take most of the time.
if(top_level AND NOT unity_build AND NOT CMAKE_EXPORT_COMPILE_COMMANDS)
  target_precompile_headers(memcachedlock PRIVATE
    <algorithm> <chrono> <condition_variable> <functional> <map> <memory> <mutex> <thread> <vector>)
endif()
