# Turns a test machine into a stand-in for a Proxmox VE host: units with Proxmox's names and order, and its programs.
# systemd and corosync are real. A guest is a process, and /var/log/guests lists what was done to guests.

[ "$(cat /run/systemd/container)" = test ] || exit 1

unit() { # NAME, lines of [Unit], lines of [Service]
    printf "[Unit]\n$2\n[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=true\n$3\n" > $units/$1.service
    echo "Wants=$1.service" >> $units/pve.target
}
program() {
    { echo '#!/bin/sh -e'; cat; } > /usr/local/bin/$1
    chmod +x /usr/local/bin/$1
}

# Below /etc, units could not be masked.
units=/opt/units
mkdir -p $units/corosync.service.d /etc/pve
for name in pve-storage local-fs; do echo '[Unit]' > $units/$name.target; done
printf '[Unit]\nWants=corosync.service pve-storage.target\n' > $units/pve.target
cp /lib/systemd/system/corosync.service $units
# Without corosync, pmxcfs is of no use.
printf '[Service]\nExecStopPost=umount -l /etc/pve\n' > $units/corosync.service.d/quorum.conf
# A process takes the place of pmxcfs in its process group.
echo "ExecStartPost=systemd-run -p DefaultDependencies=no python3 -I $PWD/tests/system/proxmox/cpg_member.py" \
    >> $units/corosync.service.d/quorum.conf
# Mounts end after local-fs.target, which precedes all services on a real host.
unit pve-cluster 'Before=corosync.service\nWants=local-fs.target\nAfter=local-fs.target' \
    'ExecStart=mount --bind /srv/pve /etc/pve'
for name in pvedaemon pveproxy qmeventd lxc; do unit $name 'After=pve-cluster.service'; done
unit watchdog-mux '' 'ExecStart=modprobe softdog'
unit pve-ha-crm 'After=watchdog-mux.service corosync.service' 'ExecStop=sh -c "echo {} > /etc/pve/ha/manager_status"'
unit pve-ha-lrm 'After=pve-ha-crm.service pve-storage.target'
unit pve-guests 'After=pveproxy.service lxc.service pve-ha-lrm.service' 'ExecStop=sh -c "echo stopall >> /var/log/guests"'
echo '#WATCHDOG_MODULE=ipmi_watchdog' > /etc/default/pve-ha-manager

# After each boot, an empty file system hides the watchdog.
program modprobe <<'END'
[ "$1" = softdog ]
[ -e /sys/class/watchdog/watchdog0 ] || umount /sys/class/watchdog
END

program qm <<'END'
case $0 in *qm) place=qemu-server;; *) place=lxc;; esac
config=$(cat /etc/pve/nodes/$(hostname)/$place/$2.conf)
case $1 in
config) echo "$config"; exit;;
status) if systemctl -q is-active guest-$2; then echo status: running; else echo status: stopped; fi; exit;;
start) systemd-run -q --unit guest-$2 --slice -.slice -p DefaultDependencies=no sleep infinity;;
shutdown)
    for unit in pve-storage.target pvedaemon qmeventd lxc; do systemctl -q is-active $unit; done
    pkill -f '/sleep infinity$';;
*) exit 2;;
esac
echo "$1 $2" >> /var/log/guests
END
ln -s qm /usr/local/bin/pct

program pvesh <<'END'
[ "$1 $3" = "set --onboot" ]
echo "onboot: $4" > /etc/pve$(echo ${2%/config} | sed s/qemu/qemu-server/).conf
END

program ha-manager <<'END'
systemctl -q is-active pve-ha-crm
cd /etc/pve/ha
case "$1 $3" in
"set --state")
    echo "service $2 $4" > $2
    sed -E 's/service (.*):(.*) (.*)/\1: \2\n\tstate \3\n/' *:* > resources.cfg;;
"status ") cat *:*;;
*) exit 2;;
esac
END

systemctl daemon-reload
systemctl add-wants multi-user.target pve.target
systemctl start pve.target
