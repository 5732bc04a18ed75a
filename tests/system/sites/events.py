"""The events of an ordinary year. Each begins with all services on the node ACTIVE.

An event returns when the clients are served again, or when the watch's time is up. It leaves in ``repairs`` what an
operator would do afterwards, which does not count for the verdict.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import ExitStack
from typing import TypeAlias

from hacore.core.documents.checks import Check
from hacore.core.findings.codes import WarningCode
from hacore.linux.clock import now_s
from tests.system.deploy.machines import NAMES
from tests.system.sites.power import FIRMWARE_S
from tests.system.sites.results import Failure
from tests.system.sites.site import ACTIVE, HANG_COMMAND, Change, Site
from tests.system.sites.watch import MAX_GAP_S, STEADY_S, TRUTH_S, Watch, poll

Event: TypeAlias = Callable[[Site, Watch, ExitStack], None]

REBOOT_S = 45.0
"""How long the firmware takes in the event ``reboot``: longer than a move, and well within the watch."""
SHORT_ABSENCE_S = 20.0
"""How long the power is off if only that node can run the services."""
BRIEF_OUTAGE_S = 7.0
_CHECK = Check(command="true")
DETECTION_S = _CHECK.retries * (_CHECK.interval_s + _CHECK.timeout_s)
"""How long a health check with the default settings may need to find a server that does not answer."""
SHOW_SERVERS = "systemctl show --property MainPID,InvocationID postgresql@17-main shop dump.timer"
MONITORING_CONTAINER = "docker run -d --rm --init --network none -v /srv:/host/srv:ro busybox:1.37 sleep 86400"


def crash(site: Site, watch: Watch, repairs: ExitStack) -> None:
    """Kill the servers."""
    _change(site, repairs, site.crash, ACTIVE)
    watch.wait_until_served()


def stopped_daemon(site: Site, watch: Watch, repairs: ExitStack) -> None:
    """Stop the daemon that the services need on their node. It stays stopped, so only a move can help."""
    repairs.enter_context(site.cripple(ACTIVE))
    watch.wait_until_served()


def move(site: Site, watch: Watch, _: ExitStack) -> None:
    """Move the services to another node, one after the other."""
    for sid in site.services:
        site.manager.move(sid, site.nodes[1])
    watch.wait_until_served()


def reboot(site: Site, watch: Watch, _: ExitStack, firmware_s: float = REBOOT_S) -> None:
    """Type `reboot`. The clients must be served while the machine is in its firmware."""
    machine = site.machines[ACTIVE]
    site.power[ACTIVE].firmware_s = firmware_s
    crashes = site.manager.count_exits()
    site.cluster.take_down(ACTIVE, "reboot")
    watch.wait_until_served(firmware_s)
    site.power[ACTIVE].firmware_s = FIRMWARE_S
    if not watch.is_served() or any(part.is_on(machine) for part in site.parts):
        watch.report(Failure.INTERRUPTED, "the services waited for the machine, although another could run them")
        watch.wait_until_served()
    if site.manager.count_exits() > crashes:
        watch.report(Failure.INTERRUPTED, "the shutdown ended a service before it was moved")


def power_loss(site: Site, watch: Watch, _: ExitStack) -> None:
    """Cut the power. It returns after the failover."""
    _expect_failover(site, watch, site.power[ACTIVE].switch_off)
    site.power[ACTIVE].switch_on()


def cut_cable(site: Site, watch: Watch, _: ExitStack) -> None:
    """Unplug the network cable, but not that to the disk. It is plugged in again after the failover."""
    number = NAMES.index(ACTIVE)
    _expect_failover(site, watch, lambda: site.cluster.net.unplug(number))
    site.cluster.net.plug(number)
    poll(site.power[ACTIVE].is_switched_on, now_s() + TRUTH_S)  # the clients may be served before a start has ended


def lost_disk(site: Site, watch: Watch, repairs: ExitStack) -> None:
    """Take the shared disks away from the active node."""
    repairs.enter_context(site.lose_disks(ACTIVE))
    watch.wait_until_served()


def bad_standby(site: Site, watch: Watch, repairs: ExitStack) -> None:
    """Cripple the node that would take over, give `status` time to notice that, and cut the active node's power."""
    standby = site.manager.find_standby(site.services[0])
    repairs.enter_context(site.cripple(standby))
    time.sleep(TRUTH_S)
    if len(site.nodes) > 2:
        power_loss(site, watch, repairs)
        return
    if site.manager.claims_failover():
        watch.report(Failure.FALSE_STATUS, "the cluster could not lose a node, because its only standby was broken")
    site.power[ACTIVE].switch_off()
    watch.wait_until_served(SHORT_ABSENCE_S)
    site.power[ACTIVE].switch_on()
    watch.wait_until_served()


