// LocalPostgres runs a PostgreSQL server for one test program. Its data and its Unix socket are in
// a temporary directory.
#pragma once

#include <sys/types.h>

#include <string>

#include "support/temporary_directory.hpp"

class LocalPostgres {
 public:
  /// `arguments` are for the server. fsync is off, because the data need not survive a crash of the
  /// machine.
  explicit LocalPostgres(std::string arguments = "-c fsync=off");
  ~LocalPostgres();
  LocalPostgres(const LocalPostgres&) = delete;
  LocalPostgres& operator=(const LocalPostgres&) = delete;

  /// The connection string for libpq.
  [[nodiscard]] std::string address() const;
  /// The server's main process, whose children serve the connections.
  [[nodiscard]] pid_t pid() const noexcept { return pid_; }
  /// Ends the server at once, without an orderly shutdown.
  void kill();
  /// Starts the server again, with the data that it had committed.
  void start();

 private:
  friend class LocalPgBouncer;

  /// Starts a program in a child, as the user postgres if this process is root's.
  [[nodiscard]] pid_t run(const std::string& program, const std::string& arguments) const;

  /// What the programs of PostgreSQL have written.
  [[nodiscard]] std::string log() const;

  const std::string arguments_;
  const TemporaryDirectory directory_;
  std::string programs_;
  pid_t pid_ = -1;
};

/// A PgBouncer on the loopback, in front of a LocalPostgres.
class LocalPgBouncer {
 public:
  /// `settings` are lines for the section [pgbouncer], such as "pool_mode = session".
  LocalPgBouncer(const LocalPostgres& database, const std::string& settings);
  ~LocalPgBouncer();
  LocalPgBouncer(const LocalPgBouncer&) = delete;
  LocalPgBouncer& operator=(const LocalPgBouncer&) = delete;

  /// The connection string for libpq.
  [[nodiscard]] std::string address() const;

 private:
  const std::string port_;
  pid_t pid_ = -1;
};
