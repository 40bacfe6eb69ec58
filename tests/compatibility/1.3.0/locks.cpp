// A service written for version 1.3.0: the examples of its README, and what that version has added.
// It is never edited to fit a change of the library. MEMCACHEDLOCK_SERVERS names three servers.
#include <functional>
#include <memcachedlock/memcachedlock.hpp>
#include <memory>
#include <mutex>
#include <string>
#include <vector>

#include "../d3d1db5/check.hpp"

using namespace memcachedlock;
using namespace std::chrono_literals;

namespace {

struct Conflict {};

std::string key_fn(const std::string& page) { return "pages/" + page; }

class Pages {
 public:
  int count(const std::string& page) { return count_(page); }
  bool try_count(const std::string& page) { return count_.try_call(page).has_value(); }
  Pages& operator=(Pages&&) = delete;

 private:
  int add_hit(const std::string& /*page*/) {
    if (++runs_ == 1) throw Conflict();
    return runs_;
  }
  int runs_ = 0;
  LockedFunction<int(const std::string&)> count_ =
      with_zlock<Conflict>(key_fn, std::bind_front(&Pages::add_hit, this));
};

void wrap_and_guard(const MemcachedClient& client) {
  const auto is_held = [&](const std::string& page) {
    return inspect(client, key_fn(page)).has_value();
  };
  CHECK(with_lock(key_fn, is_held, 30s, 50ms)("news"));
  Lock lock(client, key_fn("reports"));
  const std::scoped_lock guard(lock);
  CHECK(is_held("reports"));
}

void wrap_a_member(const MemcachedClient& client) {
  Pages pages;
  CHECK(pages.count("home") == 2);
  RLock other(client, key_fn("home"), {.owner = OwnerId::unique()});
  const std::scoped_lock held(other);
  CHECK(!pages.try_count("home"));
}

void choose_the_first_lease() {
  const auto lease_left = [](const Lease& lease) { return lease.remaining(); };
  CHECK(with_zlock<Conflict>("whole", lease_left, {.timeout = 1h})() > 30min);
  CHECK(with_zlock<Conflict>("short", lease_left, {.timeout = 1h, .first_lease = 1min})() <= 1min);
}

void let_another_host_try(const MemcachedClient& client) {
  with_lock("job", [](const Lease& lease) { lease.waive_at_least(); }, {.at_least = 1h})();
  CHECK(!inspect(client, "job").has_value());
}

void log_warnings(ClientOptions options) {
  std::vector<WarningKind> kinds;
  options.observer = std::make_shared<WarningObserver>(
      nullptr, [&](WarningKind kind, std::string_view /*line*/) { kinds.push_back(kind); });
  const Lock not_renewed(MemcachedClient(servers_from_environment(), options), "key",
                         {.max_hold = 1h});
  CHECK(kinds == std::vector{WarningKind::ignored_option});
}

}  // namespace

int main() {
  ClientOptions options = options_from_environment();
  options.connect_timeout = options.operation_timeout = 20s;
  const MemcachedClient client(servers_from_environment(), options);
  set_default_client(client);
  wrap_and_guard(client);
  wrap_a_member(client);
  choose_the_first_lease();
  let_another_host_try(client);
  log_warnings(options);
}
