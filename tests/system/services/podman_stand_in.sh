#!/bin/sh
# Podman for one container, whose processes, control group and network namespace are real.
# The file /run/podman/down lets each call fail, and /run/podman/outside starts the container outside its slice.
# /run/podman/mounts may have its mounts as JSON, and /run/podman/unit the Quadlet that has created it.
cd /run/podman
[ ! -e down ] || exit 125
# After a kill, the driver removes the old container while the next start may run. As with Podman, other calls do not see
# half of that removal, and it cannot hit the new container, which has another id.
exec 9> lock
flock 9
[ "$1" != run ] || od -An -N32 -tx1 /dev/urandom | tr -d ' \n' > id
id=$(cat id 2> /dev/null)
list_pids() { cat $(find /sys/fs/cgroup -path "*/libpod-$id.scope/cgroup.procs") /dev/null; }
is_running() { [ -n "$(list_pids)" ] && echo true || echo false; }

case "$*" in
    run*)
        slice=machine.slice
        for word; do
            case $word in
                --cgroup-parent=*) [ -e outside ] || slice=${word#*=} ;;
                --label=*) label=${word#*=} ;;
            esac
        done
        echo "${label:-}" > container
        touch network
        unshare --net=network ip address add 192.0.2.7/32 dev lo
        mkfifo ready
        systemd-run --quiet --collect --scope --slice="$slice" --unit="libpod-$id" \
            sh -c "echo \$\$ > ready; $word" < /dev/null > /dev/null 2>&1 9>&- &
        cat ready > pid
        rm ready
        ;;
    "ps --all --quiet") [ ! -e container ] || echo "$id" ;;
    "ps --all --quiet --filter=label="*) ! grep -qs hacore container || echo "$id" ;;
    "ps --all --format="*)
        [ -e container ] || exit 0
        $(is_running) && state=running || state=exited
        echo "web $state image {$(cat container)}"
        ;;
    inspect*)
        cat << END
[{"Id": "$id", "Name": "web", "State": {"Pid": $(cat pid)}, "Mounts": [$(cat mounts 2> /dev/null)], "Config": {"Labels": {}},
  "HostConfig": {"NetworkMode": "bridge", "Privileged": false, "PidMode": "", "CapAdd": []},
  "NetworkSettings": {"SandboxKey": "/run/podman/network"}}]
END
        ;;
    "container inspect --format "*)
        $(is_running) && state="true running 0" || state="false exited 137"
        echo "$id web $(cat policy 2> /dev/null) $state \"$(date -u -r pid +%FT%T.%6NZ)\"     $(cat unit 2> /dev/null)"
        ;;
    stop* | rm*"$id")
        while $(is_running); do kill -KILL $(list_pids); done
        [ "$1" = stop ] || { umount network; rm container; }
        ;;
esac
