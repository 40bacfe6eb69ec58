// For LD_PRELOAD: creates the file `searching` when the process first reads a directory, and then
// stalls, as a search of /proc does on a busy host.
#include <dirent.h>
#include <dlfcn.h>

#include <chrono>
#include <fstream>
#include <thread>
#include <utility>

// NOLINTNEXTLINE(readability-inconsistent-declaration-parameter-name): glibc's name is reserved.
extern "C" dirent* readdir(DIR* directory) {
  static bool is_first_call = true;
  if (std::exchange(is_first_call, false)) {
    std::ofstream("searching").close();
    std::this_thread::sleep_for(std::chrono::seconds(1));
  }
  return reinterpret_cast<dirent* (*)(DIR*)>(dlsym(RTLD_NEXT, "readdir"))(directory);
}
