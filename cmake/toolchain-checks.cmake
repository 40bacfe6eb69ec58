# Rejects a system, compiler or standard library with which the build would fail later.

# memcachedlock_require(CONDITION MESSAGE...): fails unless a preprocessor condition holds. The result is not cached, so that
# it follows a change of the compiler flags.
function(memcachedlock_require condition)
  set(CMAKE_TRY_COMPILE_TARGET_TYPE STATIC_LIBRARY)
  try_compile(is_met SOURCE_FROM_CONTENT check.cpp "#include <cstdlib>\n#if !(${condition})\n#error\n#endif\n" NO_CACHE)
  if(NOT is_met)
    message(FATAL_ERROR ${ARGN})
  endif()
endfunction()

function(memcachedlock_require_glibc minor_version part advice)
  memcachedlock_require("__GLIBC__ > 2 || __GLIBC_MINOR__ >= ${minor_version}"
    "${part} needs glibc 2.${minor_version} or later, but the compiler uses an older glibc or another C library. ${advice}")
endfunction()

if(NOT CMAKE_SYSTEM_NAME STREQUAL "Linux")
  message(FATAL_ERROR "memcachedlock needs Linux. On other systems, build it in a container.")
endif()
if((CMAKE_CXX_COMPILER_ID STREQUAL "GNU" AND CMAKE_CXX_COMPILER_VERSION VERSION_LESS 16) OR
   (CMAKE_CXX_COMPILER_ID STREQUAL "Clang" AND CMAKE_CXX_COMPILER_VERSION VERSION_LESS 22))
  message(FATAL_ERROR "memcachedlock needs g++ 16 or clang 22, but ${CMAKE_CXX_COMPILER} has version "
    "${CMAKE_CXX_COMPILER_VERSION}. See examples/guide/install.md, and use a new build directory.")
endif()
memcachedlock_require("_GLIBCXX_RELEASE >= 14"
  "memcachedlock needs libstdc++ 14 or later, and is supported only with version 16. The compiler uses an older "
  "version or another standard library. Give clang the libstdc++ of g++ 16 with --gcc-install-dir.")
memcachedlock_require_glibc(30 memcachedlock "Use a newer system or sysroot.")
