// The public names that version 1.7.0 added (see api.hpp). Never edit this file to make a change to
// the library pass.
#include "../api.hpp"

namespace api::at_1_7_0 {

static_assert(std::is_same_v<decltype(ClientOptions::best_effort), bool>);
static_assert(FencingToken::unsupported() == FencingToken{0, 2});
static_assert(static_cast<int>(WarningKind::evictions) == 19);
static_assert(std::is_invocable_r_v<bool, decltype(&Event::is_standby), const Event&>);
static_assert(Event::standby_detail == "standby");

}  // namespace api::at_1_7_0
