#!/bin/sh
# Once dockerd has started, other machines no longer reach the ports that Podman publishes. The machine itself still does.
#
# dockerd sets the policy of iptables' chain FORWARD to DROP. Podman accepts its packets in an nftables table of its own,
# which does not override that. So a health check on the machine passes, while no client is served.
#
# What to do: `iptables -I DOCKER-USER -i podman+ -j ACCEPT`, and the same with -o, after each start of dockerd.
#
# Seen with Docker 26.1.5, Podman 5.4.2 and netavark 1.14.0. Needs root and mmdebstrap; uses namespaces of its own.
# Exit code 0: still so; 1: the behaviour has changed.
set -eu
if [ -z "${INSIDE:-}" ]; then
    dir=$(mktemp -d)
    trap 'rm -rf --one-file-system "$dir"' EXIT
    unshare --mount mmdebstrap --quiet --variant=apt --aptopt='Acquire::Check-Valid-Until "false"' \
        --include=docker.io=26.1.5+dfsg1-9+deb13u1+b1,podman=5.4.2+ds1-2+b2,netavark=1.14.0-2 \
        --include=crun,nftables,iproute2,busybox-static trixie "$dir/root" || exit 2
    cp "$0" "$dir/root/inside.sh"
    enter='mount --bind "$0" "$0"; cd "$0"; mount -t proc proc proc; mount --rbind /dev dev; mount -t sysfs sysfs sys
        mount -t cgroup2 cgroup2 sys/fs/cgroup; mount -t tmpfs tmpfs run; pivot_root . mnt; exec sh /inside.sh'
    INSIDE=1 unshare --mount --net --pid --fork --kill-child sh -ec "$enter" "$dir/root"
    exit
fi

ip link set lo up
echo 0 > /proc/sys/net/ipv4/ip_forward # as after a boot
ip netns add client
ip link add eth0 up type veth peer eth0 netns client
ip address add 192.0.2.1/24 dev eth0
ip -n client link set eth0 up
ip -n client address add 192.0.2.2/24 dev eth0

dockerd --storage-driver vfs > /dev/null 2>&1 &
timeout 60 sh -c 'until iptables -S DOCKER-USER > /dev/null 2>&1; do sleep 1; done' || exit 2
mkdir -p /image/www && cp /usr/bin/busybox /image && echo served > /image/www/index.html
podman --storage-driver vfs --events-backend none --cgroup-manager cgroupfs run --detach --cgroups disabled --ulimit host \
    --publish 192.0.2.1:80:80 --rootfs /image /busybox httpd -f -h /www > /dev/null || exit 2

ask() { "$@" timeout 3 busybox wget -qO- http://192.0.2.1/ 2> /dev/null || echo "no answer"; }
sleep 2 # until the server listens
own=$(ask)
other=$(ask ip netns exec client)
iptables -I DOCKER-USER -i podman+ -j ACCEPT
iptables -I DOCKER-USER -o podman+ -j ACCEPT
repaired=$(ask ip netns exec client)
dockerd --version
podman --version
echo "from the machine itself: $own"
echo "from another machine:    $other"
echo "with the two rules:      $repaired"
if [ "$own, $other, $repaired" = "served, no answer, served" ]; then
    echo "still so: Docker's policy drops the requests"
else
    echo "changed: the engines no longer interfere in this way"
    exit 1
fi
