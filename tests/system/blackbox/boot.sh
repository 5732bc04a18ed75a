#!/bin/sh
# boot.sh NODE CGROUP ETCD HACORE: the first process of a node. It restarts both commands, as systemd would.
# After an orderly shutdown it exits with 0, so that the node stays off.
node=$1 cgroup=/sys/fs/cgroup/$2/$1 etcd=$3 hacore=$4
set -e
echo "$node" > /proc/sys/kernel/hostname
mount -t tmpfs run /run
mount -t cgroup2 none /sys/fs/cgroup
cat /proc/sys/kernel/random/uuid > /run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
mkdir -p "$cgroup"
find "$cgroup" -mindepth 1 -depth -type d -delete
mkfifo /run/starts
set +e

while read -r name; do "$LAB/service.sh" "$name" & done <> /run/starts &
while :; do
    [ -e "$LAB/flags/no-etcd" ] || sh -c "echo \$\$ > /run/etcd.pid; exec $etcd"
    sleep 1
done &
until [ -e "$LAB/flags/created" ]; do sleep 0.2; done
until [ -e /run/shutdown ]; do
    sh -c "echo 0 > $cgroup/cgroup.procs; echo \$\$ > /run/hacore.pid; exec $hacore"
    echo 1 > "$cgroup/cgroup.kill"
    sleep 0.5
done
exit 0
