# The vcpkg overlay port. It packages the library from the checkout that contains this file.
# vcpkg does not notice changes to the sources within one version. After such a change, run
# `vcpkg remove memcachedlock` and install it again with `--binarysource=clear`.
get_filename_component(SOURCE_PATH "${CMAKE_CURRENT_LIST_DIR}/../.." ABSOLUTE)

# vcpkg's binary cache ignores the sources, so a stale version in vcpkg.json would reuse an earlier release.
file(STRINGS "${SOURCE_PATH}/include/memcachedlock/version.hpp" version_lines REGEX "define MEMCACHEDLOCK_VERSION_")
string(REGEX MATCHALL "[0-9]+" source_version "${version_lines}")
list(JOIN source_version "." source_version)
if(NOT VERSION STREQUAL source_version)
  message(FATAL_ERROR "vcpkg.json has version ${VERSION}, but version.hpp has ${source_version}. "
    "Update cmake/vcpkg/vcpkg.json.")
endif()

vcpkg_find_acquire_program(PKGCONFIG)
vcpkg_cmake_configure(SOURCE_PATH "${SOURCE_PATH}"
  OPTIONS
    "-DPKG_CONFIG_EXECUTABLE=${PKGCONFIG}"
    -DMEMCACHEDLOCK_BUILD_CLI=OFF
    -DMEMCACHEDLOCK_BUILD_EXAMPLES=OFF
    -DMEMCACHEDLOCK_BUILD_TESTS=OFF)
vcpkg_cmake_install()
vcpkg_cmake_config_fixup(CONFIG_PATH lib/cmake/memcachedlock)

# The debug libmemcached.pc names libraries that do not exist, because it omits their suffix -dbg. Our file already
# lists the archives, which are in the same directory as ours.
set(debug_pc_file "${CURRENT_PACKAGES_DIR}/debug/lib/pkgconfig/memcachedlock.pc")
if(VCPKG_LIBRARY_LINKAGE STREQUAL "static" AND EXISTS "${debug_pc_file}")
  vcpkg_replace_string("${debug_pc_file}" "Requires: libmemcached " "Requires: ")
endif()
vcpkg_fixup_pkgconfig()

file(REMOVE_RECURSE
  "${CURRENT_PACKAGES_DIR}/debug/include"
  "${CURRENT_PACKAGES_DIR}/debug/share"
  "${CURRENT_PACKAGES_DIR}/share/doc")
file(INSTALL "${CMAKE_CURRENT_LIST_DIR}/usage" DESTINATION "${CURRENT_PACKAGES_DIR}/share/${PORT}")
vcpkg_install_copyright(FILE_LIST "${SOURCE_PATH}/LICENSE")
