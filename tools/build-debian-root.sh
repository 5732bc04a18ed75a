#!/bin/sh
# Installs Debian 13 into ~/.cache/hacore/NAME, from this machine's Debian mirror. Needs root and mmdebstrap.
# The programs get a root of their own, so that they neither start nor change anything on this machine.
#   tools/build-debian-root.sh engines      Docker, Podman and libvirt, for `make test-engines`; 1 GB
#   tools/build-debian-root.sh pacemaker    Pacemaker, corosync and sbd, for `make benchmark`; 300 MB
set -eu
case ${1:-} in
engines) packages="systemd systemd-sysv systemd-container dbus iproute2 procps psmisc gawk busybox-static resource-agents
docker.io docker-cli docker-compose podman crun libvirt-daemon-system libvirt-clients libxml2-utils qemu-system-x86 ovmf
python3 python3-click python3-ifaddr python3-msgspec python3-transitions" ;;
pacemaker) packages="pacemaker pacemaker-cli-utils corosync sbd python3" ;;
*) echo "usage: $0 engines|pacemaker" >&2 && exit 2 ;;
esac
root=${XDG_CACHE_HOME:-$HOME/.cache}/hacore/$1
[ ! -e "$root" ] || exit 0
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1) # if there is none: mmdebstrap's default
mkdir -p "$(dirname "$root")"
rm -rf --one-file-system "$root.new"
unshare --mount mmdebstrap --variant=apt --include="$(echo $packages)" --dpkgopt=force-unsafe-io \
    --aptopt='Acquire::Check-Valid-Until "false"' trixie "$root.new" $mirror
mv "$root.new" "$root"
