#include "cli/help.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <cstddef>
#include <ranges>
#include <string_view>
#include <utility>

namespace memcachedlock::cli {

namespace {

/// Appends the words of `text` to `line`, and continues on new lines with the same indentation.
std::string wrap_words(std::string_view text, std::string line = {}) {
  constexpr std::size_t max_columns = 80;
  const std::size_t indent = line.size();
  std::string full_lines;
  for (const auto word : std::views::split(text, ' ')) {
    if (line.size() > indent && line.size() + 1 + word.size() > max_columns)
      full_lines += std::exchange(line, std::string(indent, ' ')) + '\n';
    if (line.size() > indent) line += ' ';
    line += std::string_view(word);
  }
  return full_lines + line + '\n';
}

/// Formats a name and its description in two columns. A long name gets a line of its own.
std::string format_help_entry(std::string_view name, std::string_view description) {
  constexpr std::size_t description_column = 26;
  const std::string label = fmt::format("  {:<{}}  ", name, description_column - 4);
  if (label.size() == description_column) return wrap_words(description, label);
  return fmt::format("  {}\n{}", name,
                     wrap_words(description, std::string(description_column, ' ')));
}

std::string format_option_help(const CLI::Option& option) {
  std::string name = option.get_name(/*positional=*/false, /*all_options=*/true);
  if (option.get_items_expected_max() > 0) {
    const std::string& text = option.get_option_text();
    name += ' ' + (text.empty() ? option.get_type_name() : text);
  }
  return format_help_entry(name, option.get_description());
}

std::string format_help(const CLI::App& command, std::string_view name,
                        std::string_view usage_suffix) {
  std::string usage = fmt::format("Usage: {} [OPTIONS]", name);
  std::string options;
  const CLI::App* const parent = command.get_parent();
  for (const CLI::Option* const option : command.get_options()) {
    // Newer versions of CLI11 also return the common options, to which the footer refers.
    if (parent != nullptr && std::ranges::contains(parent->get_options(), option)) continue;
    options += format_option_help(*option);
    if (!option->get_positional()) continue;
    const std::string operand = option->get_name(/*positional=*/true);
    usage += option->get_required() ? ' ' + operand : " [" + operand + ']';
  }
  std::string subcommands;
  for (const CLI::App* const subcommand : command.get_subcommands({}))
    subcommands += format_help_entry(subcommand->get_name(), subcommand->get_description());
  if (!subcommands.empty()) {
    usage += " SUBCOMMAND";
    subcommands = "Subcommands:\n" + subcommands + '\n';
  }
  return fmt::format("{}{}{}\n\n{}Options:\n{}\n{}", wrap_words(command.get_description()), usage,
                     usage_suffix, subcommands, options, wrap_words(command.get_footer()));
}

}  // namespace

void use_wrapped_help(CLI::App& command, std::string usage_suffix) {
  command.formatter_fn([suffix = std::move(usage_suffix)](const CLI::App* const shown,
                                                          const std::string& name,
                                                          CLI::AppFormatMode /*mode*/) {
    return format_help(*shown, name, suffix);
  });
}

}  // namespace memcachedlock::cli
