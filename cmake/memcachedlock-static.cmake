# Completes PkgConfig::LIBMEMCACHED if libmemcached is an archive. Its pkg-config file omits the
# archives that it needs. Sets `result` to the file names of all of them, in the order of the link.
function(memcachedlock_complete_static_libmemcached result)
  set(names "")
  if("${LIBMEMCACHED_LINK_LIBRARIES}" MATCHES "([^;]*)/libmemcached\\.a(;|$)")
    set(folder "${CMAKE_MATCH_1}")
    foreach(name IN ITEMS libmemcached.a libhashkit.a libp9y.a)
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
