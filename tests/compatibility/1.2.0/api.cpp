// The public names that version 1.2.0 has added: see api.hpp. This file is never edited to fit a
// change of the library.
#include "../api.hpp"

namespace api::at_1_2_0 {

bool is_deadlock(const Conflict& error);
bool is_busy(int status);

void declarations() {
  FUNCTION(set_thread_limit, (std::size_t), noexcept->void);
  MEMBER(DeferredWaits, wait, (), ->void);
}

/// Constructors, operators, templates and default arguments.
void calls(const stop_token& stop) {
  use(DeferredWaits());
  use(with_zlock<ConflictIf<Conflict, is_deadlock>, ConflictResult<is_busy>>(key_of, edit)(1));
  const auto wrapped = with_lock(key_of, edit);
  use(wrapped.with_deadline(steady_clock::now())(1),
      wrapped.with_deadline(system_clock::now()).with_stop(stop).try_call(1));
  static_assert(std::same_as<decltype(wrapped.try_call(1)), optional<int>>);
  const auto without_result = with_rlock("key", [] {});
  static_assert(std::same_as<decltype(without_result.try_call()), bool>);
}

#ifdef WITH_OTHERS
boost::asio::awaitable<int> work();

void on_a_loop(boost::asio::io_context& loop, SomeZLock& lock) {
  async_with_zlock(loop, lock, work, boost::asio::detached);
  async_with_zlock(loop.get_executor(), lock, work, boost::asio::detached);
}
#endif

}  // namespace api::at_1_2_0
