#!/bin/sh
# boot.sh ETCD HACORE: the first process of a node. It restarts both commands, as systemd would.
# After an orderly shutdown it exits with 0, so that the node stays off.
etcd=$1 hacore=$2 cgroup=$MACHINE_CGROUP/hacore
set -e
mount -t tmpfs run /run
cat /proc/sys/kernel/random/uuid > /run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
mkdir "$cgroup"
mkfifo /run/starts
set +e

while read -r name; do "$LAB/service.sh" "$name" & done <> /run/starts &
while :; do
    [ -e "$LAB/flags/no-etcd" ] || sh -c "echo \$\$ > /run/etcd.pid; exec $etcd"
    sleep 1
done &
until [ -e "$LAB/cluster/created" ]; do sleep 0.2; done
until [ -e /run/shutdown ]; do
    sh -c "echo 0 > $cgroup/cgroup.procs; echo \$\$ > /run/hacore.pid; exec $hacore"
    echo 1 > "$cgroup/cgroup.kill"
    sleep 0.5
done
exit 0
