// A plugin that uses the library. plugin_host.cpp calls one of its functions, and unloads it.
#include <memcachedlock/memcachedlock.hpp>
#include <mutex>

namespace mcl = memcachedlock;

extern "C" {

void use_nothing() {}

/// The library gives this thread a destructor. An explicit owner avoids a `thread_local` object,
/// which would keep the plugin loaded anyway.
void use_lock() {
  const mcl::MemcachedClient client(mcl::servers_from_environment(),
                                    mcl::options_from_environment());
  mcl::RLock lock(client, "job", {.owner = mcl::OwnerId::unique()});
  const std::lock_guard guard(lock);
}

/// The library gives OpenSSL an exit handler, although it never connects.
void use_tls() { const mcl::MemcachedClient client("127.0.0.1:1", {.tls = mcl::TlsOptions{}}); }

}  // extern "C"
