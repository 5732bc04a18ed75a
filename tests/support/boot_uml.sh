# The first process of a kernel of uml.py, which puts the variables before it. It starts with the host's files,
# read-only, and ends as systemd in the Debian $root, whose changes go to the first disk. The script $prepare runs before
# each boot, in the directory that becomes the root. The script $setup runs later in that system, as a unit.
set -e
export PATH=/usr/sbin:/usr/bin
mount -t proc proc /proc
insmod "$root"/usr/lib/uml/modules/*/kernel/fs/overlayfs/overlay.ko
mount /dev/ubda /mnt
mkdir -p /mnt/upper /mnt/work /mnt/root
mount -t overlay overlay -o "lowerdir=$root,upperdir=/mnt/upper,workdir=/mnt/work" /mnt/root
cd /mnt/root

if [ ! -e etc/installed ]; then
    echo "$name" > etc/hostname
    echo "127.0.0.1 localhost $name" > etc/hosts
    tr -d - < /proc/sys/kernel/random/uuid > etc/machine-id
    ln -s uml/modules usr/lib/modules
    for unit in timers.target getty.target systemd-udev-trigger.service e2scrub_reap.service ldconfig.service
    do ln -sf /dev/null etc/systemd/system/$unit; done
    sed -i /pam_systemd/d etc/pam.d/common-session

    # This kernel does not describe its watchdogs in sysfs, so files on a tmpfs describe softdog.
    cat > usr/local/bin/lab <<'END'
modprobe softdog nowayout=0
softdog=/sys/class/watchdog/$(ls /sys/class/watchdog)
mount -t tmpfs tmpfs /sys/class/watchdog
mkdir $softdog
echo Software Watchdog > $softdog/identity
echo 0 > $softdog/nowayout
ip -4 -oneline monitor address > /dev/kmsg &
journalctl --boot --follow --lines=all --output=cat --identifier=systemd --identifier=hacore |
    grep --line-buffered -E 'signal|Main process|Killing' > /dev/kmsg &
END
    printf '%s\n' "$setup" >> usr/local/bin/lab
    cat > etc/systemd/system/lab.service <<END
[Unit]
DefaultDependencies=no
After=systemd-udevd.service
Before=sysinit.target network-pre.target systemd-networkd.service
[Service]
Type=forking
GuessMainPID=no
ExecStart=sh -e /usr/local/bin/lab
StandardError=kmsg
END
    mkdir -p etc/systemd/system/sysinit.target.wants
    ln -s ../lab.service etc/systemd/system/sysinit.target.wants/
fi
eval "$prepare"
touch etc/installed
sync
mount -t proc proc proc
pivot_root . mnt
umount -l mnt
exec env -i /lib/systemd/systemd --unit=multi-user.target --log-target=journal --show-status=no
