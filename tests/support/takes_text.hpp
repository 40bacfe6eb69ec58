// Checks at compile time which arguments a call takes as text.
#pragma once

#include <cstddef>
#include <string>

/// Asserts that a call takes the usual forms of text, but not two literals in braces. The arguments
/// are the parts of the call: `TAKES_ONE_TEXT(f, (1, ), (, 2))` checks `f(1, text, 2)`.
#define TAKES_ONE_TEXT(function, before, after)                                             \
  static_assert([]<class Char>(const Char* text) {                                          \
    return requires(std::basic_string<Char> whole, const Char(&one)[2], std::size_t size) { \
      function(SPREAD before one SPREAD after);                                             \
      function(SPREAD before whole SPREAD after);                                           \
      function(SPREAD before{text, size} SPREAD after);                                     \
      function(SPREAD before{text, text + size} SPREAD after);                              \
    }                                                                                       \
    &&!requires(const Char(&one)[2], const Char(&two)[3]) {                                 \
      function(SPREAD before{one, two} SPREAD after);                                       \
    };                                                                                      \
  }(""))
#define SPREAD(...) __VA_ARGS__