def hung_start(site: Site, watch: Watch, repairs: ExitStack) -> None:
    """Kill the servers on a node where their next start does not return."""
    with ExitStack() as later:
        _change(site, later, site.hang_start, ACTIVE)
        _change(site, repairs, site.crash, ACTIVE)
        repairs.push(later.pop_all())  # the hang must end first
    watch.start_limit()
    site.cluster.wait_for_success(site.machines[ACTIVE], f"pgrep -xf '{HANG_COMMAND}'")
    watch.wait_until_served()


def hung_server(site: Site, watch: Watch, repairs: ExitStack) -> None:
    """Let the servers live on without serving. Only their health checks can show that."""
    watch.truth_s += DETECTION_S
    _change(site, repairs, site.hang_server, ACTIVE)
    time.sleep(MAX_GAP_S)
    watch.wait_until_served()


def brief_cable(site: Site, watch: Watch, _: ExitStack) -> None:
    """Unplug the network cable for less than the outage that the default timing promises to survive."""
    servers = site.cluster.run_ok(ACTIVE, SHOW_SERVERS)
    number = NAMES.index(ACTIVE)
    site.cluster.net.unplug(number)
    time.sleep(BRIEF_OUTAGE_S)
    site.cluster.net.plug(number)
    watch.wait_until_served()
    if site.try_on(ACTIVE, SHOW_SERVERS).stdout != servers:
        watch.report(Failure.INTERRUPTED, "a server was restarted")


def disk_lost_in_move(site: Site, watch: Watch, repairs: ExitStack) -> None:
    """Take the disk away while the database's stop command runs for a move, so that this command fails."""
    machine = site.machines[ACTIVE]
    site.run_on([ACTIVE], "pkill -STOP -f '^postgres: .*checkpointer'")  # so the stop lasts until the disk is gone
    site.run_on([ACTIVE], f"hacore move {site.services[0]} {site.nodes[1]} --no-wait")
    site.cluster.wait_for("the stop command", lambda: machine.has_process("pg_ctl stop"))
    repairs.enter_context(site.lose_disks(ACTIVE))
    site.run_on([ACTIVE], "pkill -CONT -f '^postgres: .*checkpointer' || true")
    watch.wait_until_served()


def pinned_reboot(site: Site, watch: Watch, _: ExitStack) -> None:
    """Start a container that sees the directory above the disks, as a monitoring agent does, and type `reboot`."""
    machine = site.machines[ACTIVE]
    assert not site.operator.warnings(WarningCode.DISK_PINNED)  # the services' own containers do not count
    site.run_on([ACTIVE], MONITORING_CONTAINER)
    for sid in site.services:
        site.cluster.wait_for_warning(machine, WarningCode.DISK_PINNED, sid, ACTIVE)
    machine.run("reboot")
    time.sleep(STEADY_S)
    watch.wait_until_served()


def enable_restart(site: Site, watch: Watch, repairs: ExitStack) -> None:
    """Run `systemctl enable` and `restart` on all nodes, as the usual role of a configuration tool does."""
    _change(site, repairs, site.enable_and_restart, *site.nodes)
    watch.wait_until_served()


def networkd(site: Site, watch: Watch, _: ExitStack) -> None:
    """Restart systemd-networkd, as an update of systemd does."""
    site.run_on([ACTIVE], "systemctl restart systemd-networkd")
    watch.wait_until_served()


YEAR: list[Event] = [
    *(crash, move, networkd, reboot, power_loss, cut_cable),
    *(bad_standby, lost_disk, hung_start, enable_restart),
]
PROXY_YEAR: list[Event] = [stopped_daemon, *(event for event in YEAR if event is not lost_disk)]
"""For a site without disks, whose daemon runs on every node."""


def _change(site: Site, repairs: ExitStack, change: Change, *nodes: str) -> None:
    site.run_on(nodes, change.script)
    repairs.callback(site.run_on, nodes, change.undo)


def _expect_failover(site: Site, watch: Watch, lose_node: Callable[[], None]) -> None:
    can_lose_node = site.manager.claims_failover()
    lose_node()
    if not watch.wait_until_served() and can_lose_node:
        watch.report(Failure.FALSE_STATUS, "it showed that the cluster can lose a node, but no failover followed")
