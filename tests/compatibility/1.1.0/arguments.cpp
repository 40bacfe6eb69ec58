// Arguments that with_zlock took in version 1.1.0. This file is never edited to fit a change of the
// library.
#include <array>
#include <memcachedlock/memcachedlock.hpp>
#include <memory>
#include <string>
#include <utility>

#include "../d3d1db5/check.hpp"
#include "batch.hpp"

struct OnlyDeclared;

template <class T, class Allocator = std::allocator<char>>
struct Handle {
  using value_type = T;
  using allocator_type = Allocator;
  std::shared_ptr<T> object;
};

/// It has a size, like a tuple, but no types of elements.
struct Row {
  std::string text;
};
template <>
struct std::tuple_size<Row> : std::integral_constant<std::size_t, 2> {};

namespace {

struct Conflict {};

/// Returns how often a function runs that always has a conflict.
template <class Parameter, class Argument>
int runs_with(Argument&& argument) {
  int runs = 0;
  // NOLINTNEXTLINE(performance-unnecessary-value-param): a parameter by value is what is tested.
  const auto write = memcachedlock::with_zlock<Conflict>("key", [&](Parameter /*value*/) {
    ++runs;
    throw Conflict();
  });
  CHECK(throws<Conflict>([&] { write(std::forward<Argument>(argument)); }));
  return runs;
}

}  // namespace

int main() {
  using Cells = std::array<std::string, 5'000>;
  CHECK(runs_with<Cells>(Cells()) == 3);
  CHECK(runs_with<Handle<OnlyDeclared>>(Handle<OnlyDeclared>()) == 3);
  CHECK(runs_with<Row>(Row()) == 3);
  CHECK(runs_with<Batch&&>(Batch()) == 3);
  CHECK(runs_with<const Batch&>(IndexedBatch()) == 3);
  CHECK(runs_with<Batch&&>(static_cast<Batch&&>(IndexedBatch())) >= 1);
}
