"""The event ``update``: a released site gets the new package node by node, as docs/upgrade.md says."""

from __future__ import annotations

import shutil
import threading
import time
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from hacore import __version__
from hacore.admin.explain.vocabulary import NodeState
from hacore.core.documents.document_keys import FORMAT_KEY
from hacore.core.documents.migrations import FORMAT
from hacore.linux.clock import now_s
from tests.support.processes import run_in_background
from tests.system.deploy.machines import BACKUPS, UPDATES, read_block
from tests.system.sites.events import SHOW_SERVERS, power_loss
from tests.system.sites.manager import shows_running
from tests.system.sites.results import Failure
from tests.system.sites.site import ACTIVE, Site
from tests.system.sites.watch import SAMPLE_INTERVAL_S, STATUS_INTERVAL_S, Watch

MIXED_S = 30.0
"""How long the site is watched after each node's update. A lock that is no longer renewed would expire in that time."""

BACK_UP = read_block(BACKUPS, "Back up, on beta for example")
INSTALL_UPDATE = read_block(UPDATES, "Update one node, on alpha for example")
POLICY_PROGRAM = "/usr/sbin/policy-rc.d"
FORBID_RESTARTS = f"printf '#!/bin/sh\\nexit 101\\n' > {POLICY_PROGRAM}; chmod +x {POLICY_PROGRAM}"
"""The package then restarts none of its units, as in an update with pip."""


def update(package: Path, nodes: Sequence[str], site: Site, watch: Watch, _: ExitStack) -> None:
    """Install the package on these nodes, one after the other. No server may restart, and no machine may reboot."""
    servers = site.cluster.run_ok(ACTIVE, SHOW_SERVERS)
    init_pids = _list_init_pids(site)
    for old in site.cluster.checkout.glob("*.deb"):
        old.unlink()
    shutil.copy(package, site.cluster.checkout)

    stopped = threading.Event()
    with run_in_background(stopped, partial(_watch_parts, site, watch, stopped)):
        site.cluster.run_ok(nodes[0], BACK_UP)
        site.cluster.run_ok(nodes[0], "hacore doctor")
        for node in nodes:
            _update_node(site, node)
            _watch_status(site, watch)
            site.cluster.run_ok(node, "hacore doctor")
        _check_format(site, nodes[0])
        watch.wait_until_served()

    if site.cluster.run_ok(ACTIVE, SHOW_SERVERS) != servers:
        watch.report(Failure.INTERRUPTED, "a server was restarted")
    if _list_init_pids(site) != init_pids:
        watch.report(Failure.INTERRUPTED, "a machine was restarted")


def fail_over_and_back(site: Site, watch: Watch, repairs: ExitStack) -> None:
    """Cut the power of ACTIVE, and move the services back after its return."""
    power_loss(site, watch, repairs)
    site.cluster.wait_for("all nodes", site.manager.are_nodes_online)
    for sid in site.services:
        site.manager.move(sid, ACTIVE)
    watch.wait_until_served()


def _update_node(site: Site, node: str) -> None:
    """Install the package, and check that the daemons of this node, and of no other, have changed their version."""
    versions = site.cluster.running_versions()
    assert versions[node] != __version__
    old_daemons = _list_daemons(site, node)
    # The installation succeeds even if the old daemons keep running.
    if node == ACTIVE:
        site.cluster.run_ok(node, FORBID_RESTARTS)
    output = site.cluster.run_ok(node, INSTALL_UPDATE)
    site.cluster.run_ok(node, f"rm -f {POLICY_PROGRAM}")
    assert site.cluster.running_versions() == versions | {node: __version__}, output
    assert not old_daemons & _list_daemons(site, node), output


def _check_format(site: Site, node: str) -> None:
    """Check that the master migrates the store when all nodes are updated, and not before."""
    show = "hacore cluster document format --json"
    if set(site.cluster.running_versions().values()) != {__version__}:
        assert not site.machines[node].has(show)
        return
    site.cluster.wait_for_success(site.machines[node], show)
    operator = site.machines[node].operator
    site.cluster.wait_for("the migration", lambda: operator.read_document(FORMAT_KEY) == {"number": FORMAT})


def _list_daemons(site: Site, node: str) -> set[str]:
    """Return the pids and commands of the daemons that restart in an update. A pair also has the takeover daemon."""
    return set(site.cluster.run_ok(node, "pgrep -af 'hacore.* daemon (crm|lrm|takeover)'").splitlines())


def _list_init_pids(site: Site) -> list[int]:
    return [machine.init_pid() for machine in site.machines.values()]


def _watch_parts(site: Site, watch: Watch, stopped: threading.Event) -> None:
    """Report if ACTIVE ever lacks an address, a mount or a server. Unlike a client's wait, that needs no deadline."""
    while not stopped.wait(SAMPLE_INTERVAL_S):
        for part in site.parts:
            if not part.is_on(site.machines[ACTIVE]):
                watch.report(Failure.INTERRUPTED, f"{ACTIVE} was without the {part.name}")


def _watch_status(site: Site, watch: Watch) -> None:
    """Check for MIXED_S that `status` shows a whole site on each node, whichever version that node has."""
    site.cluster.wait_for("the end of the update", lambda: not _explain_wrong_status(site))
    until_s = now_s() + MIXED_S
    while now_s() < until_s:
        time.sleep(STATUS_INTERVAL_S)
        if problem := _explain_wrong_status(site):
            watch.report(Failure.FALSE_STATUS, problem)


def _explain_wrong_status(site: Site) -> str:
    for name, machine in site.machines.items():
        status = machine.operator.status()
        are_online = set(status.node_states.values()) == {NodeState.ONLINE}
        if not are_online or not all(shows_running(status, sid) for sid in site.services):
            return f"on {name}, it showed: {status.summary.text}"
    return ""
