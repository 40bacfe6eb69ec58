// QueueChecker: fails a run in which waiters are served out of order, or late.
#pragma once

#include <list>
#include <map>

#include "workload/attempt.hpp"
#include "workload/plan.hpp"

namespace workload {

/// Knows only when calls begin and end. So it judges in calm weather alone, where a waiter is in
/// the queue a moment after its call.
class QueueChecker {
 public:
  explicit QueueChecker(const Plan& plan) : plan_(plan) {}

  void note_asked(const Attempt& attempt);
  void note_acquired(const Attempt& attempt);
  /// The attempt has given up, or has released its lock.
  void note_ended(const Attempt& attempt);
  void note_killed(const sim::Host& host);

 private:
  struct Queue {
    std::list<const Attempt*> attempts;  // that wait or hold
    std::map<int, sim::Time> joined;     // by host: the earliest place that its process may have
    std::map<int, sim::Time> released;   // by host
    sim::Time free_at{};                 // the latest time until which the key was rightly locked
    sim::Time turn_began{};  // when a process last got the lock by its place in the queue
    int passes = 0;          // hand-overs between its threads since
  };

  [[nodiscard]] bool judges(std::size_t key) const;
  [[nodiscard]] sim::Time first_grant(const Attempt& attempt) const;
  [[nodiscard]] bool keeps_its_place(const Attempt& waiter) const;
  const Attempt* find_passed(Queue& queue, const Attempt& hold) const;

  const Plan& plan_;
  sim::Time first_default_attempt_ = sim::never;
  std::map<std::size_t, Queue> queues_;
};

}  // namespace workload
