// PendingChecker: knows which calls of one process `max_pending` may refuse.
#pragma once

#include <list>

#include "workload/attempt.hpp"

namespace workload {

/// Counts a call from before its acquire until after its release, so never shorter than the library
/// does.
class PendingChecker {
 public:
  /// Sets Attempt::may_be_refused of each call that is beginning, if one of its keys is full.
  void note_asked(Attempt& attempt);
  void note_returned(Attempt& attempt) { calls_.remove(&attempt); }

 private:
  [[nodiscard]] bool has_full_key(const Attempt& call) const;

  std::list<Attempt*> calls_;
};

}  // namespace workload
