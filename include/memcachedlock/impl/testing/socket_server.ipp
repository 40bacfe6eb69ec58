#include "socket_server.hpp"

#include <poll.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include <cerrno>
#include <system_error>
#include <utility>
#include <vector>

#include "../base/failure.hpp"
#include "../platform/thread_guards.hpp"
#include "memcachedlock/detail/thread_name.hpp"

namespace memcachedlock::model {

namespace {

int throw_if_failed(int result) {
  if (result >= 0) return result;
  throw std::system_error(errno, std::generic_category(), "memcachedlock::testing::Server");
}

constexpr int socket_flags = SOCK_NONBLOCK | SOCK_CLOEXEC;

}  // namespace

SocketServer::SocketServer(std::string path, StartupConfig startup, CommandHook after_command_hook)
    : path_(std::move(path)),
      after_command_hook_(std::move(after_command_hook)),
      store_(startup),
      stop_event_fd_(throw_if_failed(eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC))),
      listener_(throw_if_failed(socket(AF_UNIX, SOCK_STREAM | socket_flags, 0))) {
  sockaddr_un address{};
  address.sun_family = AF_UNIX;
  path_.copy(address.sun_path, sizeof address.sun_path - 1);
  throw_if_failed(
      bind(listener_.get(), reinterpret_cast<const sockaddr*>(&address), sizeof address));
  throw_if_failed(listen(listener_.get(), SOMAXCONN));
}

SocketServer::~SocketServer() { unlink(path_.c_str()); }

// A forked child may hold a copy of the descriptor, so close() alone would not terminate the
// connection.
SocketServer::Connection::~Connection() { shutdown(socket.get(), SHUT_RDWR); }

void SocketServer::resume() {
  if (!is_paused()) return;
  // The new thread inherits a mask that blocks signals, so that it does not receive those meant for
  // the application.
  const detail::SignalMask blocked_signals;
  thread_ = std::jthread([this](const std::stop_token& stop) {
    detail::name_this_thread("mcl-test-server");
    serve(stop);
  });
}

Store& SocketServer::store() {
  store_.set_clock((std::chrono::steady_clock::now() - started_at_) / std::chrono::seconds(1));
  return store_;
}

void SocketServer::serve(const std::stop_token& stop) {
  eventfd_t stale_wakeups = 0;
  eventfd_read(stop_event_fd_.get(), &stale_wakeups);
  const std::stop_callback wake_on_stop(stop, [&] { eventfd_write(stop_event_fd_.get(), 1); });
  while (!stop.stop_requested()) {
    std::vector<pollfd> poll_fds;
    for (const Connection& connection : connections_) {
      const short events = connection.unsent_output.empty() ? POLLIN : POLLIN | POLLOUT;
      poll_fds.push_back({connection.socket.get(), events, 0});
    }
    poll_fds.push_back({stop_event_fd_.get(), POLLIN, 0});
    poll_fds.push_back({listener_.get(), POLLIN, 0});
    if (poll(poll_fds.data(), poll_fds.size(), -1) < 0) continue;
    auto next_poll_fd = poll_fds.begin();
    connections_.remove_if([&](Connection& connection) {
      return (next_poll_fd++)->revents != 0 && !serve(connection);
    });
    if (poll_fds.back().revents == 0) continue;
    const int accepted_fd = accept4(listener_.get(), nullptr, nullptr, socket_flags);
    if (accepted_fd < 0) continue;
    connections_.emplace_back(accepted_fd, store_);
    store_.count("total_connections");
  }
}

bool SocketServer::serve(Connection& connection) {
  std::string bytes;
  try {
    if (!connection.socket.receive_now(bytes)) return false;
  } catch (const detail::Failure&) {
    return false;
  }
  if (!bytes.empty()) {
    Store& updated_store = store();
    connection.session.receive(bytes);
    while (const auto executed_command = connection.session.advance())
      after_command_hook_(updated_store, *executed_command);
    connection.unsent_output += connection.session.take_output();
  }
  // A failed send() is ignored, so that the next iteration still reads the remaining commands of a
  // client that has disconnected.
  const ssize_t bytes_sent = send(connection.socket.get(), connection.unsent_output.data(),
                                  connection.unsent_output.size(), MSG_NOSIGNAL);
  if (bytes_sent > 0) connection.unsent_output.erase(0, static_cast<std::size_t>(bytes_sent));
  return !connection.session.has_quit();
}

}  // namespace memcachedlock::model
