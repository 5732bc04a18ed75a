# Boots the Debian in $root as a test machine. The script $prepare runs before, in the directory that becomes its root.
# See Machine in machine.py for the other variables.
set -e
mount -t overlay overlay -o "lowerdir=$root,upperdir=$disk/upper,workdir=$disk/work" "$disk/root"
cd "$disk/root"
echo "$name" > etc/hostname
echo "127.0.0.1 localhost $name" > etc/hosts
[ -e "$disk/booted" ] || tr -d - < /proc/sys/kernel/random/uuid > etc/machine-id
touch "$disk/booted"
for directory in run tmp dev; do mount -t tmpfs -o mode=755 tmpfs $directory; done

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

mkdir -p dev/shm dev/pts srv/hacore
for device in null zero full random urandom tty; do cp -a /dev/$device dev/; done
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
touch dev/watchdog0
mount --bind "$watchdog" dev/watchdog0
mount --bind "$watchdog_sysfs" sys/class/watchdog
mount -o bind,ro "$checkout" srv/hacore

eval "$prepare"
pivot_root . mnt
umount -l mnt
mount --make-rshared /
exec env -i container=test /lib/systemd/systemd --unit=multi-user.target --log-target=journal
