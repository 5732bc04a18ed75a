#!/bin/sh
# systemd reports NeedDaemonReload=no for a unit that has got its first drop-in, although it has not read that file.
#
# It searches only the directories that it has seen before. So `systemctl restart` prints no warning, and starts the
# unit without the drop-in. A second drop-in in the same directory gives NeedDaemonReload=yes.
#
# What to do: always reload after writing a drop-in, or look for the file in the property DropInPaths.
#
# Runs systemd in namespaces of its own, which see this machine read-only. Needs Debian 12, root and control groups v2.
# Exit code 0: still so; 1: the behaviour has changed.
set -eu
dir=$(mktemp -d)
group=$(findmnt -nfo TARGET -t cgroup2)/finding-$$
end() {
    echo 1 > "$group/cgroup.kill"
    while grep -q "populated 1" "$group/cgroup.events"; do sleep 0.1; done
    find "$group" -depth -type d -exec rmdir {} +
    rm -rf "$dir"
}
mkdir "$group"
trap end EXIT
cd "$dir"
apt-get download -qq systemd=252.39-1~deb12u2 libsystemd-shared=252.39-1~deb12u2 2> /dev/null || exit 2
for package in *.deb; do dpkg-deb -x "$package" .; done
export LD_LIBRARY_PATH="$dir/usr/lib/$(uname -m)-linux-gnu/systemd"

mkdir units
printf '[Unit]\nDefaultDependencies=no\n[Service]\nExecStart=/bin/sleep 1000\n' > units/web.service
cat > boot <<END
mount -o remount,bind,ro /
mount -o bind,ro /proc/sys /proc/sys
mount -t tmpfs tmpfs /run
umount -R -l /sys/fs/cgroup
mount -t cgroup2 cgroup2 /sys/fs/cgroup
export container=finding SYSTEMD_UNIT_PATH=$dir/units SYSTEMD_GENERATOR_PATH=/run/none
exec $dir/lib/systemd/systemd --unit=web.service --log-target=null
END
spaces="--mount --uts --ipc --pid --net --cgroup"
sh -c "echo \$\$ > $group/cgroup.procs; exec setsid unshare $spaces --fork --mount-proc sh -e boot" < /dev/null > log 2>&1 &
starter=$!

ask() { nsenter --target "$(pgrep --parent "$starter")" $spaces "$dir/bin/systemctl" "$@"; }
tries=0
until ask is-active --quiet web 2> /dev/null; do
    [ $((tries += 1)) -lt 100 ] || exit 2
    sleep 0.2
done

ask --version | head -n 1
mkdir units/web.service.d
printf '[Service]\nEnvironment=A=1\n' > units/web.service.d/first.conf
first=$(ask show web -P NeedDaemonReload)
loaded=$(ask show web -P DropInPaths)
echo "first drop-in:  NeedDaemonReload=$first DropInPaths=$loaded"
ask daemon-reload
printf '[Service]\nEnvironment=B=1\n' > units/web.service.d/second.conf
second=$(ask show web -P NeedDaemonReload)
echo "second drop-in: NeedDaemonReload=$second"
if [ "$first $loaded $second" = "no  yes" ]; then
    echo "still so: systemd has not read the first drop-in, but reports that it needs no reload"
else
    echo "changed: systemd notices the first drop-in"
    exit 1
fi
