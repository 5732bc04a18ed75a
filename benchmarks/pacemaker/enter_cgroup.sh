# enter_cgroup.sh CGROUP COMMAND...: runs a node's first process in an empty control group, in its own cgroup namespace.
set -eu
cgroup=/sys/fs/cgroup/$1
shift
mount -t cgroup2 none /sys/fs/cgroup
mkdir -p "$cgroup"
find "$cgroup" -mindepth 1 -depth -type d -delete
echo 0 > "$cgroup/cgroup.procs"
exec "$@"
