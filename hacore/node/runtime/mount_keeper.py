"""Records the mounts that this node's services use, and checks them at each start.

See :mod:`hacore.core.documents.needed_mounts`.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

from msgspec import Struct

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import NEEDED_MOUNTS
from hacore.core.documents.needed_mounts import NeededMounts, needed_mounts_of
from hacore.core.operations.driver import Config, Part, ServiceError, as_service_error, with_timeouts_of
from hacore.core.operations.service import Service
from hacore.core.protocol.store_requests import Conflict, Snapshot
from hacore.linux.clock import now_s
from hacore.linux.tasks import BackgroundTask
from hacore.node.stores import Store, StoreError
from hacore.services import data_mounts
from hacore.services.local_host import LocalHost

INTERVAL_S = 20.0
SOURCES_INTERVAL_S = 300.0
"""How often the drivers of a service are asked again where it keeps its data."""
OVERDUE_S = 120.0
"""After this time, a search counts as hanging. A stalled disk can block its reading of the maps of processes."""


class _Watched(Struct, frozen=True):
    config: Config
    search: data_mounts.MountSearch
    asked_s: float


class MountKeeper:
    """``get_snapshot`` returns the LRM's last documents, so no start waits for the store."""

    def __init__(
        self, home: Path, node: str, get_snapshot: Callable[[], Snapshot], connect: Callable[[], Store]
    ) -> None:
        self._home = home
        self._node = node
        self._get_snapshot = get_snapshot
        self._connect = connect
        self._task = BackgroundTask(self._record, NEEDED_MOUNTS, expected=(StoreError,))
        self.safety_tasks = {"record the mounts of services": self._task}
        self._duties: NodeDuties | None = None
        self._examined: list[str] = []
        """The services that were running at the last search."""
        self._watched: dict[str, _Watched] = {}

    def require_storage(self, service: Service, part: Part, *, is_started: bool) -> None:
        """See :meth:`ServiceHost.require_storage`."""
        needed = needed_mounts_of(self._get_snapshot(), service.sid)
        with as_service_error(part.sid):
            if is_started:
                data_mounts.require_pools(part, needed)
            else:
                data_mounts.require_mounts(service, part, needed)

    def observe(self, duties: NodeDuties) -> None:
        """Begin a search if one is due. Does not wait."""
        self._duties = duties
        self._task.report_if_overdue(OVERDUE_S)
        if _list_running(duties) != self._examined:
            self._task.start()
        elif self._examined:
            self._task.start_if_due(INTERVAL_S)

    def _record(self) -> None:
        duties = self._duties
        assert duties is not None
        running = self._examined = _list_running(duties)
        self._watched = {sid: watched for sid, watched in self._watched.items() if sid in running}
        if not data_mounts.has_data_mounts():
            return
        snapshot = self._get_snapshot()
        changed = {}
        for sid in running:
            with suppress(ServiceError):  # its monitor reports that, and the next search tries again
                needed = needed_mounts_of(snapshot, sid)
                if (joined := needed.join(self._search(duties, sid))) != needed:
                    changed[sid] = dump(joined)
        if changed:
            document = snapshot[NEEDED_MOUNTS]
            with closing(self._connect()) as store:
                entries = (document.value or {}) | changed
                if isinstance(store.transact({NEEDED_MOUNTS: document.revision}, {NEEDED_MOUNTS: entries}), Conflict):
                    self._examined = []  # another node was first, so the next round tries again

    def _search(self, duties: NodeDuties, sid: str) -> NeededMounts:
        host = LocalHost(self._home, self._node)
        resource = duties.resources[sid]
        config = with_timeouts_of(resource.config, host.started.read(sid))
        watched = self._watched.get(sid)
        with as_service_error(sid):
            if watched is None or watched.config != config or now_s() - watched.asked_s >= SOURCES_INTERVAL_S:
                search = data_mounts.MountSearch(Service(host, sid, config, resource.holds))
                watched = self._watched[sid] = _Watched(config, search, now_s())
            return watched.search.find()


def _list_running(duties: NodeDuties) -> list[str]:
    return [sid for sid, record in duties.local_records if record.running and sid in duties.resources]
