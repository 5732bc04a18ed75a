"""Services as clients of other daemons, which may work on for them after their start or their kill."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection
from contextlib import suppress

from hacore.core.operations.driver import Containment
from hacore.linux import netlink, process_search, procfs
from hacore.linux.clock import now_s
from hacore.services.execution import pause

MAX_SETTLE_S = 3.0
"""For how long a start lasts while the service computes, or is connected to a daemon of root."""
SETTLE_INTERVAL_S = 0.02
_PASSIVE_SERVER = re.compile(r"/dev/log|(/var)?/run/(systemd/(journal|userdb|resolve)|nscd/).*|/var/lib/sss/pipes/.*")
"""The sockets of daemons that only log, or look up names."""


def settle(list_pids: Callable[[], Collection[int]], at_least_s: float) -> None:
    """Wait for ``at_least_s``, and then until the service has ended or stays idle: its start is complete then."""
    began_s, was_idle = now_s(), False
    pause(at_least_s)
    while (pids := list_pids()) and now_s() < began_s + MAX_SETTLE_S:
        is_idle = all(map(procfs.is_idle, pids))
        with suppress(OSError):  # a kernel without unix_diag must still start services
            is_idle = is_idle and all(server.uid != 0 for server in _find_servers(pids))
        if is_idle and was_idle:
            return
        was_idle = is_idle
        pause(SETTLE_INTERVAL_S)


def check_clients(pids: Collection[int]) -> Containment:
    """Return whether no other daemon may work on for these processes after their kill. Raises OSError."""
    for server in _find_servers(pids):
        return Containment(False, f"it is a client of {server.path}, whose server may work on for it")
    return Containment(True, "it consists of processes that hacore can kill")


def _find_servers(pids: Collection[int]) -> list[netlink.UnixServer]:
    """Return the other daemons to which these processes are connected, unless they are known to start nothing."""
    sockets = process_search.list_sockets(pids)
    servers = netlink.list_unix_servers() if sockets else {}
    connected = [servers[inode] for inode in sorted(sockets & servers.keys())]
    return [server for server in connected if server.inode not in sockets and not _PASSIVE_SERVER.match(server.path)]
