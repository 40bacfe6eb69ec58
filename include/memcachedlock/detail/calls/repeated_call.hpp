// How with_zlock() passes the arguments of a call to a run that may be repeated.
//
// An attempt must not move from an argument that the next one needs. Lvalues pass as they are. If
// the function OnlyReads its rvalues, they pass as const references. Otherwise each attempt but the
// last gets copies. If there can be no whole copy, repetition_of() allows only one attempt.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <algorithm>
#include <concepts>
#include <functional>
#include <memory>
#include <optional>
#include <tuple>
#include <type_traits>
#include <utility>

#include "memcachedlock/detail/calls/call.hpp"

namespace memcachedlock::detail {

template <class T, class Part>
concept StoresBy = std::is_same_v<typename T::allocator_type, Part> ||
    std::is_same_v<typename T::container_type, Part>;

/// Whether T is a container, an adapter of one, or a std::optional. A derived class is none,
/// because it may have a copy constructor of its own.
template <class T>
constexpr bool has_elements = false;
template <template <class...> class Template, class... Parts>
inline constexpr bool has_elements<Template<Parts...>> =
    ((StoresBy<Template<Parts...>, Parts> ||
      std::is_same_v<Template<Parts...>, std::optional<Parts>>) ||
     ...);

/// Whether the copy of a T compiles. A container claims that even if its elements can't be copied.
/// `depth` ends the search in types that contain themselves.
template <class T, int depth = 4>
constexpr bool is_copyable();

template <class T, std::size_t at>
concept HasKnownMember = requires {
  sizeof(typename std::tuple_element<at, T>::type);
};

/// The same for the members of a tuple. A type may look like a tuple only in part.
template <class T, int depth, std::size_t... at>
constexpr bool has_copyable_members(std::index_sequence<at...> /*members*/) {
  if constexpr ((HasKnownMember<T, at> && ...)) {
    return (is_copyable<std::tuple_element_t<at, T>, depth>() && ...);
  } else {
    return true;
  }
}

/// A handle may name a `value_type` that is only declared.
template <class T>
concept HasKnownElements = has_elements<T> && requires {
  sizeof(typename T::value_type);
};

template <class T, int depth>
constexpr bool is_copyable() {
  using Plain = std::remove_const_t<T>;
  if constexpr (!std::is_copy_constructible_v<T> || std::is_trivially_copy_constructible_v<T> ||
                depth == 0) {
    return std::is_copy_constructible_v<T>;
  } else if constexpr (HasKnownElements<Plain>) {
    return is_copyable<typename T::value_type, depth - 1>();
  } else if constexpr (requires { std::tuple_size<Plain>::value; }) {
    // A std::array may have more elements than a compiler folds.
    constexpr std::size_t size = std::min<std::size_t>(std::tuple_size<Plain>::value, 64);
    return has_copyable_members<Plain, depth - 1>(std::make_index_sequence<size>());
  } else {
    return true;
  }
}

/// An argument for a run that may be repeated. What the callable could move from is copied.
template <class Arg>
decltype(auto) reusable(std::remove_reference_t<Arg>& arg) {
  if constexpr (std::is_lvalue_reference_v<Arg>) {
    return (arg);
  } else {
    return std::remove_reference_t<Arg>(arg);
  }
}

/// The type of such an argument if the callable can't move from it.
template <class Arg>
using ReadOnly =
    std::conditional_t<std::is_lvalue_reference_v<Arg>, Arg, const std::remove_reference_t<Arg>&>;

/// Whether F is neither a template nor overloaded. Only then can the compiler test what it takes
/// without an error in its body.
template <class F>
concept HasOneSignature = !std::is_class_v<F> || requires {
  &F::operator();
};

template <template <class...> class Template, class T>
constexpr bool is_instance = false;
template <template <class...> class Template, class... Parts>
inline constexpr bool is_instance<Template, Template<Parts...>> = true;
using AnyBinder = decltype(std::bind_front(std::declval<void (*)(int)>(), 0));

/// The function that F calls in the end. The call operators of std::ref() and std::bind_front() are
/// templates, which would hide what that function takes.
template <class F>
struct Callee : std::type_identity<F> {};
template <class F>
struct Callee<std::reference_wrapper<F>> : Callee<std::decay_t<F>> {};
template <template <class...> class Binder, class F, class... Bound>
requires is_instance<Binder, AnyBinder>
struct Callee<Binder<F, Bound...>> : Callee<F> {
};
#if defined(_GLIBCXX_RELEASE) && _GLIBCXX_RELEASE >= 16
// This library has one template for std::bind_front() and std::bind_back(), with a flag in front.
template <template <bool, class...> class Template, class T>
constexpr bool is_front_instance = false;
template <template <bool, class...> class Template, class... Parts>
inline constexpr bool is_front_instance<Template, Template<false, Parts...>> = true;

template <template <bool, class...> class Binder, class F, class... Bound>
requires is_front_instance<Binder, AnyBinder>
struct Callee<Binder<false, F, Bound...>> : Callee<F> {
};
#endif

template <class... Types>
struct Parameters {
  /// Whether all that are taken by value can be copied.
  static constexpr bool copies_compile =
      ((std::is_reference_v<Types> || !std::is_copy_constructible_v<Types> ||
        is_copyable<Types>()) &&
       ...);
  /// Whether the argument needs no conversion that could move from it.
  template <class Arg, class Plain = std::remove_cvref_t<Arg>>
  static constexpr bool take_as_it_is = std::is_lvalue_reference_v<Arg> ||
                                        std::is_scalar_v<Plain> ||
                                        (std::is_same_v<std::remove_cvref_t<Types>, Plain> || ...);
};

// Only the types of these are used.
template <class Result, class... Types>
Parameters<Types...> parameters_of(Result (*function)(Types...));
template <class Result, class Class, class... Types>
Parameters<Types...> parameters_of(Result (Class::*function)(Types...));
template <class Result, class Class, class... Types>
Parameters<Types...> parameters_of(Result (Class::*function)(Types...) const);
template <class F>
auto parameters_of(const F& object) -> decltype(detail::parameters_of(&F::operator()));
template <class F>
using ParametersOf =
    decltype(detail::parameters_of(std::declval<typename Callee<std::remove_const_t<F>>::type>()));

/// Whether F seems to accept a const argument, but takes it by value and can't copy it.
template <class F>
concept NeedsAMove = !ParametersOf<F>::copies_compile;

/// Whether it is known what F does with these arguments.
template <class F, class... Args>
concept IsTransparent = HasOneSignature<std::remove_const_t<F>> ||
    (ParametersOf<F>::template take_as_it_is<Args>&&...);

/// Whether each run can get these arguments as they are. Then nothing is copied, and the result may
/// refer to them.
template <class F, class... Args>
concept OnlyReads =
    IsTransparent<F, Args...> && !NeedsAMove<F> && Wrappable<F&, ReadOnly<Args>...> &&
    std::same_as<typename ResultOf<F&, ReadOnly<Args>...>::type,
                 typename ResultOf<F&, Args...>::type>;

template <class Arg>
concept Reusable = std::is_lvalue_reference_v<Arg> ||
    (std::copy_constructible<std::remove_cvref_t<Arg>>&& is_copyable<std::remove_cvref_t<Arg>>());

/// Whether a run can leave these arguments intact for the next one.
template <class F, class... Args>
concept Repeatable = OnlyReads<F, Args&&...> ||(Reusable<Args>&&...);

/// Whether two objects of one polymorphic class have the same dynamic type. Unlike `typeid`, this
/// also works for the classes of a library that is built without RTTI. It returns false if it can't
/// know: without RTTI, a second copy of a virtual table looks like that of a derived class.
[[nodiscard]] MEMCACHEDLOCK_EXPORT bool have_same_dynamic_type(const void* one,
                                                               const void* other) noexcept;

template <class Arg>
concept MayBeDerived =
    !std::is_reference_v<Arg> && std::is_polymorphic_v<Arg> && !std::is_final_v<Arg>;

/// Whether the copy of an argument would lack the parts of a derived class. That takes a copy.
template <class Arg>
bool would_be_sliced([[maybe_unused]] std::remove_reference_t<Arg>& arg) {
  if constexpr (MayBeDerived<Arg>) {
    const std::remove_cv_t<Arg> copy = detail::reusable<Arg>(arg);
    return !detail::have_same_dynamic_type(std::addressof(arg), std::addressof(copy));
  } else {
    return false;
  }
}

/// Whether a callable may run again with its arguments, and if not, why.
enum class Repetition { possible, move_only, may_be_sliced };

template <class F, class... Args>
Repetition repetition_of([[maybe_unused]] std::remove_reference_t<Args>&... args) {
  if constexpr (OnlyReads<F, Args&&...>) {
    return Repetition::possible;
  } else if constexpr (Repeatable<F, Args...>) {
    return (detail::would_be_sliced<Args>(args) || ...) ? Repetition::may_be_sliced
                                                        : Repetition::possible;
  } else {
    return Repetition::move_only;
  }
}

/// Makes such a run. The name is the advice in the compiler's error, should a copy not compile.
template <class F, class... Args>
decltype(auto)
with_zlock_copies_this_argument_unless_a_plain_function_or_lambda_takes_it_by_const_reference(
    F& callable, const Lease& lease, std::remove_reference_t<Args>&... args) {
  if constexpr (OnlyReads<F, Args&&...>) {
    return detail::call(callable, lease, static_cast<ReadOnly<Args&&>>(args)...);
  } else {
    return detail::call(callable, lease, detail::reusable<Args>(args)...);
  }
}

}  // namespace memcachedlock::detail
