#!/bin/sh
# On an SMB mount, fsync succeeds although a crash of the server has lost an earlier write.
#
# Samba confirms a write as soon as it is in the server's memory. After a crash or a failover, Linux's client reconnects
# and opens the file again, but it neither repeats that write nor reports it. The program writes on, and its fsync and
# close succeed. The file has zeros in place of the lost data. NFS avoids that with a verifier that changes at each boot.
#
# Linux 7.2 with Samba 4.22 does the same.
#
# What to do: set `sync always = yes` on the share.
#
# The crash is a shutdown of the server's file system without a flush, and SIGKILL for Samba.
# Needs Debian 12, root and python3. Exit code 0: still so; 1: the behaviour has changed.
set -eu
samba=2:4.17.12+dfsg-0+deb12u6
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get download -qq user-mode-linux=6.1um4+b13 samba=$samba samba-libs=$samba samba-common-bin=$samba \
    libwbclient0=$samba libldb2 liblmdb0 libtalloc2 libtdb1 libtevent0 libpopt0 liburing2 libcups2 \
    libavahi-client3 libavahi-common3 libjansson4 libvdeplug2 libpcap0.8 kmod libkmod2 2> /dev/null
for package in *.deb; do dpkg-deb -x "$package" .; done
mkdir share client state lib/modules
ln -s "$dir"/usr/lib/uml/modules/* lib/modules/
/sbin/mkfs.ext4 -q disk 32M > /dev/null

cat > client.py << 'END'
import ctypes, fcntl, os, struct, subprocess, sys
SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, struct.pack("I", 2)
WRITE_BACK = 7
name = sys.argv[1]
file = os.open(f"client/{name}", os.O_WRONLY | os.O_CREAT)
os.write(file, b"1" * 4096)
os.fsync(file)
os.sync()
os.write(file, b"2" * 4096)
ctypes.CDLL(None).sync_file_range(file, ctypes.c_long(0), ctypes.c_long(0), WRITE_BACK)  # as in the background
share = os.open("share", os.O_RDONLY)
fcntl.ioctl(share, SHUTDOWN, WITHOUT_FLUSH)
os.close(share)
subprocess.run(["sh", "restart"], check=True)
os.write(file, b"3" * 4096)
os.fsync(file)
os.close(file)
blocks = open(f"share/{name}").read()[::4096].replace("\0", "0")
print(f"> sync always = {name}: no error; the blocks are", *blocks)
END
cat > restart << 'END'
pkill -KILL smbd
while mountpoint -q share && ! umount share; do sleep 1; done
while pgrep -r D,R,S smbd > /dev/null; do sleep 1; done
rm -f state/smbd.pid
mount /dev/ubda share && usr/sbin/smbd --configfile "$PWD/smb.conf"
until grep -q ':01BD 0*:0000 0A' /proc/net/tcp; do sleep 1; done
END
libraries=$dir/usr/lib/x86_64-linux-gnu
printf '#!/bin/sh\nLD_LIBRARY_PATH=%s exec %s/sbin/modprobe -d %s "$@"\n' "$libraries" "$dir" "$dir" > modprobe
cat > init << END
#!/bin/sh
export PATH=/usr/sbin:/usr/bin LD_LIBRARY_PATH=$libraries:$libraries/samba
cd $dir
mount -t proc proc /proc
mount -t tmpfs tmpfs state
mount -t tmpfs tmpfs /var/log
mount -t tmpfs tmpfs /run
mkdir /run/samba /var/log/samba
echo $dir/modprobe > /proc/sys/kernel/modprobe
ip link set lo up
for setting in no yes; do
    {
        printf '[global]\n'
        printf '%s = $dir/state\n' 'private dir' 'state directory' 'cache directory' 'lock directory' 'pid directory'
        printf '[files]\npath = $dir/share\nread only = no\nsync always = %s\n' \$setting
    } > smb.conf
    printf 'test\ntest\n' | usr/bin/smbpasswd -c smb.conf -s -a root
    sh restart
    mount -i -t cifs -o hard,username=root,password=test,ip=127.0.0.1 //127.0.0.1/files client
    python3 client.py \$setting
    umount client
done
echo o > /proc/sysrq-trigger; sleep 60
END
chmod +x init modprobe

echo "Linux $(ls lib/modules), Samba $samba"
LD_LIBRARY_PATH=$libraries timeout 300 setsid -w usr/bin/linux.uml mem=256M "uml_dir=$dir" ubda=disk rootfstype=hostfs rw \
    "init=$dir/init" con=null con0=null,fd:1 < /dev/null 2>&1 | tr -d '\r' | sed -n 's/^> //p' | tee result
case "$(cat result)" in
    *"no: no error; the blocks are 1 0 3"*"yes: no error; the blocks are 1 2 3") echo "still so: the write is lost" ;;
    *) echo "changed" && exit 1 ;;
esac
