// Which locks are the same: those with the same key in the same scope.
#include <cstdio>
#include <string>

#include "memcachedlock/memcachedlock.hpp"

std::string invoice_key(int id) { return "invoice/" + std::to_string(id); }

int main() {
  const auto client = memcachedlock::MemcachedClient::from_environment();
  memcachedlock::Lock invoice(client, invoice_key(17));
  memcachedlock::Lock same(client, "invoice/17");                           // the same lock
  memcachedlock::Lock padded(client, "invoice/017");                        // another lock
  memcachedlock::Lock staging(client, "invoice/17", {.scope = "staging"});  // another lock

  invoice.lock();
  for (auto* other : {&same, &padded, &staging}) std::puts(other->try_lock() ? "free" : "held");
}

// Prints:
// held
// free
// free
