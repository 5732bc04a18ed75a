#!/bin/sh
# With KeepConfiguration=static, systemd-networkd removes a static IPv6 address that is deprecated.
#
# systemd.network(5) promises that this setting keeps static addresses when systemd-networkd starts. An address with
# "preferred_lft 0" and no end of its validity is static for the kernel, and for `ip address show permanent`. That is the
# usual way to keep a virtual address from becoming the source of new connections. But systemd-networkd keeps it
# only where it keeps dynamic addresses, too, so its restart takes the virtual address away.
# systemd 252 keeps it.
#
# What to do: set KeepConfiguration=yes, if the interface has no address from DHCP.
#
# Seen with systemd 257.13. Needs root and mmdebstrap; uses namespaces of its own.
# Exit code 0: still so; 1: the behaviour has changed.
set -eu
if [ -z "${INSIDE:-}" ]; then
    dir=$(mktemp -d)
    trap 'rm -rf --one-file-system "$dir"' EXIT
    unshare --mount mmdebstrap --quiet --variant=essential --aptopt='Acquire::Check-Valid-Until "false"' \
        --include=systemd=257.13-1~deb13u1,iproute2 trixie "$dir/root" || exit 2
    cp "$0" "$dir/root/inside.sh"
    INSIDE=1 unshare --mount --net --pid --fork --kill-child --root "$dir/root" sh /inside.sh
    exit
fi

list_kept() { # start systemd-networkd with KeepConfiguration=$1; print the foreign addresses that are left
    ip address flush dev lan scope global
    ip address add 2001:db8::50/64 dev lan nodad
    ip address add 2001:db8::51/64 dev lan nodad preferred_lft 0
    [ "$(ip -oneline address show dev lan scope global permanent | wc -l)" = 2 ]
    printf '[Match]\nName=lan\n[Network]\nIPv6AcceptRA=no\nAddress=2001:db8::1/64\nKeepConfiguration=%s\n' "$1" \
        > /etc/systemd/network/lan.network
    /usr/lib/systemd/systemd-networkd > /dev/null 2>&1 &
    timeout 60 sh -c 'until [ -n "$(ip address show to 2001:db8::1 -tentative)" ]; do sleep 0.1; done' || exit 2
    kill $!
    wait
    ip -brief address show dev lan | grep -o '2001:db8::5.' | sort | xargs
}

mount -t proc proc /proc
mkdir -p /run/systemd
mount -t sysfs -o ro sysfs /sys # so that systemd-networkd does not wait for udev
ip link add lan type veth peer name switch
ip link set lan up
ip link set switch up

echo "systemd-networkd $(dpkg-query -Wf '${Version}' systemd); 2001:db8::50 and ::51 are permanent, and ::51 is deprecated"
static=$(list_kept static)
echo "KeepConfiguration=static keeps: $static"
all=$(list_kept yes)
echo "KeepConfiguration=yes keeps:    $all"
if [ "$static, $all" = "2001:db8::50, 2001:db8::50 2001:db8::51" ]; then
    echo "still so: KeepConfiguration=static does not keep a static address that is deprecated"
else
    echo "changed: KeepConfiguration treats a deprecated address differently now"
    exit 1
fi
