#!/usr/bin/env bash
# boringssl_test.sh PROGRAM FAKE_BORINGSSL: if BoringSSL replaces OpenSSL, enabling TLS must fail with an error that
# names it, and locks without TLS must still work. Needs a memcached.
set -euxo pipefail
status=0
printed=$(LD_PRELOAD=$2 "$1" --tls run job -- true 2>&1) || status=$?
[[ $status == 64 && $printed == *"links BoringSSL"* ]]
LD_PRELOAD=$2 "$1" --request-timeout 1m run job -- true
