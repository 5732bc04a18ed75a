#!/bin/sh
# Installs Debian 13 with Docker, Podman and libvirt into ~/.cache/hacore/engines, for `make test-engines`. Needs root,
# mmdebstrap and 1 GB. The engines get a root of their own, so that they neither start nor change anything on this machine.
set -eu
root=${XDG_CACHE_HOME:-$HOME/.cache}/hacore/engines
packages="systemd systemd-sysv systemd-container dbus iproute2 procps psmisc gawk busybox-static resource-agents
docker.io docker-cli docker-compose podman crun libvirt-daemon-system libvirt-clients libxml2-utils qemu-system-x86 ovmf
python3 python3-click python3-ifaddr python3-msgspec python3-transitions"
[ ! -e "$root" ] || exit 0
mkdir -p "$(dirname "$root")"
rm -rf --one-file-system "$root.new"
unshare --mount mmdebstrap --variant=apt --include="$(echo $packages)" --dpkgopt=force-unsafe-io \
    --aptopt='Acquire::Check-Valid-Until "false"' trixie "$root.new"
mv "$root.new" "$root"
