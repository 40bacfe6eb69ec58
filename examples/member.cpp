// A class keeps the wrapper of its write function as a member.
#include <cstdio>
#include <functional>
#include <map>
#include <memcachedlock/memcachedlock.hpp>
#include <string>

namespace {

struct ConflictError {};

std::string key_fn(const std::string& page) { return "pages/" + page; }

class Pages {
 public:
  int count(const std::string& page) { return count_(page); }
  Pages& operator=(Pages&&) = delete;  // no copies or moves, because count_ keeps `this`

 private:
  int add_hit(const std::string& page);  // begins a transaction, writes, and commits
  memcachedlock::LockedFunction<int(const std::string&)> count_ =
      memcachedlock::with_zlock<ConflictError>(key_fn, std::bind_front(&Pages::add_hit, this));
};

std::map<std::string, int> database;

// NOLINTNEXTLINE(readability-convert-member-functions-to-static): a real one has a connection.
int Pages::add_hit(const std::string& page) { return ++database[page]; }

}  // namespace

int main() {
  Pages pages;
  std::printf("%d hit\n", pages.count("home"));
}

// Prints:
// 1 hit
