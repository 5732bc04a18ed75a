"""Reports what this node would start by itself at its next boot. The master powers no such node on."""

from __future__ import annotations

from pathlib import Path

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.node_reports import (
    AUTOSTART_REPORT,
    BOOT_STARTERS_REPORT,
    Autostart,
)
from hacore.core.documents.unowned import runs_own_commands
from hacore.core.protocol.reasons import Reason
from hacore.node.reports.boot_starters import find_boot_starters
from hacore.node.reports.collectors import Collector
from hacore.services.holds.autostarts import list_autostarts
from hacore.services.local_host import StartedConfigs


class BootStarterCollector(Collector[dict[str, Reason]]):
    """Searches for all services, because the danger comes from the nodes on which they do not run."""

    report = BOOT_STARTERS_REPORT
    interval_s = 60.0

    def __init__(self, home: Path) -> None:
        self._home = home

    def is_needed(self, duties: NodeDuties, published: dict[str, Reason] | None) -> bool:
        return bool(duties.resources or published)

    def is_outdated(self, collected: NodeDuties, duties: NodeDuties) -> bool:
        return duties is not collected and collected.resources.keys() != duties.resources.keys()

    def collect(self, duties: NodeDuties) -> dict[str, Reason]:
        return find_boot_starters(self._home, duties.node, duties.resources)


class AutostartCollector(Collector[list[Autostart]]):
    """Publishes the containers and guests that start at boot, while the node has a command or a unit.

    A service with which the node has failed still counts, because the next boot is what starts its containers again.
    """

    report = AUTOSTART_REPORT
    interval_s = 60.0

    def __init__(self, home: Path) -> None:
        self._started = StartedConfigs(home)

    def is_outdated(self, collected: NodeDuties, duties: NodeDuties) -> bool:
        return duties is not collected and _list_running(collected) != _list_running(duties)

    def collect(self, duties: NodeDuties) -> list[Autostart]:
        sids = {sid for sid, _ in duties.local_records}.union(self._started.list_sids())
        if any(runs_own_commands(sid, duties.resources[sid]) for sid in sids & duties.resources.keys()):
            return list_autostarts(is_boot_only=True)
        return []


def _list_running(duties: NodeDuties) -> list[str]:
    return [sid for sid, record in duties.local_records if record.running]
