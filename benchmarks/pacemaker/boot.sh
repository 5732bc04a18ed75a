# Boots a node of Pacemaker, as the first process of its namespaces. clusters.py sets the variables.
set -eu
cd "$cluster/nodes/$node"
mkdir -p changes work root
mount -t overlay -o "lowerdir=$root,upperdir=changes,workdir=work" none root
cd root

# Read-only, because sbd and Pacemaker would reset the real machine through /proc/sysrq-trigger.
# They then call reboot(2), which ends only this PID namespace.
mount -t proc -o ro none proc
mount -t tmpfs none run
mount -t tmpfs -o mode=755 none dev
cp -a /dev/null /dev/zero /dev/random /dev/urandom dev
mkdir -m 1777 dev/shm
mkdir -p ".$locks"
mount --bind "$locks" ".$locks"
mount --bind .. mnt # for the socket of the watchdog

install -m 400 "$cluster/authkey" "$cluster/corosync.conf" etc/corosync
install "$cluster/emulated_hardware.so" "$detector" opt
install -D "$files/agent.sh" usr/lib/ocf/resource.d/benchmark/command

export SBD_WATCHDOG_DEV=/dev/watchdog SBD_WATCHDOG_TIMEOUT="$watchdog_s" SBD_PACEMAKER=yes
export SBD_SYNC_RESOURCE_STARTUP=yes SBD_MOVE_TO_ROOT_CGROUP=no PATH=/usr/sbin:/usr/bin
exec chroot . sh -c '
    LD_PRELOAD=/opt/emulated_hardware.so corosync -f &
    until corosync-cfgtool -s > /dev/null 2>&1; do sleep 0.2; done
    LD_PRELOAD=/opt/emulated_hardware.so sbd -p /run/sbd.pid watch
    pacemakerd &
    wait'
