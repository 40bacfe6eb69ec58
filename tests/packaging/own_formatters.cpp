// An application's own formatters take precedence over those of the library. This is a program of
// its own, because the formatters would affect other tests.
#include <format>
#include <memcachedlock/fmt.hpp>
#include <memcachedlock/memcachedlock.hpp>
#include <string_view>
#include <type_traits>

template <class Base>
struct Own : Base {
  auto format(const auto& /*value*/, auto& context) const { return Base::format("own", context); }
};

template <class T>
concept ScopedEnum = std::is_scoped_enum_v<T>;

template <>
struct std::formatter<memcachedlock::FencingToken> : Own<std::formatter<std::string_view>> {};
template <>
struct fmt::formatter<memcachedlock::FencingToken> : Own<fmt::formatter<fmt::string_view>> {};
template <ScopedEnum Enum>  // NOLINTNEXTLINE(*-std-namespace-modification)
struct std::formatter<Enum> : Own<std::formatter<std::string_view>> {};
template <class Enum>
struct fmt::formatter<Enum, char, std::enable_if_t<ScopedEnum<Enum>>>
    : Own<fmt::formatter<fmt::string_view>> {};

int main() {
  constexpr memcachedlock::FencingToken token;
  constexpr auto mode = memcachedlock::Mode::shared;
  return std::format("{} {}", token, mode) == "own own" &&
                 fmt::format("{} {}", token, mode) == "own own"
             ? 0
             : 1;
}
