# Defines the .deb packages. examples/guide/install.md has the commands that build them.

# Debian's libstdc++ is older than the compiler's, so the tool links both it and our library statically.
# These symbols stay hidden from fmt and libmemcached, which load the system's libstdc++.
target_link_libraries(memcachedlock_cli PRIVATE $<TARGET_OBJECTS:memcachedlock> ${dependencies})
target_link_options(memcachedlock_cli PRIVATE -static-libstdc++ LINKER:--as-needed,--exclude-libs,ALL)

set(CPACK_GENERATOR DEB)
set(CPACK_PACKAGE_VENDOR "memcachedlock maintainers")
set(CPACK_PACKAGE_CONTACT "memcachedlock maintainers <maintainers@users.noreply.github.com>")
set(CPACK_PACKAGE_DESCRIPTION_SUMMARY "distributed locks on memcached")
set(CPACK_STRIP_FILES ON)
set(CPACK_COMPONENTS_ALL library development program)
set(CPACK_DEB_COMPONENT_INSTALL ON)
set(CPACK_DEBIAN_FILE_NAME DEB-DEFAULT)
set(CPACK_DEBIAN_PACKAGE_RELEASE 1)
set(CPACK_DEBIAN_PACKAGE_SHLIBDEPS ON)
set(CPACK_DEBIAN_PACKAGE_SHLIBDEPS_PRIVATE_DIRS ${CMAKE_CURRENT_BINARY_DIR})
set(CPACK_DEBIAN_PACKAGE_GENERATE_SHLIBS ON)

set(package_version "${PROJECT_VERSION}-${CPACK_DEBIAN_PACKAGE_RELEASE}")
set(common "memcachedlock is a distributed lock library for C++23. It provides mutexes,
reader-writer locks, semaphores and leader election across processes and
hosts, using leases that are stored in memcached.")
set(CPACK_DEBIAN_LIBRARY_PACKAGE_NAME libmemcachedlock${so_version})
set(CPACK_DEBIAN_LIBRARY_PACKAGE_SECTION libs)
set(CPACK_COMPONENT_LIBRARY_DESCRIPTION "${common}
.
This package contains the shared library. Like the applications that use it,
it needs the libstdc++ of g++ 16 at run time.")
set(CPACK_DEBIAN_DEVELOPMENT_PACKAGE_NAME libmemcachedlock-dev)
set(CPACK_DEBIAN_DEVELOPMENT_PACKAGE_SECTION libdevel)
set(CPACK_DEBIAN_DEVELOPMENT_PACKAGE_DEPENDS
  "${CPACK_DEBIAN_LIBRARY_PACKAGE_NAME} (= ${package_version})")
set(CPACK_COMPONENT_DEVELOPMENT_DESCRIPTION "${common}
.
This package contains the headers, the CMake and pkg-config files, and the
manual with its examples.")
set(CPACK_DEBIAN_PROGRAM_PACKAGE_NAME memcachedlock)
set(CPACK_DEBIAN_PROGRAM_PACKAGE_SECTION utils)
set(CPACK_DEBIAN_PROGRAM_PACKAGE_SUGGESTS "jq, memcached")
set(CPACK_COMPONENT_PROGRAM_DESCRIPTION "${common}
.
This package contains the command-line tool, which runs a command under a
lock, lists locks and their holders, and checks whether a memcached server
is configured correctly for locking.")

# The files that Debian Policy requires in each package.
file(WRITE ${CMAKE_CURRENT_BINARY_DIR}/triggers "activate-noawait ldconfig\n")
set(CPACK_DEBIAN_LIBRARY_PACKAGE_CONTROL_EXTRA ${CMAKE_CURRENT_BINARY_DIR}/triggers)
find_program(GZIP gzip REQUIRED)
execute_process(COMMAND ${GZIP} -9nc ${CMAKE_CURRENT_LIST_DIR}/changelog
  OUTPUT_FILE ${CMAKE_CURRENT_BINARY_DIR}/changelog.Debian.gz)
configure_file(cmake/debian-docs.cmake.in debian-docs.cmake @ONLY)
set(CPACK_PRE_BUILD_SCRIPTS ${CMAKE_CURRENT_BINARY_DIR}/debian-docs.cmake)

include(CPack)
