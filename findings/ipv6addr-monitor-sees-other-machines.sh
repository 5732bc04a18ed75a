#!/bin/sh
# IPv6addr reports an address as running that another machine has.
#
# The action monitor of the resource agent sends a ping to the address, and does not check who answers. So a standby
# reports "running" (0) as long as it can reach the active machine, also after its own stop. A cluster manager that
# monitors standbys sees the resource on all of them. The action status checks the local addresses, and answers 7.
#
# What to do: ask the kernel, too: ip address show to ADDRESS.
#
# Runs in two network namespaces of its own. Needs Debian 12, root and iproute2.
# Exit code 0: still so; 1: the behaviour has changed.
set -eu
if [ $# = 0 ]; then
    dir=$(mktemp -d)
    trap 'rm -rf "$dir"' EXIT
    cd "$dir"
    apt-get download -qq resource-agents=1:4.12.0-2 libplumb2 libnet1 libltdl7 2> /dev/null
    for package in *.deb; do dpkg-deb -x "$package" .; done
    cd - > /dev/null
    unshare --net --mount "$0" "$dir"
    exit
fi
dir=$1

agent() { # run the action $1 for 2001:db8::7; print the exit code
    env "LD_LIBRARY_PATH=$dir/usr/lib/$(uname -m)-linux-gnu" OCF_RESKEY_ipv6addr=2001:db8::7 OCF_RESKEY_cidr_netmask=64 \
        "$dir/usr/lib/ocf/resource.d/heartbeat/IPv6addr" "$1" > /dev/null 2>> "$dir/log" && echo 0 || echo $?
}

mount -t tmpfs tmpfs /run
mkdir /run/resource-agents
ip netns add active
ip link add near type veth peer far netns active
ip address add 2001:db8::1/64 dev near nodad
ip link set near up
ip -n active link set far up
sleep 2

echo "IPv6addr of resource-agents $(dpkg-deb -f "$dir"/resource-agents_*.deb Version)"
before=$(agent monitor)
echo "no machine has the address;      monitor: exit code $before (7: not running)"
ip -n active address add 2001:db8::7/64 dev far nodad
sleep 4
monitor=$(agent monitor)
status=$(agent status)
echo "another machine has the address; monitor: exit code $monitor, status: exit code $status"
if [ "$before $monitor $status" = "7 0 7" ] && [ -z "$(ip address show to 2001:db8::7)" ]; then
    echo "still so: this machine does not have the address, but monitor reports it as running"
else
    echo "changed: monitor no longer reports the address of another machine"
    exit 1
fi
