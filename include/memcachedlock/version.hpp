// The library version. CMakeLists.txt reads it from these three lines.
#pragma once

#define MEMCACHEDLOCK_VERSION_MAJOR 4
#define MEMCACHEDLOCK_VERSION_MINOR 1
#define MEMCACHEDLOCK_VERSION_PATCH 0
