#!/bin/sh -e
# boot.sh FILE_SERVER...: starts what a node has besides etcd and hacore. Its processes outlast a stop of hacore.
if [ -e "$LAB/flags/file-server" ]; then
    mkdir /run/nas
    "$@" /run/nas subtype=server 2> /dev/null &
    echo $! > /run/nas.pid
    until [ -e /run/nas/file ]; do sleep 0.2; done
    [ ! -e "$LAB/flags/stalls.$(uname -n)" ] || kill -STOP $!
fi
mkfifo /run/starts
while read -r name; do "$LAB/service.sh" "$name" & done <> /run/starts &
