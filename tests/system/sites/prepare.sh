# Runs before each boot of a site's machine, in the directory that becomes its root.
chmod 1777 tmp dev/shm
[ ! -e "$shared/disks-$name.sh" ] || sh -e "$shared/disks-$name.sh"

if [ ! -e etc/systemd/network/eth0.network ]; then
    # One root serves all sites, so each site enables the units of its own packages.
    systemctl --quiet --root=. disable postgresql haproxy docker.service docker.socket containerd
    printf '[Match]\nName=eth0\n[Network]\nAddress=%s/24\n' "$(awk "/ $name\$/ { print \$1 }" etc/hosts)" \
        > etc/systemd/network/eth0.network
    systemctl --quiet --root=. enable systemd-networkd

    # The mounts of the test machine itself must outlast its shutdown, as hardware does.
    for unit in srv-shared srv-hacore dev-watchdog0 sys-class-watchdog tmp; do
        mkdir -p etc/systemd/system/$unit.mount.d
        printf '[Unit]\nDefaultDependencies=no\n' > etc/systemd/system/$unit.mount.d/stay.conf
    done

    # Here the engines can have neither an overlay on this overlay, nor controllers of control groups.
    echo '{"storage-driver": "vfs"}' > etc/docker/daemon.json
    printf '[storage]\ndriver="vfs"\nrunroot="/run/containers"\ngraphroot="/var/lib/containers"\n' \
        > etc/containers/storage.conf
    printf '[containers]\npids_limit=0\ndefault_ulimits=[]\n' > etc/containers/containers.conf
fi
