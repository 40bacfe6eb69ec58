// The exit statuses of the command-line tool. Keep the list in the man page in sync.
#pragma once

namespace memcachedlock::cli::status {

// The values follow sysexits.h and flock(1), which job schedulers already understand.
//
// `negative_result` means that the subcommand worked but its result is "no": the lock was not
// acquired in time (`run`), is not held (`inspect`) or was not released (`break`), the server list
// was not changed (`servers move`), or there are warnings (`doctor`).
constexpr int success = 0;
constexpr int negative_result = 1;
constexpr int unhealthy_server = 2;  // `doctor` has found errors
constexpr int usage_error = 64;      // EX_USAGE
constexpr int unavailable = 69;      // EX_UNAVAILABLE: memcached is down, or in its restart guard
constexpr int os_error = 71;         // EX_OSERR: a system error, such as a failed fork()
constexpr int output_error = 74;     // EX_IOERR: standard output is full or closed
constexpr int lock_lost = 75;        // EX_TEMPFAIL: the lock was lost before the command exited
constexpr int clients_disagree =
    76;                           // EX_PROTOCOL: clients disagree on the server list or slot count
constexpr int config_error = 78;  // EX_CONFIG: memcached responds, but is unsuitable for locks
constexpr int not_executable = 126;
constexpr int not_found = 127;

}  // namespace memcachedlock::cli::status
