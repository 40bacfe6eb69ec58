// The public names that version 1.6.0 added (see api.hpp). Never edit this file to make a change to
// the library pass.
#include "../api.hpp"

namespace api::at_1_6_0 {

static_assert(std::is_convertible_v<RestartGuardTimeout*, TimedOut*>);
// An application may catch these two in either order.
static_assert(!std::is_base_of_v<Overloaded, RestartGuardTimeout>);
static_assert(!std::is_base_of_v<RestartGuardTimeout, Overloaded>);

}  // namespace api::at_1_6_0
