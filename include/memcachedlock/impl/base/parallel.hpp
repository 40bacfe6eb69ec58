// Splits work by server or by size, and runs the parts at once, so that one server delays no other.
#pragma once

#include <algorithm>
#include <cassert>
#include <cstddef>
#include <exception>
#include <iterator>
#include <memory>
#include <span>
#include <thread>
#include <tuple>
#include <utility>
#include <vector>

#include "../platform/process.hpp"
#include "../platform/scheduler.hpp"
#include "../platform/thread_guards.hpp"
#include "callbacks.hpp"

namespace memcachedlock::detail {

/// Calls `what` with each of `parts`, in threads of their own unless there is only one. `what` must
/// not throw. Functions of the program that it calls, such as observers, run in the calling thread.
/// Throws std::bad_alloc, before the first call, if there is no memory.
template <class Parts, class F>
void in_parallel(Parts& parts, const F& what) {
  if (parts.empty()) return;
  if (parts.size() == 1) return what(*parts.begin());
  struct Others {
    Callbacks callbacks;
    std::vector<std::thread> threads;
  };
  using Part = std::remove_reference_t<decltype(*parts.begin())>;
  auto others = std::make_unique<Others>();
  std::vector<std::thread>& threads = others->threads;
  threads.reserve(parts.size());
  std::vector<Part*> left;
  left.reserve(parts.size());
  for (Part& part : parts) {
    try {
      const SignalMask none;  // the new thread inherits the mask, and so gets no signals
      threads.emplace_back([&what, &part, &there = others->callbacks] {
        const Callbacks::Forwarding forwarding(there);
        what(part);
      });
    } catch (const std::exception&) {  // no thread could be made, so it is done below
      left.push_back(&part);
    }
  }
  const unsigned generation = process_generation();
  for (Part* part : left) what(*part);
  if (generation == process_generation() && others->callbacks.run(threads.size())) {
    for (std::thread& one : threads) one.join();
  } else {  // a callback has forked, and this child does not have the threads
    (void)others.release();
  }
}

/// in_parallel() for a vector or a span, and a `what` that may throw. When all calls have ended,
/// throws the error of the first part that has one.
template <class Parts, class F>
void in_parallel_or_throw(Parts& parts, const F& what) {
  std::vector<std::exception_ptr> errors(parts.size());
  in_parallel(parts, [&](auto& part) {
    try {
      what(part);
    } catch (const std::exception&) {
      errors[static_cast<std::size_t>(&part - parts.data())] = std::current_exception();
    }
  });
  for (const std::exception_ptr& error : errors) {
    if (error) std::rethrow_exception(error);
  }
}

/// in_parallel() for a vector of parts that are usually quick, without new threads for each call.
/// The calling thread does one part after the other. Those that it has not begun after a
/// millisecond go to the Scheduler `pool_of(part)`.
template <class Parts, class PoolOf, class F>
void in_parallel_on_pools(const Parts& parts, const PoolOf& pool_of, const F& what) {
  struct Helper final : Scheduler::Task {
    std::optional<Scheduler::Times> run(std::chrono::milliseconds /*limit*/) override {
      if (!is_begun.exchange(true)) work();
      return std::nullopt;
    }
    void on_stop() override { (void)run({}); }
    std::atomic<bool> is_begun{false};
    std::function<void()> work;
    Scheduler* pool = nullptr;
  };
  auto callbacks = std::make_unique<Callbacks>();
  std::vector<std::shared_ptr<Helper>> helpers;
  for (const auto& part : parts) {
    helpers.emplace_back(std::make_shared<Helper>())->pool = &pool_of(part);
    helpers.back()->work = [&what, &part, &there = *callbacks] {
      const Callbacks::Forwarding forwarding(there);
      what(part);
    };
  }
  const auto due = Scheduler::Times::at(Clock::now() + std::chrono::milliseconds(1));
  try {
    for (std::size_t at = 1; at < parts.size(); ++at) helpers[at]->pool->schedule(helpers[at], due);
  } catch (const std::exception&) {  // no thread could be made, so this one does the rest
  }
  const unsigned generation = process_generation();
  std::size_t helped = parts.size();
  for (std::size_t at = 0; at < parts.size() && generation == process_generation(); ++at) {
    if (helpers[at]->is_begun.exchange(true)) continue;
    --helped;
    helpers[at]->pool->cancel(helpers[at]);
    what(parts[at]);
  }
  // A child that a callback has forked does not have the helpers.
  if (generation != process_generation() || !callbacks->run(helped))
    std::ignore = callbacks.release();
}

/// Calls `f` with a span of the next `most` elements of `all`, until none is left.
template <class Elements, class F>
void for_each_chunk(Elements& all, std::size_t most, const F& f) {
  assert(most > 0);
  for (std::span left(all); !left.empty();) {
    const auto part = left.first(std::min(most, left.size()));
    left = left.subspan(part.size());
    f(part);
  }
}

/// Elements that are grouped by an object, such as their server. The groups are in the order of
/// their first elements. A std::map would order them by address, which differs from run to run.
template <class Object, class Element>
using GroupedBy = std::vector<std::pair<Object*, std::vector<Element>>>;

/// Returns the group of `object`, which is added if there is none.
template <class Object, class Element>
std::vector<Element>& group_of(Object& object, GroupedBy<Object, Element>& groups) {
  for (auto& [its, group] : groups) {
    if (its == &object) return group;
  }
  return groups.emplace_back(&object, std::vector<Element>()).second;
}

}  // namespace memcachedlock::detail
