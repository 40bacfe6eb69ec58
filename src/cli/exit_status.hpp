// The exit statuses of the program. The man page has the same list.
#pragma once

namespace memcachedlock::cli::status {

// The values follow sysexits.h and flock(1), so that schedulers that know those can interpret
// these. The status `negative` is a negative answer. The lock was not acquired in time (`run`), is
// free
// (`inspect`) or was not freed (`break`). The list was not changed (`servers move`), or there are
// warnings (`doctor`).
constexpr int success = 0;
constexpr int negative = 1;
constexpr int bad_server = 2;     // `doctor` has found errors
constexpr int usage = 64;         // EX_USAGE
constexpr int unavailable = 69;   // EX_UNAVAILABLE: memcached does not answer
constexpr int system = 71;        // EX_OSERR: the system refused a process or memory
constexpr int output = 74;        // EX_IOERR: standard output is full or closed
constexpr int lost = 75;          // EX_TEMPFAIL: the lock was lost before the command ended
constexpr int mismatch = 76;      // EX_PROTOCOL: clients differ in server lists or slots
constexpr int config_error = 78;  // EX_CONFIG: memcached answers, but not as locks need it
constexpr int not_executable = 126;
constexpr int not_found = 127;

}  // namespace memcachedlock::cli::status
