// Compares the dynamic types of objects using the Itanium C++ ABI, which all Linux compilers
// follow.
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

bool have_same_dynamic_type(const void* one, const void* other) noexcept {
  const VirtualTable its_table = virtual_table_of(one);
  const VirtualTable other_table = virtual_table_of(other);
  if (its_table == other_table) return true;

  // Each shared library may have its own copy of a vtable, so compare the type_info that precedes
  // each vtable too. That pointer is null in code compiled without RTTI.
  const std::type_info* const its_type = its_table[-1];
  const std::type_info* const other_type = other_table[-1];
  return its_type != nullptr && other_type != nullptr && *its_type == *other_type;
}

}  // namespace memcachedlock::detail
