#!/bin/sh
# A TCP connection that a driver of the kernel closes during a network outage stays in FIN-WAIT-1 after the outage.
#
# For a process, the kernel repeats the last segments of a closed connection until they are acknowledged, or gives up
# after some minutes. For its own sockets, such as those of RBD and DRBD, it stops all timers at the close. So nothing is
# repeated, nothing expires, and unsent data stays queued. Software that waits for closed connections to drain before it
# lets another machine use the storage then waits forever.
#
# What to do: abort such connections with `ss --kill`. That needs a kernel with CONFIG_INET_DIAG_DESTROY, which Debian's
# linux-image has, and its user-mode-linux lacks.
#
# Needs Debian 12 with qemu-system-x86. Takes a minute. Exit code 0: still so; 1: the behaviour has changed.
set -eu
release=6.1.0-59-amd64
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get download -qq "linux-image-$release" busybox-static=1:1.35.0-4+deb12u1+b1 2> /dev/null
for package in *.deb; do dpkg-deb -x "$package" .; done

mkdir -p root/proc root/sys root/dev
cp bin/busybox root/
for module in crypto/crc32c_generic lib/libcrc32c net/ceph/libceph drivers/block/rbd; do
    cp "lib/modules/$release/kernel/$module.ko" root/
done
cat > root/init << 'END'
#!/busybox sh
busybox() { /busybox "$@"; }
busybox mount -t proc proc /proc
busybox mount -t sysfs sys /sys
busybox mount -t devtmpfs dev /dev
for module in crc32c_generic libcrc32c libceph rbd; do busybox insmod /$module.ko; done
busybox ip link set lo up
for port in 6789 7000; do busybox nc -l -p $port -e /busybox sleep 1000 & done # servers that do not answer
busybox sleep 1
echo "127.0.0.1:6789 name=admin,mount_timeout=2 pool image" > /sys/bus/rbd/add_single_major &
until busybox netstat -tn | busybox grep -q ":6789 .*ESTABLISHED"; do busybox usleep 100000; done
busybox timeout 2 /busybox nc 127.0.0.1 7000 -e /busybox sleep 1000 &
busybox sleep 1
busybox ip link set lo down
busybox sleep 5 # both clients close their connections
busybox ip link set lo up
busybox sleep 60
echo "driver $(busybox netstat -tn | busybox awk '$5 ~ /:6789$/ { print $6 }')"
echo "process $(busybox netstat -tn | busybox awk '$5 ~ /:7000$/ { print $6 }')"
busybox poweroff -f
END
chmod +x root/init
(cd root && find . | ./busybox cpio -o -H newc 2> /dev/null) > initramfs

qemu-system-x86_64 -accel tcg -m 256 -icount shift=2,sleep=off -nodefaults -nographic -no-reboot -serial stdio \
    -kernel "boot/vmlinuz-$release" -initrd initramfs -append "console=ttyS0 quiet" < /dev/null | tr -d '\r' > console
driver=$(sed -n 's/^driver //p' console)
process=$(sed -n 's/^process //p' console)
echo "Linux $release, 60 s after an outage during which two connections were closed"
echo "closed by the driver rbd: ${driver:-gone}"
echo "closed by a process:      ${process:-gone}"
if [ "$driver" = FIN_WAIT1 ] && [ "$process" != FIN_WAIT1 ]; then
    echo "still so: only the connection of the driver has not sent its last segment again"
else
    echo "changed" && exit 1
fi
