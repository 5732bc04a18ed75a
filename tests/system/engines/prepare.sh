# Gives a machine of the lab the hacore in $checkout, and settings with which the engines work in namespaces.
ln -sf /dev/null etc/systemd/system/libvirt-guests.service
mkdir -p etc/hacore etc/docker etc/containers/systemd
printf '#!/bin/sh\nexec python3 -P -m hacore "$@"\n' > usr/local/bin/hacore
chmod +x usr/local/bin/hacore
mkdir -p opt/hacore/bin && ln -sf /usr/local/bin/hacore opt/hacore/bin/ # for the unit of an older $checkout
cp -ru srv/hacore/hacore "$metadata"/*.dist-info usr/lib/python3/dist-packages/
cp srv/hacore/packaging/systemd/hacore.service usr/lib/systemd/system/
mkdir -p srv/shared && mount --bind "$shared" srv/shared
echo 'export HACORE_DIR=/etc/hacore' > etc/profile.d/hacore.sh

# Containers need neither a network, nor an overlay on this overlay, nor controllers of control groups.
[ -e etc/docker/daemon.json ] || # a test may have changed it before a reboot
    echo '{"storage-driver": "vfs", "bridge": "none", "iptables": false, "live-restore": true}' > etc/docker/daemon.json
printf '[storage]\ndriver="vfs"\nrunroot="/run/containers"\ngraphroot="/var/lib/containers"\n' > etc/containers/storage.conf
printf '[containers]\nnetns="none"\npids_limit=0\ndefault_ulimits=[]\n' > etc/containers/containers.conf
printf 'security_driver="none"\nnamespaces=[]\ncgroup_controllers=[]\nremember_owner=0\nmax_core=0\n' > etc/libvirt/qemu.conf
echo 'host_uuid_source="machine-id"' > etc/libvirt/libvirtd.conf # a migration needs two hosts
rm -f usr/bin/qemu-system-i386 # libvirt takes seconds to examine each emulator
# libvirt gives each guest a scope only if there is some controller.
echo misc > run/controllers
mkdir -p etc/systemd/system/libvirtd.service.d
printf '[Service]\nBindReadOnlyPaths=/run/controllers:/sys/fs/cgroup/cgroup.controllers\n' \
    > etc/systemd/system/libvirtd.service.d/scopes.conf
