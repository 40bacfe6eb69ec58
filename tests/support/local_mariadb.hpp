// LocalMariaDb: a private MariaDB server on a Unix socket, and connections to it.
#pragma once

#include <mysql.h>
#include <sys/wait.h>
#include <unistd.h>

#include <csignal>
#include <fstream>
#include <iterator>
#include <memory>
#include <stdexcept>
#include <string>

#include "support/child.hpp"
#include "support/local_server.hpp"
#include "support/temporary_directory.hpp"

/// One type for all errors, with the error's number, as MySQL's C++ clients have.
struct MariaDbError : std::runtime_error {
  explicit MariaDbError(MYSQL* handle)
      : std::runtime_error(mysql_error(handle)), number(mysql_errno(handle)) {}
  unsigned number;
};

class MariaDbConnection {
 public:
  explicit MariaDbConnection(const std::string& socket) {
    if (!mysql_real_connect(handle_.get(), "localhost", "test", "", nullptr, 0, socket.c_str(),
                            0)) {
      throw MariaDbError(handle_.get());
    }
  }

  /// Runs a statement. Returns the first value of its result, or "".
  std::string run(const std::string& sql) {
    if (mysql_query(handle_.get(), sql.c_str()) != 0) throw MariaDbError(handle_.get());
    const std::unique_ptr<MYSQL_RES, decltype(&mysql_free_result)> result(
        mysql_store_result(handle_.get()), mysql_free_result);
    if (mysql_errno(handle_.get()) != 0) throw MariaDbError(handle_.get());
    MYSQL_ROW row = result ? mysql_fetch_row(result.get()) : nullptr;
    return row != nullptr ? row[0] : "";
  }

 private:
  std::unique_ptr<MYSQL, decltype(&mysql_close)> handle_{mysql_init(nullptr), mysql_close};
};

/// Starts the server in the constructor and ends it in the destructor. Without grant tables, the
/// server starts in an empty directory.
class LocalMariaDb {
 public:
  LocalMariaDb() {
    const std::string log = directory_.path() + "/log";
    const std::string command =
        "exec '" MARIADBD
        "' --no-defaults --skip-networking --skip-grant-tables --user=$(id -un)"
        " --innodb-log-file-size=4M --innodb-flush-log-at-trx-commit=0 --innodb-use-native-aio=0"
        " --datadir=" +
        directory_.path() + " --tmpdir=" + directory_.path() + " --socket=" + socket_ + " >" + log +
        " 2>&1";
    pid_ = in_child([&] { return execl("/bin/sh", "sh", "-c", command.c_str(), nullptr) == 0; });
    if (pid_ > 0 && eventually([&] { return answers(); })) return;
    stop();
    std::ifstream file(log);
    throw std::runtime_error("MariaDB did not start: " +
                             std::string(std::istreambuf_iterator<char>(file), {}));
  }
  ~LocalMariaDb() { stop(); }

  [[nodiscard]] MariaDbConnection connect() const { return MariaDbConnection(socket_); }

 private:
  [[nodiscard]] bool answers() const {
    try {
      return connect().run("SELECT 1") == "1";
    } catch (const MariaDbError&) {
      return false;
    }
  }
  void stop() const {
    if (pid_ <= 0) return;
    kill(pid_, SIGKILL);
    waitpid(pid_, nullptr, 0);
  }

  TemporaryDirectory directory_;
  std::string socket_ = directory_.path() + "/socket";
  pid_t pid_ = -1;
};
