// For LD_PRELOAD: replaces part of OpenSSL as BoringSSL does, so creating a TLS context crashes.
#include <cstdlib>

extern "C" const char* OpenSSL_version(int /*type*/) { return "BoringSSL"; }
extern "C" void* SSL_CTX_new(const void* /*method*/) { std::abort(); }
