#!/bin/sh
# Quadlet replaces Restart=no in the section [Service] of a .pod file by Restart=on-failure, without a message.
#
# The same line in a .container file is kept. So systemd restarts a pod that a cluster manager alone is meant to restart.
#
# What to do: put Restart=no into a drop-in of the generated unit, /etc/systemd/system/NAME-pod.service.d.
#
# Seen with Podman 5.4.2. Needs Debian 13; no root and no engine. Exit code 0: still so; 1: the behaviour has changed.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
(cd "$dir" && apt-get download -qq podman=5.4.2+ds1-2+b2 2> /dev/null && dpkg-deb -x podman_*.deb .) || exit 2
quadlet=$dir/usr/libexec/podman/quadlet

mkdir "$dir/units" "$dir/generated"
printf '[Pod]\n[Service]\nRestart=no\n' > "$dir/units/shop.pod"
printf '[Container]\nImage=localhost/web\n[Service]\nRestart=no\n' > "$dir/units/web.container"
QUADLET_UNIT_DIRS=$dir/units "$quadlet" -no-kmsg-log "$dir/generated"

pod=$(grep ^Restart= "$dir/generated/shop-pod.service" | tail -n 1)
container=$(grep ^Restart= "$dir/generated/web.service" | tail -n 1)
echo "Quadlet $("$quadlet" -version)"
echo "container: $container"
echo "pod:       $pod"
if [ "$container $pod" = "Restart=no Restart=on-failure" ]; then
    echo "still so: the pod's setting was replaced"
else
    echo "changed: the pod's setting is treated like the container's"
    exit 1
fi
