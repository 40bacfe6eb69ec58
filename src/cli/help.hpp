// The layout of --help.
#pragma once

#include <CLI/CLI.hpp>
#include <string>

namespace memcachedlock::cli {

/// Makes the help of `command`, and of the subcommands that are added later, fit 80 columns.
/// `usage_suffix` is appended to the usage line, for arguments that CLI11 does not parse.
///
/// This replaces CLI11's formatter, whose layout depends on its version and which does not wrap
/// lines in 2.1. An option's value is labeled with its option_text(), or else with its type name.
void use_wrapped_help(CLI::App& command, std::string usage_suffix = {});

}  // namespace memcachedlock::cli
