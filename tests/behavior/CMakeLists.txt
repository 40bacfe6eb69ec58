file(GLOB files CONFIGURE_DEPENDS *.cpp)
set_source_files_properties(${implementation}/wire/record.ipp PROPERTIES LANGUAGE CXX)
add_executable(behavior_table EXCLUDE_FROM_ALL $<TARGET_OBJECTS:simulator> $<TARGET_OBJECTS:memcached_model>
  ${files} ${implementation}/wire/record.ipp)
target_include_directories(behavior_table PRIVATE ..)
target_link_libraries(behavior_table PRIVATE simulator simulated_library memcachedlock_warnings)
target_compile_options(behavior_table PRIVATE -O0 -U_FORTIFY_SOURCE)
target_link_options(behavior_table PRIVATE LINKER:-z,now)  # or each cell would bind anew
set_target_properties(behavior_table PROPERTIES ENABLE_EXPORTS ON)
