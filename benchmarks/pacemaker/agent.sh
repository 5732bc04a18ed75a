#!/bin/sh
# An OCF resource agent that runs a shell command, as a service of hacore's type proc does.
pid_file=/run/$OCF_RESOURCE_INSTANCE.pid
is_running() { [ -e "$pid_file" ] && read -r pid < "$pid_file" && kill -0 "$pid" 2> /dev/null; }

case $1 in
start)
    setsid sh -c "$OCF_RESKEY_command" > /dev/null 2>&1 &
    echo $! > "$pid_file" ;;
stop)
    is_running && kill "$pid"
    while is_running; do sleep 0.01; done
    rm -f "$pid_file" ;;
monitor)
    is_running || exit 7 ;;
meta-data)
    echo '<resource-agent name="command"><version>1.1</version><parameters/><actions/></resource-agent>' ;;
*)
    exit 3 ;;
esac
