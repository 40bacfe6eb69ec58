// A wrapper rejects a function whose result is unfinished work, but not one whose result only
// resembles it. The compiler runs these tests.
#include "memcachedlock/detail/async_result.hpp"

namespace asio {
template <class... Values>
class deferred_values;
template <class Token>
class token_adapter;
class deferred_t;
}  // namespace asio

namespace async_result_test {

using memcachedlock::detail::AsyncResult;

struct Task {
  void wait() const;
  int get() const;
  bool is_done() const;
};
static_assert(AsyncResult<Task> && AsyncResult<const Task&>);
static_assert(AsyncResult<::asio::deferred_values<int>>);

struct JobRow {
  int wait;
  int get;
  bool is_done;
  int sender_concept;
};
struct Progress {
  int get() const;
  bool is_done() const;
};
struct Incomplete;
static_assert(!AsyncResult<JobRow> && !AsyncResult<Progress>);
static_assert(!AsyncResult<void> && !AsyncResult<Incomplete&>);

namespace asio {
struct deferred_payment {};
}  // namespace asio
static_assert(!AsyncResult<asio::deferred_payment>);
static_assert(!AsyncResult<::asio::token_adapter<::asio::deferred_t>>);

}  // namespace async_result_test
