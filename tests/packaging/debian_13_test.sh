#!/usr/bin/env bash
# debian_13_test.sh: makes a fresh Debian 13, and runs the first two stages in it. That must install what it
# needs, and leave no service running or enabled. Needs root and micromamba.
set -euo pipefail
source=$(cd "$(dirname "$0")/../.." && pwd)
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
mmdebstrap --quiet --variant=apt --dpkgopt=force-unsafe-io trixie "$root" >/dev/null
"$source/tests/support/install_toolchain.sh" "$root"
mkdir "$root/source"
git -C "$source" ls-files -z --cached --others --exclude-standard |
  tar -C "$source" --null --ignore-failed-read -T - -c | tar -C "$root/source" -x
# SASL resolves this machine's name for every connection, which can take seconds without /etc/hosts.
cp /etc/{hosts,resolv.conf} "$root/etc/"

services() { find "$root"/etc/{systemd/system,rc2.d} -type l -not -name 'K*' | sort; }
before=$(services)

# The mounts are gone with their namespace.
export root
unshare --mount --propagation private bash -c '
  mount --bind "$root" "$root"  # a mount point, without which nothing below can unshare --mount
  mount -t proc proc "$root/proc"
  mount -t devpts -o newinstance,ptmxmode=0666 devpts "$root/dev/pts"
  mount --bind "$root/dev/pts/ptmx" "$root/dev/ptmx"
  mount -t tmpfs tmpfs "$root/dev/shm"
  exec chroot "$root" /usr/bin/env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root LC_ALL=C.UTF-8 \
    CI=true /source/tests/run.sh quick more'

diff <(echo "$before") <(services) || { echo "services were enabled"; exit 1; }
[ ! -e "$root/usr/sbin/policy-rc.d" ] || { echo "policy-rc.d was left"; exit 1; }
if find "$root/run" -name '*.pid' | grep .; then echo "services were started"; exit 1; fi
