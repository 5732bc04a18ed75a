#!/bin/sh
# Installs the Debian packages that tests use, each with its purpose; tests that lack one are skipped with a message.
# As root, for `make test`, `make test-safety` and `make test-basic`: tools/test-packages.sh basic
# For the rest of tests/system: tools/test-packages.sh system, or no argument. With Go, that also builds the current etcd,
# which the tests then prefer to Debian's. `make test-etcd` builds older ones.
# For `make test-vm`: tools/test-packages.sh vm
# For `make test-deploy`, also: tools/test-packages.sh deploy
# For `make test-engines`, also: tools/test-packages.sh engines
# For `make test-packages`, also: tools/test-packages.sh servers
# For `make benchmark`, also: tools/test-packages.sh pacemaker
# For `make sites`, also: tools/test-packages.sh sites
# For `make comparison`, also: tools/test-packages.sh rivals
set -eu
case ${1:-} in deploy | engines | servers | pacemaker | sites | rivals)
    apt-get install -y --no-install-recommends mmdebstrap debian-archive-keyring
    for root in $(echo "$1" | sed 's/deploy/debian12 debian13 switch network/; s/pacemaker/sbd/; s/sites/sites nfs/; s/rivals/sites rivals/'); do "$(dirname "$0")/build-debian-root.sh" "$root"; done
    exit
esac
basic="
etcd-server     # the etcd store: real members
etcd-client     # etcdctl: its users and roles
openssl         # certificates for the TLS of etcd
iproute2        # network namespaces, their bridge and links
nftables        # one-way cuts between them
resource-agents # services of type ocf: Dummy, anything, IPaddr2
systemd         # services of type unit: systemd in its own namespaces
fuse3           # fake pmxcfs and watchdog drivers
procps          # pgrep, which finds what a stop has left
fence-agents    # power fencing: which agents can be used, and how they fail
psmisc kmod     # used by the agent Filesystem
e2fsprogs       # the type disk, and the shared disk of the guides
xfsprogs        # the type disk with other file systems
btrfs-progs     # the same
dbus-daemon     # queries to systemd by other users than root
strace          # a slow disk for etcd and the multiplexer
"
system="$basic
curl            # docs/upgrade.md#upgrade-etcd
corosync        # its timeouts, and docs/proxmox.md
python3-venv    # the Debian package
debhelper       # builds it
build-essential # dpkg-buildpackage insists
man-db          # shows its manual page
postgresql      # docs/recipes/postgresql.md
lvm2            # the identity of volume groups, and thin pools
nginx           # docs/recipes/haproxy.md#an-address-with-a-service
nfs-ganesha-vfs # docs/recipes/files.md#nfs-ganesha: the server
libnfs-utils    # and a client
prometheus      # the alert rules and the queries of the dashboard
ipmitool        # used by fence_ipmilan
ansible-core openssh-client # docs/install.md#ansible
ansible-lint    # its role
chromium        # the status page
pacemaker-cli-utils # crm_simulate, with which imported configurations are compared
"
vm="
qemu-system-x86 # virtual machines with a real reset
qemu-utils      # their snapshots
kmod            # the index of their kernel's modules
binutils        # strip, for smaller programs
iproute2        # their network
nftables        # and its faults
etcd-server     # the store of a node that is isolated
nfs-ganesha-vfs # its shared storage
tgt qemu-block-extra # its iSCSI disk, and QEMU's initiator
dmsetup         # its multipath map
nbd-client      # its NBD disk
mmdebstrap debian-archive-keyring # the servers with DRBD
e2fsprogs       # their disks
postgresql      # their client
"
case ${1:-system} in
    basic) packages=$basic ;;
    system) packages=$system ;;
    vm) packages=$vm ;;
    *) echo "usage: $0 [basic|system|vm|deploy|engines|servers|pacemaker|sites|rivals]" >&2 && exit 2 ;;
esac
apt-get install -y --no-install-recommends $(echo "$packages" | sed 's/#.*//')
if [ "${1:-}" = vm ]; then
    "$(dirname "$0")/build-debian-root.sh" drbd
    "$(dirname "$0")/build-debian-root.sh" agents
    "$(dirname "$0")/build-debian-root.sh" zfs
elif [ "${1:-}" != basic ] && ! timeout 420 "$(dirname "$0")/build-etcd.sh" 3.7; then
    echo "etcd 3.7 was not built, so the tests use an older etcd, such as Debian's; to retry, run tools/build-etcd.sh" >&2
fi
