# The .deb packages. examples/guide/install.md has the commands that make them.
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
set(common "Serialises the writers of one object, in many processes on many
hosts, by a lease in a memcached that is dedicated to locks.")
set(CPACK_DEBIAN_LIBRARY_PACKAGE_NAME libmemcachedlock${so_version})
set(CPACK_DEBIAN_LIBRARY_PACKAGE_SECTION libs)
set(CPACK_COMPONENT_LIBRARY_DESCRIPTION "${common}
.
This package has the shared library.")
set(CPACK_DEBIAN_DEVELOPMENT_PACKAGE_NAME libmemcachedlock-dev)
set(CPACK_DEBIAN_DEVELOPMENT_PACKAGE_SECTION libdevel)
set(CPACK_DEBIAN_DEVELOPMENT_PACKAGE_DEPENDS
  "${CPACK_DEBIAN_LIBRARY_PACKAGE_NAME} (= ${package_version})")
set(CPACK_COMPONENT_DEVELOPMENT_DESCRIPTION "${common}
.
This package has the headers, what CMake and pkg-config need, and the
manual with its examples.")
set(CPACK_DEBIAN_PROGRAM_PACKAGE_NAME memcachedlock)
set(CPACK_DEBIAN_PROGRAM_PACKAGE_SECTION utils)
set(CPACK_DEBIAN_PROGRAM_PACKAGE_DEPENDS
  "${CPACK_DEBIAN_LIBRARY_PACKAGE_NAME} (= ${package_version})")
set(CPACK_DEBIAN_PROGRAM_PACKAGE_SUGGESTS memcached)
set(CPACK_COMPONENT_PROGRAM_DESCRIPTION "${common}
.
This package has the program that runs commands under such a lock, shows
who holds which, and tells whether a memcached is fit for locks.")

# The files that Debian Policy requires in each package.
file(WRITE ${CMAKE_CURRENT_BINARY_DIR}/triggers "activate-noawait ldconfig\n")
set(CPACK_DEBIAN_LIBRARY_PACKAGE_CONTROL_EXTRA ${CMAKE_CURRENT_BINARY_DIR}/triggers)
find_program(GZIP gzip REQUIRED)
execute_process(COMMAND ${GZIP} -9nc ${CMAKE_CURRENT_LIST_DIR}/changelog
  OUTPUT_FILE ${CMAKE_CURRENT_BINARY_DIR}/changelog.Debian.gz)
configure_file(cmake/debian-docs.cmake.in debian-docs.cmake @ONLY)
set(CPACK_PRE_BUILD_SCRIPTS ${CMAKE_CURRENT_BINARY_DIR}/debian-docs.cmake)

include(CPack)
