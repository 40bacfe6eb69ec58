// plugin_host PLUGIN FUNCTION: calls the function in a thread, and unloads the plugin before that
// thread and the process exit. Neither exit may crash.
#include <dlfcn.h>
#include <openssl/ssl.h>

#include <cstdio>
#include <cstdlib>
#include <string_view>
#include <thread>

int main(int argc, char** argv) {
  if (argc != 3) return EXIT_FAILURE;
  SSL_CTX_free(SSL_CTX_new(TLS_client_method()));  // This registers OpenSSL's own exit handler.
  void* const plugin = dlopen(argv[1], RTLD_NOW);
  void* const function = plugin != nullptr ? dlsym(plugin, argv[2]) : nullptr;
  if (function == nullptr) {
    std::puts(dlerror());
    return EXIT_FAILURE;
  }
  std::jthread([&] {
    reinterpret_cast<void (*)()>(function)();
    dlclose(plugin);
  }).join();

  // The other cases prove nothing unless this plugin can be unloaded.
  if (std::string_view(argv[2]) == "use_nothing" &&
      dlopen(argv[1], RTLD_NOW | RTLD_NOLOAD) != nullptr) {
    std::puts("a plugin that has not used the library is still loaded");
    return EXIT_FAILURE;
  }
}
