#include "cluster/name_watch.hpp"

#include <algorithm>
#include <exception>
#include <memory>
#include <string>
#include <utility>

#include "net/socket.hpp"
#include "platform/process.hpp"
#include "platform/scheduler.hpp"
#include "server/server_items.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;
using std::chrono::seconds;

constexpr seconds between_checks{1};
constexpr seconds marker_lifetime{10};
// No item in use has this number, because their numbers are times in nanoseconds.
constexpr std::uint64_t marker_number = 1;

class NameCheck final : public Scheduler::Task {
 public:
  NameCheck(Server& server, ClientOptions options)
      : server_(server.address()),
        options_(std::move(options)),
        state_(server.name_state()),
        known_id_(server.restart_tracker().id()),
        in_use_{server.last_address(), server_.port} {
    options_.observer = nullptr;
  }

  std::optional<Scheduler::Times> run(milliseconds limit) override {
    try {
      check(std::clamp(limit, milliseconds(1), milliseconds(100)));
    } catch (const std::exception&) {  // DNS or memory failed: the next check tries again
    }
    return std::nullopt;
  }

 private:
  void check(milliseconds limit) {
    const std::vector<std::string> addresses = resolve(server_.host, limit);
    if (std::find(addresses.begin(), addresses.end(), in_use_.host) != addresses.end()) return;
    Server other({addresses.front(), server_.port}, options_);
    const auto there = other.read_item({}, limit).server_item;
    if (id_of(there) == known_id_) return;  // the same server at another address
    Server before(in_use_, options_);
    if (id_of(before.read_item({}, limit).server_item) != known_id_) return;
    if (there && !(there->item && is_moved_marker(*there->item))) {
      state_->leads_to_used_server.store(true);
      return;
    }
    const auto make = [&](const ClockReading&, std::int64_t made) {
      ServerItem marker;
      marker.id = random_bits();
      marker.number = marker_number;
      marker.made = made;
      marker.list.text = in_use_.to_string();
      return std::optional(marker);
    };
    (void)other.write_item({}, make, there ? std::optional(there->cas) : std::nullopt,
                           marker_lifetime);
  }

  const ServerAddress server_;
  ClientOptions options_;
  const std::shared_ptr<Server::Name> state_;
  const std::uint64_t known_id_;
  const ServerAddress in_use_;
};

}  // namespace

bool is_moved_marker(const ServerItem& item) {
  return item.number == marker_number && item.list.self.empty();
}

bool has_name_moved(Server& server, const ClientOptions& options) {
  if (!server.has_name()) return false;
  Server::Name& state = *server.name_state();
  if (state.leads_to_used_server.exchange(false)) return true;
  const auto now = Clock::now();
  auto last = state.looked_up.load();
  // The first use starts no look-up, because many programs end soon.
  const bool is_first = last == Clock::time_point::min();
  if (!is_first && now < last + between_checks) return false;
  if (!state.looked_up.compare_exchange_strong(last, now) || is_first) return false;
  if (!server.restart_tracker().knows_any()) return false;
  try {
    (void)server.renewing().schedule(std::make_shared<NameCheck>(server, options),
                                     {now, now + between_checks});
  } catch (const std::exception&) {  // no thread or no memory: the next call tries again
  }
  return false;
}

}  // namespace memcachedlock::detail
