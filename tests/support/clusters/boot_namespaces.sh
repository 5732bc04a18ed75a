# boot_namespaces.sh NODE CGROUP COMMAND...: gives a machine its name and an empty control group, and runs its first process.
set -eu
echo "$1" > /proc/sys/kernel/hostname
export MACHINE_CGROUP="/sys/fs/cgroup/$2/$1"
shift 2
mount -t cgroup2 none /sys/fs/cgroup
mkdir -p "$MACHINE_CGROUP"
find "$MACHINE_CGROUP" -mindepth 1 -depth -type d -delete
echo 0 > "$MACHINE_CGROUP/cgroup.procs"
exec "$@"
