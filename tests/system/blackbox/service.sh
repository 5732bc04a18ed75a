#!/bin/sh
# service.sh NAME: a service with a helper process, which outlives a killed main process.
# The main process holds two locks of the kernel that all nodes share: one on its name, and one on this run.
name=$1
read -r node < /proc/sys/kernel/hostname
read -r run < /proc/sys/kernel/random/uuid
[ ! -e "$LAB/flags/start-fails.$name.$node" ] || exit 1
exec 8> "$LAB/locks/$run" 9> "$LAB/locks/$name"
flock 8
flock --nonblock --conflict-exit-code 99 9
case $? in
0) copy=alone ;;
99) copy=second ;;
*) exit 1 ;;
esac
sleep infinity 8>&- 9>&- &
# No message: with the log on a frozen disk, it would keep this process alive through an emulated reset.
trap 'kill $! 2> /dev/null; exit 0' TERM
echo $$ > "/run/$name.pid"
echo "$run $name $node $copy" >> "$LAB/runs"
if [ -e "$LAB/flags/crashes.$name" ]; then
    sleep 2 8>&- 9>&-
    exit 1
fi
wait
