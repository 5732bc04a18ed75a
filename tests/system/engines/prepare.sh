# Gives a machine of the lab settings with which the engines work in namespaces.
ln -sf /dev/null etc/systemd/system/libvirt-guests.service
mkdir -p etc/docker etc/containers/systemd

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
