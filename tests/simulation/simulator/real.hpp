// The real functions of libc, for calls from outside a run.
#pragma once

#include <dlfcn.h>

/// The function that the simulator's `name` hides.
#define SIM_REAL(name) reinterpret_cast<decltype(&::name)>(dlsym(RTLD_NEXT, #name))
