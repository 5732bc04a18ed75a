# Boots the system in $root as a test machine. The script $prepare runs before, in the directory that becomes its root.
# See Machine in machine.py for the other variables.
set -e
mount -t overlay overlay -o "lowerdir=$root,upperdir=$disk/upper,workdir=$disk/work" "$disk/root"
cd "$disk/root"
echo "$name" > etc/hostname
echo "127.0.0.1 localhost $name" > etc/hosts
[ -e "$disk/booted" ] || tr -d - < /proc/sys/kernel/random/uuid > etc/machine-id
if [ "$root" = / ] && [ ! -e "$disk/booted" ]; then rm -rf etc/systemd/system/*; fi
touch "$disk/booted"
for directory in run tmp dev; do mount -t tmpfs -o mode=755 tmpfs $directory; done
# The test reads the journal of each boot afterwards.
run_log=$(mktemp -d -p "$run_logs")
chmod 755 "$run_log"
mount --mkdir --bind "$run_log" run/log

# The kernel is shared, so only the settings of the machine's own network are writable.
mount -t proc proc proc
mount -o bind,ro proc/sys proc/sys
mount --bind /proc/sys/net proc/sys/net
cat /proc/sys/kernel/random/uuid > run/boot_id
mount --bind run/boot_id proc/sys/kernel/random/boot_id
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
for unit in systemd-binfmt systemd-modules-load systemd-sysctl systemd-random-seed console-getty ldconfig
do ln -sf /dev/null etc/systemd/system/$unit.service; done
ln -sf /dev/null etc/systemd/system/timers.target

mkdir -p dev/shm dev/pts srv/hacore srv/shared
for device in null zero full random urandom tty; do cp -a /dev/$device dev/; done
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
touch dev/watchdog0
mount --bind "$watchdog" dev/watchdog0
mount --bind "$watchdog_sysfs" sys/class/watchdog
mount -o bind,ro "$checkout" srv/hacore
mount --bind "$shared" srv/shared

# None of this computer's services may start. So a machine with its root has only the units for a journal and a shutdown.
units=""
if [ "$root" = / ]; then
    units="SYSTEMD_UNIT_PATH=/etc/systemd/system:/opt/units:/run/units SYSTEMD_GENERATOR_PATH=/run/none"
    mount -t tmpfs tmpfs root
    mkdir -p opt/units run/units run/none
    for target in basic sysinit network network-online remote-fs nss-lookup multi-user
    do printf '[Unit]\nDefaultDependencies=no\n' > run/units/$target.target; done
    echo Wants=systemd-journald.service >> run/units/sysinit.target
    echo Wants=sysinit.target basic.target >> run/units/multi-user.target
    for unit in systemd-journald.service systemd-journald.socket systemd-journald-dev-log.socket shutdown.target \
        umount.target final.target reboot.target systemd-reboot.service poweroff.target systemd-poweroff.service
    do cp lib/systemd/system/$unit run/units; done
fi

eval "$prepare"
pivot_root . mnt
umount -l mnt
mount --make-rshared /
exec env -i container=test $units /lib/systemd/systemd --unit=multi-user.target --log-target=journal
