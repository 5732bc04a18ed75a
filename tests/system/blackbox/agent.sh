#!/bin/sh
# An OCF agent for service.sh. boot.sh starts ocf:disk, so that hacore cannot kill it, just as it cannot kill a mount.
name=$OCF_RESKEY_name
export LAB="$OCF_RESKEY_lab"
read -r node < /proc/sys/kernel/hostname

is_running() {
    [ -e "/run/$name.pid" ] && read -r pid < "/run/$name.pid" && [ -e "/proc/$pid/fd/9" ]
}

while [ -e "$LAB/flags/$1-hangs.$name.$node" ]; do sleep 1; done

case $1 in
meta-data)
    echo '<resource-agent name="agent"><parameters>
        <parameter name="name"><content type="string"/></parameter>
        <parameter name="lab"><content type="string"/></parameter>
    </parameters><actions/></resource-agent>' ;;
monitor)
    if [ -e "$LAB/flags/monitor-fails.$name.$node" ]; then
        echo "ocf-exit-reason:a file is missing" >&2
        exit 5
    fi
    is_running || exit 7 ;;
start)
    is_running && exit 0
    if [ "$name" = ocf:disk ]; then
        echo "$name" > /run/starts
    else
        setsid "$LAB/service.sh" "$name" < /dev/null > /dev/null 2>&1 &
    fi
    until is_running; do
        [ ! -e "$LAB/flags/start-fails.$name.$node" ] || exit 1
        sleep 0.1
    done ;;
stop)
    if [ -e "$LAB/flags/stop-fails.$name.$node" ]; then
        echo "ocf-exit-reason:the device is busy" >&2
        exit 1
    fi
    is_running || exit 0
    kill "$pid"
    while is_running; do sleep 0.1; done ;;
esac
