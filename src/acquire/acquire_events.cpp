#include "acquire/acquire_events.hpp"

#include <utility>

#include "lease/single_lease.hpp"

namespace memcachedlock::detail {

void AcquireEvents::notify(Event event) const {
  if (event.give_up == GiveUp::none && hold_.holding != nullptr) {
    event.token = hold_.holding->fencing_token();
  }
  lock_.notify(event);
}

std::uint64_t AcquireEvents::wait_number() const noexcept {
  return static_cast<std::uint64_t>(started_.time_since_epoch().count());
}

void AcquireEvents::notify_contended() {
  if (std::exchange(is_contended_, true)) return;
  Event event;
  event.kind = EventKind::contended;
  event.wait = wait_number();
  notify(event);
}

void AcquireEvents::notify_end(EventKind kind, std::string_view detail, GiveUp reason) {
  Event event;
  event.kind = kind;
  event.duration = Clock::now() - started_;
  event.detail = detail;
  event.ends_contention = std::exchange(is_contended_, false);
  if (event.ends_contention) event.wait = wait_number();
  event.give_up = reason;
  notify(event);
}

void AcquireEvents::report_error(EventKind kind, std::string_view detail) {
  Event event;
  event.kind = kind;
  event.detail = detail;
  notify(event);
}

}  // namespace memcachedlock::detail
