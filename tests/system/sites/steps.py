"""What the steps of a sequence do to a site. Each is a context, whose end undoes it.

Steps overlap, so a machine may be down at any moment. A fault or a command then has no effect, as in real life. But
what undoes it is repeated until it succeeds.
"""

from __future__ import annotations

import os
import shlex
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import TypeAlias

from tests.support.processes import try_command
from tests.system.deploy.machines import NAMES
from tests.system.sites.namespace_site import NamespaceSite
from tests.system.sites.sequences import DAEMONS
from tests.system.sites.site import Site

Action: TypeAlias = Callable[[NamespaceSite, str], AbstractContextManager[object]]

SCRIPT_TIMEOUT_S = 90
PATTERNS = {"etcd": "^/usr/bin/etcd", **{name: f"hacore.* daemon {name}" for name in ("lrm", "crm", "node")}}


def attempt(site: Site, node: str, script: str) -> bool:
    """Run a script, and return whether it has succeeded."""
    done = site.try_on(node, f"timeout --kill-after 2 {SCRIPT_TIMEOUT_S} bash -e 2>&1 <<'END'\n{script}\nEND")
    print(f"{node}: `{script}` exits with {done.returncode}: {' '.join(done.stdout.split())[-300:]}")
    return done.returncode == 0


def _insist(site: Site, find_node: Callable[[], str], script: str) -> None:
    site.repeat(lambda: attempt(site, find_node(), script))


@contextmanager
def _power_loss(site: Site, node: str) -> Iterator[None]:
    with site.power[node].interrupt():
        yield


@contextmanager
def _cut_cable(site: Site, node: str) -> Iterator[None]:
    site.cluster.net.unplug(NAMES.index(node))
    yield
    site.cluster.net.plug(NAMES.index(node))


@contextmanager
def _deafness(site: Site, node: str) -> Iterator[None]:
    """The node receives nothing from the others, until that is undone or it boots."""
    number = NAMES.index(node)
    site.cluster.net.drop(number, {*range(len(site.nodes))} - {number})
    yield
    site.cluster.net.end_drops(number)


@contextmanager
def _full_root(site: Site, node: str) -> Iterator[None]:
    """The machine's disk is a tmpfs, which shrinks to its content, so that no memory is filled."""
    disk = site.machines[node].disk
    size = os.statvfs(disk)

    def resize(blocks: int) -> bool:
        return try_command("mount", "-o", f"remount,size={blocks * size.f_frsize}", disk).returncode == 0

    def shrink() -> bool:
        usage = os.statvfs(disk)
        return resize(usage.f_blocks - usage.f_bfree)  # this fails if the machine has written meanwhile

    while not shrink():
        time.sleep(0.1)
    yield
    assert resize(size.f_blocks)


@contextmanager
def _change(script: str, undo: str, site: Site, node: str) -> Iterator[None]:
    attempt(site, node, script)
    yield
    if undo:
        _insist(site, lambda: node, undo)


@contextmanager
def _kill(daemon: str, site: Site, node: str) -> Iterator[None]:
    site.machines[node].deaths.expect()
    attempt(site, node, f"pkill --oldest -KILL -f {shlex.quote(PATTERNS[daemon])}")
    yield


def _freeze(daemon: str) -> Action:
    pattern = shlex.quote(PATTERNS[daemon])
    return partial(_change, f"pkill --oldest -STOP -f {pattern}", f"pkill -CONT -f {pattern} || true")


@contextmanager
def _command(words: str, undo: str, site: Site, node: str) -> Iterator[None]:
    """The operator does not wait, so that the next step can meet the effect."""
    names = {"service": site.services[0], "node": node}
    attempt(site, site.find_desk(), f"hacore {words.format_map(names)} --no-wait")
    yield
    if undo:
        _insist(site, site.find_desk, f"hacore {undo.format_map(names)} --no-wait")


_INSTALL = "dpkg --install /srv/hacore/*.deb"
ACTIONS: dict[str, Action] = {
    "power_loss": _power_loss,
    "cut_cable": _cut_cable,
    "lost_disk": lambda site, node: site.lose_disks(node),
    "reboot": partial(_change, "reboot", ""),
    "crash": lambda site, node: _change(site.crash.script, "", site, node),
    "deafness": _deafness,
    "full_root": _full_root,
    "reinstall": partial(_change, _INSTALL, f'[ -z "$(dpkg --audit)" ] || {_INSTALL}'),
    "restart_hacore": partial(_change, "systemctl restart --no-block hacore", ""),
    "reexec": partial(_change, "systemctl daemon-reexec", ""),
    **{f"kill_{daemon}": partial(_kill, daemon) for daemon in DAEMONS},
    **{f"freeze_{daemon}": _freeze(daemon) for daemon in DAEMONS},
    "move": partial(_command, "move {service} {node}", ""),
    "drain": partial(_command, "node drain {node}", "node resume {node}"),
    "pause": partial(_command, "cluster pause", "cluster resume"),
    "stop": partial(_command, "stop {service}", "start {service}"),
    "restart": partial(_command, "restart {service}", ""),
}
