"""Report the data that this node's services keep on its own disks: see :mod:`hacore.core.documents.local_data`."""

from __future__ import annotations

from contextlib import suppress
from math import inf
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.node_reports import LOCAL_DATA_REPORT
from hacore.core.documents.resources import Resource
from hacore.core.operations.driver import ServiceError
from hacore.linux.clock import now_s
from hacore.node.reports.collectors import Collector
from hacore.services.data_search import DataSearch, list_moving_holds
from hacore.services.local_host import LocalHost, open_service

FIRST_INTERVAL_S = 1.0
LONGEST_INTERVAL_S = 20.0
"""After a change, the interval doubles up to this, because programs open most of their files soon after their start."""
SOURCES_INTERVAL_S = 300.0
"""How often the drivers of an unchanged service are asked again."""
MAX_PLACES = 10
"""Per service."""


class _Watched(Struct):
    """What is known of the data of one service."""

    run: object = None
    """What determines the sources of its data: its configuration and those of its companions, and whether it runs."""
    search: DataSearch | None = None
    asked_s: float = 0.0
    places: list[str] = []
    changed_s: float = 0.0
    searched_s: float = -inf

    def is_due(self) -> bool:
        """Whether half of its own interval is over. Otherwise each start would repeat the search for all services."""
        interval_s = min(self.searched_s - self.changed_s + FIRST_INTERVAL_S, LONGEST_INTERVAL_S)
        return now_s() - self.searched_s >= interval_s / 2


class LocalDataCollector(Collector[dict[str, list[str]]]):
    """Examines the services of this node, and those that have left data here."""

    report = LOCAL_DATA_REPORT
    interval_s = FIRST_INTERVAL_S

    def __init__(self, home: Path) -> None:
        self._home = home
        self._watched: dict[str, _Watched] = {}

    def is_outdated(self, collected: NodeDuties, duties: NodeDuties) -> bool:
        if duties is collected:
            return False
        is_reconfigured = (collected.resources, collected.rules) != (duties.resources, duties.rules)
        return is_reconfigured or _find_runs(collected) != _find_runs(duties)

    def collect(self, duties: NodeDuties) -> dict[str, list[str]]:
        self.interval_s = min(2 * self.interval_s, LONGEST_INTERVAL_S)
        runs = _find_runs(duties)
        watched = {}
        for sid, resource in duties.resources.items():
            known = self._watched.get(sid) or _Watched()
            if not resource.local_data and (sid in runs or known.places):
                with suppress(ServiceError):  # a search that fails does not show that the data is gone
                    self._examine(duties, sid, known, is_running=runs.get(sid, False))
                watched[sid] = known
        self._watched = watched
        return {sid: known.places for sid, known in watched.items() if known.places}

    def _examine(self, duties: NodeDuties, sid: str, known: _Watched, *, is_running: bool) -> None:
        resources = {other: self._read_started(duties, other) for other in duties.rules.companions(sid)}
        resource = resources[sid]
        is_changed = (resources, is_running) != known.run
        if is_changed:
            self.interval_s = FIRST_INTERVAL_S
            known.changed_s = now_s()
            known.searched_s = -inf
        elif not known.is_due():
            return
        if known.search is None or is_changed or now_s() - known.asked_s >= SOURCES_INTERVAL_S:
            service = open_service(sid, resource.config, self._home, duties.node, resource.holds)
            known.search = DataSearch(service, self._home)
            known.asked_s = now_s()
            known.run = resources, is_running
        known.places = known.search.find_local(list_moving_holds(resources, resources), known.places)[:MAX_PLACES]
        known.searched_s = now_s()

    def _read_started(self, duties: NodeDuties, sid: str) -> Resource:
        """Return the service as it was started, because a disk that was added since then covers nothing yet."""
        resource = duties.resource_or_default(sid)
        return replace(resource, config=LocalHost(self._home, duties.node).started.read(sid) or resource.config)


def _find_runs(duties: NodeDuties) -> dict[str, bool]:
    """Return the services of this node, each with whether it runs."""
    return {sid: record.running for sid, record in duties.local_records}
