#!/bin/sh
# A direct write to NFS arrives after its process was killed and reaped, and after sync and umount have succeeded.
#
# A process that waits for a write with O_DIRECT can be killed, but the kernel keeps the request, and sends it again until
# the server answers. Cluster software that takes "no process, no mount" for "no write" starts the service on another
# node. When the network returns, the old write replaces what that node has written meanwhile.
#
# What to do: reset or power off a node that has lost its NFS server, before another node uses its files.
#
# Needs Debian 12 with qemu-system-x86. Takes some minutes. Exit code 0: still so; 1: the behaviour has changed.
set -eu
release=6.1.0-59-amd64
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get download -qq "linux-image-$release" busybox-static=1:1.35.0-4+deb12u1+b1 2> /dev/null
for package in *.deb; do dpkg-deb -x "$package" .; done

mkdir -p root/bin root/proc root/dev root/export root/nfs
cp bin/busybox root/
echo sunrpc grace lockd nfs_acl auth_rpcgss nfsd netfs fscache nfs dns_resolver nfsv4 > root/modules
for module in $(cat root/modules); do find lib/modules -name "$module.ko" -exec cp {} root/ \;; done
cat > root/init << 'END'
#!/busybox sh
/busybox mount -t proc proc /proc
/busybox --install -s /bin
mount -t devtmpfs dev /dev
for module in $(cat /modules); do insmod /$module.ko; done
ip link set lo up

# The kernel's server, configured as by exportfs and rpc.nfsd. 8192: rw,no_root_squash with an fsid.
mount -t tmpfs export /export
mount -t nfsd nfsd /proc/fs/nfsd
echo "-3 +4" > /proc/fs/nfsd/versions
echo "tcp 2049" > /proc/fs/nfsd/portlist
echo 2 > /proc/fs/nfsd/threads
sleep 100 # its grace period
expiry=$(($(date +%s) + 86400))
echo "nfsd 127.0.0.1 $expiry client" > /proc/net/rpc/auth.unix.ip/channel
echo "client /export $expiry 8192 65534 65534 0" > /proc/net/rpc/nfsd.export/channel
echo "client 1 \\x00000000 $expiry /export" > /proc/net/rpc/nfsd.fh/channel
mount -t nfs4 -o vers=4.2,addr=127.0.0.1,clientaddr=127.0.0.1 127.0.0.1:/ /nfs

{ sleep 5; yes old; } | dd of=/nfs/data bs=4096 count=1 iflag=fullblock oflag=direct &
sleep 3
ip link set lo down
sleep 5
kill -9 $!
wait $!
echo "> the writer has ended with status $?"
sync && umount /nfs && echo "> sync and umount have succeeded"
echo new > /export/data
sleep 10
echo "> before the network returns: $(head -n 1 /export/data)"
ip link set lo up
sleep 120
echo "> afterwards: $(head -n 1 /export/data)"
poweroff -nf
END
chmod +x root/init
(cd root && find . | ./busybox cpio -o -H newc 2> /dev/null) > initramfs

echo "Linux $release, NFS 4.2"
timeout 600 qemu-system-x86_64 -M q35 -accel tcg -m 256 -icount shift=2,sleep=off -nodefaults -nographic -no-reboot \
    -serial stdio -kernel "boot/vmlinuz-$release" -initrd initramfs -append "console=ttyS0 quiet panic=-1" \
    < /dev/null | tr -d '\r' | sed -n 's/^.*> //p' | tee result
case "$(cat result)" in
    *"status 137"*"have succeeded"*"returns: new"*"afterwards: old") echo "still so: the write arrives late" ;;
    *) echo "changed" && exit 1 ;;
esac
