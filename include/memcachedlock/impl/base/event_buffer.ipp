#include "event_buffer.hpp"

#include <cassert>
#include <functional>
#include <memory>
#include <utility>
#include <vector>

#include "../platform/process.hpp"
#include "../platform/scheduler.hpp"
#include "../platform/thread_guards.hpp"
#include "callbacks.hpp"

namespace memcachedlock::detail {

namespace {

struct BufferedEvent {
  std::shared_ptr<Observer> observer;
  std::function<void(Observer&)> deliver;
};

thread_local int buffer_nesting_depth = 0;
// The observer calls that this thread has deferred. The vector is allocated only while in use,
// because a forked child would leak the vectors of the parent's other threads.
thread_local std::vector<BufferedEvent>* buffered_events = nullptr;

template <class Deliver>
void call_observer_safely(Observer& observer, const Deliver& deliver) noexcept {
  // The observer may use static objects, which another thread is now destroying.
  if (Scheduler::is_this_thread_past_exit()) return;
  const unsigned generation = process_generation();
  const NoCancellation no_cancellation;
  try {
    deliver(observer);
  } catch (...) {  // An observer's exception must not make a lock operation fail.
  }
  exit_if_forked_child(generation);
}

void forward_to_waiting_thread(BufferedEvent event) {
  Callbacks::forwarding_target()->add([buffered_event = std::move(event)] {
    call_observer_safely(*buffered_event.observer, buffered_event.deliver);
  });
}

/// Calls `deliver` with the observer. If the call must be made later or on another thread, the data
/// that `deliver` refers to may be gone by then. In that case, queues the result of
/// `make_owning_copy` instead, which is an equivalent function that owns copies of its data.
template <class Deliver, class MakeOwningCopy>
void notify(const ClientOptions& options, const Deliver& deliver,
            const MakeOwningCopy& make_owning_copy) noexcept {
  if (!options.observer) return;
  if (buffer_nesting_depth == 0 && Callbacks::forwarding_target() == nullptr)
    return call_observer_safely(*options.observer, deliver);
  try {
    if (buffer_nesting_depth == 0)
      return forward_to_waiting_thread({options.observer, make_owning_copy()});
    if (buffered_events == nullptr) buffered_events = new std::vector<BufferedEvent>;
    buffered_events->push_back({options.observer, make_owning_copy()});
  } catch (const std::exception&) {  // Out of memory, so the event is dropped.
  }
}

/// Like notify(), for a `deliver` that owns all its data except `text`, such as the server's name.
/// `text` is copied only if the call is deferred.
template <class Deliver>
void notify_with_text(const ClientOptions& options, const std::string& text,
                      const Deliver& deliver) noexcept {
  notify(
      options, [&](Observer& observer) { deliver(observer, text); },
      [&] { return [deliver, text](Observer& observer) { deliver(observer, text); }; });
}

/// Returns a function that delivers `event`. It owns the event's strings, so it can be called
/// later.
auto owning_delivery_of(const Event& event) {
  return
      [event, key = std::string(event.key), scope = std::string(event.scope),
       server = std::string(event.server), detail = std::string(event.detail)](Observer& observer) {
        Event copy = event;
        copy.key = key;
        copy.scope = scope;
        copy.server = server;
        copy.detail = detail;
        observer.on_event(copy);
      };
}

}  // namespace

void notify_observer(const ClientOptions& options, const Event& event) noexcept {
  notify(
      options, [&](Observer& observer) { observer.on_event(event); },
      [&] { return owning_delivery_of(event); });
}

void notify_round_trip(const ClientOptions& options, const std::string& server,
                       std::chrono::nanoseconds duration) noexcept {
  notify_with_text(options, server, [duration](Observer& observer, const std::string& name) {
    observer.on_round_trip(name, duration);
  });
}

void notify_warning(const ClientOptions& options, WarningKind kind,
                    const std::string& text) noexcept {
  notify_with_text(options, text, [kind](Observer& observer, const std::string& message) {
    observer.on_warning(kind, message);
  });
}

void notify_grant(const ClientOptions& options, const std::string& server, GrantKind kind,
                  unsigned late_notification_count) noexcept {
  notify_with_text(options, server, [=](Observer& observer, const std::string& name) {
    observer.on_grant(name, kind);
    for (unsigned count = 0; count < late_notification_count; ++count)
      observer.on_grant(name, GrantKind::late);
  });
}

EventBuffer::EventBuffer() noexcept { ++buffer_nesting_depth; }

EventBuffer::~EventBuffer() {
  assert(buffer_nesting_depth > 0);
  if (--buffer_nesting_depth > 0 || buffered_events == nullptr) return;
  const std::unique_ptr<std::vector<BufferedEvent>> events(std::exchange(buffered_events, nullptr));
  const unsigned generation = process_generation();
  for (BufferedEvent& buffered_event : *events) {
    // If an observer has forked and this is the child, the parent delivers the remaining events.
    if (generation != process_generation()) return;
    if (Callbacks::forwarding_target() == nullptr) {
      call_observer_safely(*buffered_event.observer, buffered_event.deliver);
      continue;
    }
    try {
      forward_to_waiting_thread(std::move(buffered_event));
    } catch (const std::exception&) {  // Out of memory, so the event is dropped.
    }
  }
}

}  // namespace memcachedlock::detail
