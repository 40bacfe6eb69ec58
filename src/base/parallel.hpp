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
#include <utility>
#include <vector>

#include "../platform/process.hpp"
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

/// Calls `f` with a span of the next `most` elements of `all`, until none is left.
template <class Elements, class F>
void for_each_part(Elements& all, std::size_t most, const F& f) {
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
