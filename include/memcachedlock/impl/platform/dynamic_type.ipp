// Compares the dynamic types of objects using the Itanium C++ ABI, which all Linux compilers
// follow. The code reads the vtable directly, because `typeid` fails to link for a class that was
// compiled without RTTI.
#include <cstring>
#include <typeinfo>

#include "memcachedlock/detail/calls/repeated_call.hpp"

namespace memcachedlock::detail {

namespace {

using VirtualTable = const std::type_info* const*;

VirtualTable virtual_table_of(const void* object) noexcept {
  VirtualTable table = nullptr;
  std::memcpy(static_cast<void*>(&table), object, sizeof(table));
  return table;
}

}  // namespace

bool have_same_dynamic_type(const void* first, const void* second) noexcept {
  const VirtualTable first_table = virtual_table_of(first);
  const VirtualTable second_table = virtual_table_of(second);
  if (first_table == second_table) return true;

  // Each shared library may have its own copy of a vtable, so compare the type_info that precedes
  // each vtable too. That pointer is null in code compiled without RTTI.
  const std::type_info* const first_type = first_table[-1];
  const std::type_info* const second_type = second_table[-1];
  return first_type != nullptr && second_type != nullptr && *first_type == *second_type;
}

}  // namespace memcachedlock::detail
