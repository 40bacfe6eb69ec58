#include "cli/report_errors.hpp"

#include <algorithm>

#include "cli/exit_status.hpp"
#include "cli/options.hpp"
#include "cli/show.hpp"
#include "cli/streams.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::cli {

int report_failure(int status, const std::string& line) {
  // Error messages quote invalid values, and the user may have passed a private key to any option
  // by mistake. Truncate the message where such a key begins, so that it does not end up in a log.
  // The second pattern is the Base64 encoding of the start of a PEM header.
  const auto private_key_start =
      std::min(line.find("PRIVATE KEY-----"), line.find("LS0tLS1CRUdJT"));
  warn(printable(
      private_key_start == std::string::npos ? line : line.substr(0, private_key_start) + "..."));
  return status;
}

int report_errors(const std::function<int()>& action) {
  try {
    return action();
  } catch (const OutputError& error) {
    return report_failure(status::output_error, error.what());
  } catch (const UsageError& error) {
    return report_failure(status::usage_error, error.what());
  } catch (const InvalidKey& error) {
    return report_failure(status::usage_error, error_message(error));
  } catch (const InvalidServers& error) {
    return report_failure(status::usage_error, error_message(error));
  } catch (const InvalidOption& error) {
    return report_failure(status::usage_error, error_message(error));
  } catch (const Unavailable& error) {
    return report_failure(status::unavailable, error_message(error));
  } catch (const RestartGuardTimeout& error) {
    return report_failure(status::unavailable,
                          error_message(error) + "; set a longer --wait to outlast it");
  } catch (const ServersDiffer& error) {
    return report_failure(status::clients_disagree, error_message(error));
  } catch (const SlotsDiffer& error) {
    return report_failure(status::clients_disagree, error_message(error));
  } catch (const ServerError& error) {
    return report_failure(status::config_error, error_message(error));
  } catch (const std::exception& error) {
    return report_failure(status::os_error, error_message(error));
  }
}

}  // namespace memcachedlock::cli
