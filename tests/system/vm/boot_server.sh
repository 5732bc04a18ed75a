#!/bin/sh
# The first process of a server of drbd_lab.py. It starts with the host's files, read-only, and ends as systemd in a
# Debian whose changes go to the server's first disk. The variables come from the kernel's command line.
set -e
export PATH=/usr/sbin:/usr/bin
mount -t proc proc /proc
insmod "$debian"/usr/lib/uml/modules/*/kernel/fs/overlayfs/overlay.ko
mount /dev/ubda /mnt
mkdir -p /mnt/upper /mnt/work /mnt/root
mount -t overlay overlay -o "lowerdir=$debian,upperdir=/mnt/upper,workdir=/mnt/work" /mnt/root
cd /mnt/root
mkdir -p srv/hacore
mount --bind "$software" srv/hacore

if [ ! -e etc/installed ]; then
    echo "$name" > etc/hostname
    echo "127.0.0.1 localhost $name" > etc/hosts
    tr -d - < /proc/sys/kernel/random/uuid > etc/machine-id
    ln -s uml/modules usr/lib/modules
    for unit in timers.target getty.target systemd-udev-trigger.service systemd-logind.service e2scrub_reap.service
    do ln -sf /dev/null etc/systemd/system/$unit; done
    sed -i /pam_systemd/d etc/pam.d/common-session

    rm -f etc/systemd/system/multi-user.target.wants/etcd.service
    cp srv/hacore/units/* usr/lib/systemd/system/
    echo 'import sys; sys.path.insert(0, "/srv/hacore")' > usr/lib/python3/dist-packages/hacore.pth
    printf '#!/usr/bin/python3 -P\nfrom hacore.admin.cli import main\nmain()\n' > usr/bin/hacore
    printf '#!/bin/sh\nshift 2; dpkg --status "$@" > /dev/null\n' > usr/local/bin/apt-get
    chmod +x usr/bin/hacore usr/local/bin/apt-get

    # This kernel does not describe its watchdogs in sysfs, so files on a tmpfs describe softdog.
    cat > usr/local/bin/lab <<END
modprobe softdog nowayout=0
mount -t tmpfs tmpfs /sys/class/watchdog
mkdir /sys/class/watchdog/watchdog1
echo Software Watchdog > /sys/class/watchdog/watchdog1/identity
echo 0 > /sys/class/watchdog/watchdog1/nowayout
mkdir -p /dev/disk/by-id
ln -s /dev/ubdb /dev/disk/by-id/LOCAL
ip address add $address/24 dev eth0
ip address add $replication/24 dev eth1
ip link set eth0 up
ip link set eth1 up
ip -4 -oneline monitor address > /dev/kmsg &
busybox nc -ll -p 24 -e /usr/bin/env --default-signal bash --login -e &
END
    cat > etc/systemd/system/lab.service <<END
[Unit]
Before=network-online.target
[Service]
Type=forking
GuessMainPID=no
ExecStart=sh -e /usr/local/bin/lab
END
    ln -s ../lab.service etc/systemd/system/multi-user.target.wants/
    touch etc/installed
    sync
fi
mount -t proc proc proc
pivot_root . mnt
umount -l mnt
exec env -i /lib/systemd/systemd --unit=multi-user.target --log-target=journal --show-status=no
