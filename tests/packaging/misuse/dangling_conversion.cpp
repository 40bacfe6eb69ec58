#include <memcachedlock/locked_function.hpp>
struct Row {
  operator const int&() const;
};
Row read_row();
const memcachedlock::LockedFunction<const int&()> wrapped = memcachedlock::with_lock("key", read_row);
