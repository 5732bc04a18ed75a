# Boots the Debian in $root as a machine of the lab; see Machine in tests/support/machine.py for the other variables.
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
for unit in systemd-binfmt systemd-modules-load systemd-sysctl systemd-random-seed console-getty libvirt-guests ldconfig
do ln -sf /dev/null etc/systemd/system/$unit.service; done
ln -sf /dev/null etc/systemd/system/timers.target

mkdir -p dev/shm dev/pts srv/hacore opt/hacore/bin etc/hacore etc/docker etc/containers/systemd
for device in null zero full random urandom tty; do cp -a /dev/$device dev/; done
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
touch dev/watchdog0
mount --bind "$watchdog" dev/watchdog0
mount --bind "$watchdog_sysfs" sys/class/watchdog
mount -o bind,ro "$checkout" srv/hacore

printf '#!/bin/sh\nexec python3 -P -m hacore "$@"\n' > opt/hacore/bin/hacore
chmod +x opt/hacore/bin/hacore
ln -sf /opt/hacore/bin/hacore usr/local/bin/
cp -ru srv/hacore/hacore "$metadata"/*.dist-info usr/lib/python3/dist-packages/
cp srv/hacore/packaging/systemd/hacore.service usr/lib/systemd/system/
echo 'export HACORE_DIR=/etc/hacore' > etc/profile.d/hacore.sh

# Containers need neither a network, nor an overlay on this overlay, nor controllers of control groups.
echo '{"storage-driver": "vfs", "bridge": "none", "iptables": false, "live-restore": true}' > etc/docker/daemon.json
printf '[storage]\ndriver="vfs"\nrunroot="/run/containers"\ngraphroot="/var/lib/containers"\n' > etc/containers/storage.conf
printf '[containers]\nnetns="none"\npids_limit=0\ndefault_ulimits=[]\n' > etc/containers/containers.conf
printf 'security_driver="none"\nnamespaces=[]\ncgroup_controllers=[]\nremember_owner=0\nmax_core=0\n' > etc/libvirt/qemu.conf
rm -f usr/bin/qemu-system-i386 # libvirt takes seconds to examine each emulator
# libvirt gives each guest a scope only if there is some controller.
echo misc > run/controllers
mkdir -p etc/systemd/system/libvirtd.service.d
printf '[Service]\nBindReadOnlyPaths=/run/controllers:/sys/fs/cgroup/cgroup.controllers\n' \
    > etc/systemd/system/libvirtd.service.d/scopes.conf

pivot_root . mnt
umount -l mnt
mount --make-rshared /
exec env -i container=test /lib/systemd/systemd --unit=multi-user.target --log-target=journal
