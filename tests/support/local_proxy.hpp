// LocalProxy: a real proxy in front of three memcached nodes.
#pragma once

#include <gtest/gtest.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include <array>
#include <csignal>
#include <cstdlib>
#include <fstream>
#include <optional>
#include <ostream>
#include <stdexcept>
#include <string>
#include <vector>

#include "support/child.hpp"
#include "support/local_server.hpp"
#include "support/loopback.hpp"
#include "support/need_program.hpp"
#include "support/reserved_port.hpp"
#include "support/temporary_directory.hpp"

enum class ProxyKind { twemproxy, builtin };

inline std::ostream& operator<<(std::ostream& out, ProxyKind kind) {
  return out << (kind == ProxyKind::twemproxy ? "twemproxy" : "builtin");
}

inline auto both_proxies() { return testing::Values(ProxyKind::twemproxy, ProxyKind::builtin); }

class LocalProxy {
 public:
  /// `twemproxy_setting` is an additional line for the pool's configuration.
  explicit LocalProxy(ProxyKind kind, const std::string& twemproxy_setting = {},
                      const std::vector<std::string>& node_arguments = {})
      : nodes{LocalServer(node_arguments), LocalServer(node_arguments),
              LocalServer(node_arguments)} {
    kind == ProxyKind::twemproxy ? start_twemproxy(twemproxy_setting) : start_builtin();
  }
  ~LocalProxy() { stop(); }
  LocalProxy(const LocalProxy&) = delete;
  LocalProxy& operator=(const LocalProxy&) = delete;

  [[nodiscard]] std::string address() const { return "127.0.0.1:" + std::to_string(port_); }
  [[nodiscard]] std::string node_addresses() const {
    return nodes[0].address() + ',' + nodes[1].address() + ',' + nodes[2].address();
  }

  /// Kills the proxy and leaves the nodes running.
  void stop() {
    if (builtin_) builtin_->stop();
    if (twemproxy_ <= 0) return;
    kill(twemproxy_, SIGKILL);
    waitpid(twemproxy_, nullptr, 0);
    twemproxy_ = -1;
  }
  /// Starts a stopped proxy at the same address.
  void start() { builtin_ ? builtin_->start() : run_twemproxy(); }

  std::array<LocalServer, 3> nodes;

 private:
  void start_twemproxy(const std::string& setting) {
    need_program("nutcracker");
    port_ = reserve_port();
    std::ofstream file(twemproxy_path());
    // The default hash would put keys that differ only in their last bytes on the same node. The
    // node names make the placement independent of the ports.
    file << "pool:\n  listen: " << address() << "\n  hash: md5\n  " << setting << "\n  servers:\n";
    int number = 0;
    for (const LocalServer& node : nodes)
      file << "    - " << node.address() << ":1 node" << ++number << '\n';
    file.close();
    run_twemproxy();
  }

  [[nodiscard]] std::string twemproxy_path() const { return directory_.path() + "/proxy.yml"; }

  void run_twemproxy() {
    const std::string path = twemproxy_path();
    const std::string statistics_port = std::to_string(reserve_port());
    twemproxy_ = in_child([&] {
      execlp("nutcracker", "nutcracker", "-c", path.c_str(), "-a", "127.0.0.1", "-s",
             statistics_port.c_str(), "-o", "/dev/null", nullptr);
      return false;
    });
    if (!eventually([&] { return is_listening(); }))
      throw std::runtime_error("twemproxy did not start");
  }

  void start_builtin() {
    // Skip even in CI, because some of its stages run on Debian 12.
    if (std::system("memcached -h | grep -q proxy_config") != 0) {
      [] { GTEST_SKIP() << "this memcached has no built-in proxy"; }();
      // This ends the test from within a constructor, as in skip_except_in_ci().
      throw testing::AssertionException({testing::TestPartResult::kSkip, __FILE__, __LINE__, ""});
    }
    const std::string path = directory_.path() + "/proxy.lua";
    std::ofstream file(path);
    file << "function mcp_config_pools()\n"
            "  mcp.backend_connect_timeout(60)\n"
            "  mcp.backend_read_timeout(60)\n"
            "  return mcp.pool({\n";
    for (const LocalServer& node : nodes)
      file << "    mcp.backend('" << node.address() << "', '127.0.0.1', " << node.port() << "),\n";
    file << R"(  })
end
function mcp_config_routes(pool)
  local route = mcp.funcgen_new()
  local handle = route:new_handle(pool)
  route:ready({ f = function(context)
    return function(request) return context:enqueue_and_wait(request, handle) end
  end })
  mcp.attach(mcp.CMD_ANY_STORAGE, route)
end
)";
    file.close();
    port_ = builtin_.emplace(std::vector<std::string>{"-o", "proxy_config=" + path}).port();
  }

  [[nodiscard]] bool is_listening() const {
    const int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0) return false;
    const sockaddr_in target = loopback(port_);
    const bool is_connected =
        connect(fd, reinterpret_cast<const sockaddr*>(&target), sizeof target) == 0;
    close(fd);
    return is_connected;
  }

  const TemporaryDirectory directory_;
  int port_ = 0;
  pid_t twemproxy_ = -1;
  std::optional<LocalServer> builtin_;
};
