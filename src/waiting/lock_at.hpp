// One lock at one server.
#pragma once

#include <cstddef>
#include <functional>
#include <string>
#include <utility>

#include "waiting/lock_spec.hpp"

namespace memcachedlock::detail {

/// A lock, and the server where its record is or may be.
class LockAt {
 public:
  /// At the server that the client's current server list gives.
  explicit LockAt(SharedSpec spec)
      : spec_(std::move(spec)),
        view_(&spec_->cluster->view()),
        server_(&view_->list->server_of(spec_->key)) {}
  LockAt(SharedSpec spec, Server& server)
      : spec_(std::move(spec)), view_(&spec_->cluster->view()), server_(&server) {}

  [[nodiscard]] const SharedSpec& spec() const noexcept { return spec_; }
  const LockSpec& operator*() const noexcept { return *spec_; }
  const LockSpec* operator->() const noexcept { return spec_.get(); }
  [[nodiscard]] Server& server() const noexcept { return *server_; }
  /// The server lists by which the server was chosen.
  [[nodiscard]] const View& view() const noexcept { return *view_; }
  /// Whether the client still uses these lists.
  [[nodiscard]] bool is_current() const { return view_ == &spec_->cluster->view(); }

  /// For KeyHistory.
  [[nodiscard]] std::size_t item_hash() const {
    return 31 * std::hash<std::string>{}(server_->name()) + spec_->key_hash;
  }
  Admission admit(const Snapshot& snapshot, RestartGuard guard) const {
    return spec_->cluster->admit(*server_, spec_->key, snapshot, spec_->options.timeout, guard);
  }
  /// Notifies the observer, after filling in what all events of this lock have in common.
  void notify(Event event) const noexcept {
    if (!spec_->cluster->options().observer) return;
    // A MajorityLock notifies the observer itself; its copies only report trouble with their
    // servers.
    const bool is_trouble =
        event.kind == EventKind::unavailable || event.kind == EventKind::servers_differ;
    if (spec_->options.majority && !is_trouble) return;
    event.key = spec_->key.text();
    event.scope = spec_->options.scope;
    event.server = server_->name();
    event.lock = spec_->type;
    event.mode = spec_->options.mode;
    event.slots = spec_->options.slots;
    spec_->cluster->notify(event);
  }

 private:
  SharedSpec spec_;
  const View* view_;
  Server* server_;
};

}  // namespace memcachedlock::detail
