# libmemcached comes from the first of these that exists: your PkgConfig::LIBMEMCACHED, your or Conan's
# libmemcached::libmemcached, and pkg-config. Define your target before you add or find memcachedlock, and not inside
# a function, where the search would look as if it had failed. A static target must also list libhashkit.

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

# Uses the libmemcached that pkg-config finds, if any. The argument is QUIET or REQUIRED.
function(memcachedlock_use_installed_libmemcached mode)
  find_package(PkgConfig ${mode})
  if(PKG_CONFIG_FOUND)
    pkg_check_modules(_memcachedlock ${mode} IMPORTED_TARGET libmemcached>=1.0.18)
  endif()
  if(NOT TARGET PkgConfig::_memcachedlock)
    return()
  endif()

  # The libraries of a debug build of libmemcached-awesome end in -dbg. Its pkg-config file omits that suffix, so
  # CMake would link another copy.
  find_library(_memcachedlock_library NAMES memcached memcached-dbg PATHS ${_memcachedlock_LIBDIR} NO_DEFAULT_PATH)
  mark_as_advanced(_memcachedlock_library)
  if(_memcachedlock_library MATCHES "-dbg\\.(a|so)$")
    set(others ${_memcachedlock_LINK_LIBRARIES})
    list(FILTER others EXCLUDE REGEX "memcached[^/]*$")
    set_property(TARGET PkgConfig::_memcachedlock PROPERTY INTERFACE_LINK_LIBRARIES ${_memcachedlock_library} ${others})
  endif()
  memcachedlock_use_libmemcached(PkgConfig::_memcachedlock)
endfunction()

# Completes memcachedlock::libmemcached if it is an archive from pkg-config, whose file omits the archives that it
# needs. Sets `result` to the file names of all of them, in the order of the link.
function(memcachedlock_complete_static_libmemcached result)
  set(names "")
  set(libraries "")
  get_target_property(target memcachedlock::libmemcached INTERFACE_LINK_LIBRARIES)
  if(target MATCHES "^PkgConfig::")
    get_target_property(libraries ${target} INTERFACE_LINK_LIBRARIES)
  endif()
  if(libraries MATCHES "([^;]*)/libmemcached(-dbg)?\\.a(;|$)")
    set(folder "${CMAKE_MATCH_1}")
    foreach(name IN ITEMS libmemcached${CMAKE_MATCH_2}.a libhashkit${CMAKE_MATCH_2}.a libp9y.a)
      if(EXISTS "${folder}/${name}")
        list(APPEND names ${name})
      endif()
    endforeach()
    list(TRANSFORM names PREPEND "${folder}/" OUTPUT_VARIABLE archives)
    # On our own target, the archives would end up after libraries that they need, such as libsasl2.
    # hashkit may take its AES from OpenSSL.
    set_property(TARGET ${target} APPEND PROPERTY
      INTERFACE_LINK_LIBRARIES ${archives} $<TARGET_NAME_IF_EXISTS:OpenSSL::Crypto>)
  endif()
  set(${result} "${names}" PARENT_SCOPE)
endfunction()
