#!/bin/sh
# Installs Debian into ~/.cache/hacore/NAME, from this machine's Debian mirror. Needs root and mmdebstrap.
# The programs get a root of their own, so that they neither start nor change anything on this machine.
#   tools/build-debian-root.sh debian12     an empty server, for `make test-deploy`; 500 MB
#   tools/build-debian-root.sh debian13     the same with Debian 13
#   tools/build-debian-root.sh engines      Debian 13 with Docker, Podman and libvirt, for `make test-engines`; 1 GB
#   tools/build-debian-root.sh servers      Debian 12 with its server packages, for `make test-packages`; 1 GB
#   tools/build-debian-root.sh drbd         Debian 12 with User-mode Linux, DRBD and PostgreSQL, for `make test-vm`; 700 MB
#   tools/build-debian-root.sh sbd          Debian 13 with systemd, Pacemaker, corosync and sbd, for `make benchmark`; 300 MB
#   tools/build-debian-root.sh switch       Debian 13 with systemd, Pacemaker and PostgreSQL, for `make test-deploy`; 900 MB
#   tools/build-debian-root.sh network      Debian 13 with systemd-networkd and NetworkManager, for `make test-deploy`; 500 MB
#   tools/build-debian-root.sh sites        Debian 13 with PostgreSQL, HAProxy, Docker and Podman, for `make sites`; 1.2 GB
#   tools/build-debian-root.sh rivals       the same with Pacemaker and keepalived, for `make comparison`; 1.3 GB
#   tools/build-debian-root.sh nfs          Debian 13 with User-mode Linux, LVM, NFS, SMB and iSCSI, for `make sites`; 700 MB
#   tools/build-debian-root.sh agents       Debian 13 with User-mode Linux and the programs of OCF agents, for `make test-vm`; 1.2 GB
#   tools/build-debian-root.sh zfs          Debian 13 with User-mode Linux, OpenZFS and file servers, for `make test-vm`; 1 GB, and 15 minutes
set -eu
suite=trixie
downloads="" # packages that apt can later install without a network
agents=""    # the same, without their recommended packages
newer=""     # packages from the next release of Debian
components=""
case ${1:-} in
debian12 | debian13)
    agents="fence-agents-ipmilan fence-agents-redfish fence-agents-virsh"
    [ "$1" = debian13 ] || suite=bookworm agents=fence-agents
    packages="systemd systemd-sysv dbus iproute2 procps kmod openssh-server curl man-db bash-completion needrestart"
    downloads="etcd-server etcd-client python3 python3-venv nftables" ;;
engines) packages="systemd systemd-sysv systemd-container dbus iproute2 procps psmisc gawk busybox-static resource-agents
docker.io docker-cli docker-compose podman crun libvirt-daemon-system libvirt-clients libxml2-utils qemu-system-x86 ovmf
openssh-server ceph-base ceph-mon
python3 python3-click python3-cryptography python3-msgspec python3-tomli-w python3-transitions" ;;
servers)
    suite=bookworm
    packages="systemd systemd-sysv dbus iproute2 procps python3 postgresql postfix mariadb-server nginx redis-server samba
bind9 cups isc-dhcp-server tftpd-hpa nfs-kernel-server dovecot-imapd slapd openssh-server" ;;
drbd)
    suite=bookworm
    packages="user-mode-linux systemd systemd-sysv dbus udev kmod iproute2 procps psmisc e2fsprogs busybox-static python3
drbd-utils resource-agents postgresql etcd-server fence-agents ipmitool" ;;
sites | rivals)
    packages="systemd systemd-sysv dbus iproute2 procps psmisc kmod gawk e2fsprogs openssh-server curl python3
resource-agents ipmitool fence-agents-ipmilan postgresql python3-psycopg haproxy
busybox-static docker.io docker-cli docker-compose podman crun catatonit nftables"
    [ "$1" = sites ] || packages="$packages pacemaker pacemaker-cli-utils pacemaker-resource-agents corosync sbd pcs keepalived"
    downloads="etcd-server etcd-client" ;;
sbd) packages="systemd systemd-sysv dbus pacemaker pacemaker-cli-utils corosync sbd python3" ;;
switch)
    packages="systemd systemd-sysv dbus iproute2 procps psmisc kmod gawk e2fsprogs openssh-server python3
pacemaker pacemaker-cli-utils corosync sbd resource-agents postgresql"
    downloads="etcd-server etcd-client" ;;
network)
    packages="systemd systemd-sysv dbus iproute2 procps kmod openssh-server python3 nftables network-manager"
    downloads="etcd-server etcd-client" ;;
nfs)
    packages="systemd systemd-sysv dbus udev kmod iproute2 procps psmisc gawk e2fsprogs openssh-server curl python3
etcd-server etcd-client resource-agents lvm2 nfs-kernel-server samba cifs-utils targetcli-fb open-iscsi"
    newer=user-mode-linux ;; # for its seccomp mode, in which programs start more than twice as fast
agents)
    packages="systemd systemd-sysv dbus udev kmod iproute2 procps psmisc gawk e2fsprogs curl lsof net-tools iputils-ping
resource-agents pacemaker-resource-agents lvm2 mdadm cryptsetup-bin nfs-kernel-server targetcli-fb vblade
apache2 mariadb-server nginx postgresql redis-server
python3 python3-click python3-cryptography python3-msgspec python3-tomli-w python3-transitions"
    newer=user-mode-linux ;;
zfs)
    components=main,contrib
    packages="user-mode-linux systemd systemd-sysv dbus udev kmod iproute2 procps psmisc gawk e2fsprogs resource-agents
lvm2 zfsutils-linux zfs-dkms linux-source gcc libc6-dev bc bison flex libelf-dev xz-utils
nfs-kernel-server samba cifs-utils targetcli-fb open-iscsi
python3 python3-click python3-cryptography python3-msgspec python3-tomli-w python3-transitions" ;;
*) echo "usage: $0 debian12|debian13|engines|servers|drbd|sbd|switch|network|sites|rivals|nfs|agents|zfs" >&2 && exit 2 ;;
esac
root=${XDG_CACHE_HOME:-$HOME/.cache}/hacore/$1
[ ! -e "$root" ] || exit 0
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1) # if there is none: mmdebstrap's default
list=/etc/apt/sources.list.d/newer.list
install_newer="head -n 1 /etc/apt/sources.list | sed s/$suite/forky/ > $list; apt-get update; apt-get install -y --no-install-recommends $newer/forky; rm $list"
mkdir -p "$(dirname "$root")"
rm -rf --one-file-system "$root.new"
unshare --mount mmdebstrap --variant=apt --include="$(echo $packages)" --dpkgopt=force-unsafe-io \
    ${components:+"--components=$components"} \
    ${downloads:+--skip=cleanup/apt "--customize-hook=chroot \"\$1\" apt-get install -y --install-recommends --download-only $downloads"} \
    ${agents:+"--customize-hook=chroot \"\$1\" apt-get install -y --no-install-recommends --download-only ipmitool $agents"} \
    ${newer:+"--customize-hook=chroot \"\$1\" sh -ec '$install_newer'"} \
    --aptopt='Acquire::Check-Valid-Until "false"' $suite "$root.new" $mirror
[ "$1" != zfs ] || chroot "$root.new" sh -c "$(cat "$(dirname "$0")/build-zfs-for-uml.sh")"
mv "$root.new" "$root"
