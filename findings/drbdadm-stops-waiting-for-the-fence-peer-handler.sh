#!/bin/sh
# drbdadm stops waiting for a fence-peer handler after cmd-timeout-long, and reports an exit code that DRBD rejects.
#
# That timeout, 600 s by default, also applies to handlers. drbdadm kills the handler's shell, and exits with 20. The
# program that the shell has started keeps running, and succeeds. DRBD 8.4 does not run the handler again,
# so with `fencing resource-and-stonith` the primary's I/O stays suspended although the peer has been fenced.
#
# What to do: set `global { cmd-timeout-long 0; }`, or disconnect and connect the resource, which runs the handler again.
#
# The timeout is shortened to 1 s here, and the handler takes 3 s. No kernel module is needed.
# Needs Debian 12. Exit code 0: still so; 1: the behaviour has changed.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
(cd "$dir" && apt-get download -qq drbd-utils=9.22.0-1 2> /dev/null && dpkg-deb -x drbd-utils_*.deb .)
drbdadm=$(find "$dir" -name drbdadm-84)

fence() { # drbdadm's exit code with the timeout $1
    rm -f "$dir/fenced"
    cat > "$dir/drbd.conf" <<END
global { usage-count no; cmd-timeout-long $1; }
resource r0 {
    device /dev/drbd0; disk /dev/sdz; meta-disk internal;
    handlers { fence-peer "(sleep 3; touch $dir/fenced) && exit 4"; }
    on $(uname -n) { address 192.0.2.1:7789; }
    on peer { address 192.0.2.2:7789; }
}
END
    DRBD_DONT_WARN_ON_VERSION_MISMATCH=1 "$drbdadm" -c "$dir/drbd.conf" fence-peer r0 > /dev/null 2>&1 && echo 0 || echo $?
}

echo "drbd-utils $(dpkg-deb -f "$dir"/drbd-utils_*.deb Version), a handler that exits with 4 after 3 s"
unlimited=$(fence 0)
limited=$(fence 1)
sleep 4
echo "cmd-timeout-long 0: exit code $unlimited"
echo "cmd-timeout-long 1: exit code $limited; the handler has $(test -e "$dir/fenced" && echo finished || echo "not finished")"
if [ "$unlimited" = 4 ] && [ "$limited" = 20 ] && [ -e "$dir/fenced" ]; then
    echo "still so: the handler's result is lost"
else
    echo "changed: drbdadm no longer abandons the handler"
    exit 1
fi
