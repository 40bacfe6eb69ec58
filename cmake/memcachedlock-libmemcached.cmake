# Our targets link libmemcached as memcachedlock::libmemcached, which this function defines.
function(memcachedlock_use_libmemcached target)
  if(TARGET ${target} AND NOT TARGET memcachedlock::libmemcached)
    add_library(memcachedlock::libmemcached INTERFACE IMPORTED)
    target_link_libraries(memcachedlock::libmemcached INTERFACE ${target})
  endif()
endfunction()

# Uses the target for libmemcached that the project or its package manager provides, if any.
function(memcachedlock_use_provided_libmemcached)
  memcachedlock_use_libmemcached(PkgConfig::LIBMEMCACHED)
  if(TARGET memcachedlock::libmemcached)
    return()
  endif()

  # Conan generates its config files directly in libmemcached_DIR (CMakeConfigDeps) or in a directory of
  # CMAKE_PREFIX_PATH (CMakeDeps). A normal search would also find an installed copy that the project has not
  # asked for, and override pkg-config.
  foreach(directory IN LISTS libmemcached_DIR CMAKE_PREFIX_PATH)
    if(NOT TARGET libmemcached::libmemcached AND EXISTS "${directory}/libmemcached-config.cmake")
      find_package(libmemcached CONFIG QUIET PATHS "${directory}" NO_DEFAULT_PATH)
    endif()
  endforeach()

  # The config file of a static libmemcached can define its target and then report a failure.
  if(libmemcached_FOUND OR NOT libmemcached_DIR)
    memcachedlock_use_libmemcached(libmemcached::libmemcached)
  endif()
endfunction()

# Makes the target that pkg_check_modules() defined for `prefix` link a debug build of libmemcached-awesome, if
# that is what it found. Such libraries end in -dbg, but their pkg-config file omits the suffix, so CMake would
# link another copy.
function(memcachedlock_correct_debug_libmemcached prefix)
  find_library(_memcachedlock_library NAMES memcached memcached-dbg PATHS ${${prefix}_LIBDIR} NO_DEFAULT_PATH)
  mark_as_advanced(_memcachedlock_library)
  if(_memcachedlock_library MATCHES "-dbg\\.(a|so)$")
    set(others ${${prefix}_LINK_LIBRARIES})
    list(FILTER others EXCLUDE REGEX "memcached[^/]*$")
    set_property(TARGET PkgConfig::${prefix} PROPERTY INTERFACE_LINK_LIBRARIES ${_memcachedlock_library} ${others})
    set(${prefix}_LINK_LIBRARIES ${_memcachedlock_library} ${others} PARENT_SCOPE)
  endif()
endfunction()

# Defines PkgConfig::LIBMEMCACHED if libmemcached is found, unless the project has that target.
# Projects can rely on that target, so it is defined even if we use a provided one.
# The arguments are those of pkg_check_modules(), such as QUIET.
macro(memcachedlock_find_libmemcached)
  # pkg_check_modules() overwrites cached variables, so it gets another prefix if the project uses
  # the usual one. The choice is cached, because the next run of CMake also sees our own variables.
  if(NOT _memcachedlock_prefix)
    get_directory_property(_memcachedlock_variables VARIABLES)
    if(";${_memcachedlock_variables}" MATCHES ";LIBMEMCACHED_")
      set(_memcachedlock_prefix _memcachedlock_LIBMEMCACHED CACHE INTERNAL "")
    else()
      set(_memcachedlock_prefix LIBMEMCACHED CACHE INTERNAL "")
    endif()
    unset(_memcachedlock_variables)
  endif()

  if(PKG_CONFIG_FOUND AND NOT TARGET PkgConfig::LIBMEMCACHED)
    pkg_check_modules(${_memcachedlock_prefix} ${ARGN} IMPORTED_TARGET libmemcached>=1.0.18)
    if(TARGET PkgConfig::${_memcachedlock_prefix})
      memcachedlock_correct_debug_libmemcached(${_memcachedlock_prefix})
    endif()
    if(TARGET PkgConfig::_memcachedlock_LIBMEMCACHED)
      add_library(PkgConfig::LIBMEMCACHED INTERFACE IMPORTED)
      target_link_libraries(PkgConfig::LIBMEMCACHED INTERFACE PkgConfig::_memcachedlock_LIBMEMCACHED)
    endif()
  endif()
  memcachedlock_use_libmemcached(PkgConfig::LIBMEMCACHED)
endmacro()

# Completes PkgConfig::LIBMEMCACHED if libmemcached is an archive. Its pkg-config file omits the
# archives that it needs. Sets `result` to the file names of all of them, in the order of the link.
function(memcachedlock_complete_static_libmemcached result)
  set(names "")
  set(libraries ${_memcachedlock_LIBMEMCACHED_LINK_LIBRARIES} ${LIBMEMCACHED_LINK_LIBRARIES})
  if(TARGET PkgConfig::LIBMEMCACHED AND "${libraries}" MATCHES "([^;]*)/libmemcached(-dbg)?\\.a(;|$)")
    set(folder "${CMAKE_MATCH_1}")
    foreach(name IN ITEMS libmemcached${CMAKE_MATCH_2}.a libhashkit${CMAKE_MATCH_2}.a libp9y.a)
      if(EXISTS "${folder}/${name}")
        list(APPEND names ${name})
      endif()
    endforeach()
    list(TRANSFORM names PREPEND "${folder}/" OUTPUT_VARIABLE archives)
    # hashkit may take its AES from OpenSSL.
    set_property(TARGET PkgConfig::LIBMEMCACHED APPEND PROPERTY
      INTERFACE_LINK_LIBRARIES ${archives} $<TARGET_NAME_IF_EXISTS:OpenSSL::Crypto>)
  endif()
  set(${result} "${names}" PARENT_SCOPE)
endfunction()
