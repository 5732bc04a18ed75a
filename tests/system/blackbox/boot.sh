#!/bin/sh
# boot.sh ETCD HACORE FILE_SERVER: the first process of a node. It restarts the first two commands, as systemd would.
# After an orderly shutdown it exits with 0, so that the node stays off.
etcd=$1 hacore=$2 file_server=$3 cgroup=$MACHINE_CGROUP/hacore
set -e
. tests/support/clusters/report_death.sh
mount -t tmpfs run /run
cat /proc/sys/kernel/random/uuid > /run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
mkdir "$cgroup"
mkfifo /run/starts
set +e

if [ -e "$LAB/flags/file-server" ]; then
    mkdir /run/nas
    sh -c "echo \$\$ > /run/nas.pid; exec $file_server /run/nas subtype=server" 2> /dev/null &
    until [ -e /run/nas/file ]; do sleep 0.2; done
    [ ! -e "$LAB/flags/stalls.$(uname -n)" ] || kill -STOP $!
fi
while read -r name; do "$LAB/service.sh" "$name" & done <> /run/starts &
while :; do
    [ -e "$LAB/flags/no-etcd" ] || sh -c "echo \$\$ > /run/etcd.pid; exec $etcd"
    report_death etcd
    sleep 1
done &
until [ -e "$LAB/cluster/created" ]; do sleep 0.2; done
until [ -e /run/shutdown ]; do
    sh -c "echo 0 > $cgroup/cgroup.procs; echo \$\$ > /run/hacore.pid; exec $hacore"
    report_death node
    echo 1 > "$cgroup/cgroup.kill"
    sleep 0.5
done
exit 0
