# The services of docs/examples/sites/postgresql.toml for Pacemaker. This replaces `hacore apply postgresql.toml`.
# docs/measurements.md#against-pacemaker-and-keepalived links the manuals.
# pcs adds the timeouts that each agent advises, unless they are given here.
set -e
pcs cluster cib /tmp/site.xml
configure() { pcs -f /tmp/site.xml "$@"; }

# Twice the watchdog's timeout, which Pacemaker also takes if it may choose. pcs has not set sbd up, hence --force.
configure property set stonith-watchdog-timeout=10 --force
# Only for the test machines: they all see the load of one computer, for which Pacemaker would slow down.
configure property set load-threshold=10000%
# A healthy service stays where it is, and one that keeps failing moves.
configure resource defaults update resource-stickiness=100 migration-threshold=3 failure-timeout=10min

# All monitors run every 10 s. That favours Pacemaker: the manual's examples have 30 to 60 s, and pcs gives a unit 60 s.
add_address() { configure resource create "$1" ocf:heartbeat:IPaddr2 ip="$2" cidr_netmask=24 op monitor interval=10s; }
# The second monitor finds a copy on another node, and only that copy is then stopped.
add_unit() {
    configure resource create "$1" systemd:"$2" meta multiple-active=stop_unexpected \
        op start timeout="$3" op monitor interval=10s op monitor interval=11s role=Stopped
}

# With the level 20, the monitor writes to the disk, and so notices its loss. The disk is named by its UUID, because
# Debian 13's agent takes a link that has vanished for a wrong configuration, and Pacemaker then tries no other node:
# https://github.com/ClusterLabs/resource-agents/pull/2138
uuid=$(blkid --output value --match-tag UUID /dev/disk/by-id/DATABASE)
configure resource create database-disk ocf:heartbeat:Filesystem \
    device="-U $uuid" directory=/var/lib/postgresql fstype=ext4 \
    op monitor interval=10s timeout=40s OCF_CHECK_LEVEL=20
add_address database-address 10.0.0.51
add_unit database-server postgresql@17-main 2min # the limits for a start are those of the cluster file
configure resource group add postgresql database-disk database-address database-server

add_address shop-address 10.0.0.50
add_unit shop-server shop 1min
configure resource group add shop shop-address shop-server
configure constraint order postgresql then shop

add_unit dump dump.timer 1min
configure constraint order postgresql then dump
configure constraint colocation add dump with postgresql

configure constraint location postgresql prefers alpha=50
configure constraint location shop prefers alpha=50
pcs cluster cib-push /tmp/site.xml --config --wait
