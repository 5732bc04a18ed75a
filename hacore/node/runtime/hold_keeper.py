"""Writes the hold records of a node: for starts, and for services that run without having been started with them.

These are the services that were adopted, or were running at the update from a release without such records, or at a
restore. See :mod:`hacore.interlock.holdings`.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cached_property, partial

from msgspec import Struct

from hacore.core.operations.acquisition import acquire_all, request_names
from hacore.core.operations.driver import Part, ServiceError
from hacore.core.protocol.job_requests import HoldView
from hacore.core.protocol.requests import Handlers, run_requests
from hacore.core.protocol.store_requests import Read, Transact
from hacore.interlock.hold_records import HoldRequest
from hacore.interlock.holdings import Holdings
from hacore.interlock.permits import Permits
from hacore.linux.tasks import BackgroundTask
from hacore.node.stores import Store, call_store
from hacore.services.disk_identity import Disk, list_part_disks
from hacore.services.execution import await_turn
from hacore.services.local_host import LocalHost

INTERVAL_S = 5.0


class HoldWriter:
    """Lets the threads of one LRM take turns with its connection to the store."""

    def __init__(self, node: str, connect: Callable[[], Store]) -> None:
        self._node = node
        self._connect = connect
        self._turn = threading.Lock()

    @cached_property
    def _handlers(self) -> Handlers:
        return dict.fromkeys((Read, Transact), partial(call_store, self._connect()))

    def write(self, holdings: Holdings) -> None:
        """See :meth:`ServiceHost.write_holds`."""
        with await_turn(self._turn):
            run_requests(holdings.write_waiting(self._node), self._handlers)


class _Uses(Struct):
    """What follows from a start record that was written at ``written_ns``."""

    written_ns: int
    names: HoldRequest
    disks: list[tuple[Part, Disk]]
    identified: dict[str, HoldRequest] = {}
    """By slot."""


class HoldKeeper:
    """Gets the records that a running service lacks. It releases none.

    Its task fails while another service has such a record, because the running one could not be started again.
    """

    def __init__(self, host: LocalHost, permits: Permits) -> None:
        self._host = host
        self._permits = permits
        self.task = BackgroundTask(self._record_all, "hold records")
        self._uses: dict[str, _Uses] = {}

    def observe(self) -> None:
        """Begin an update if one is due. Does not wait."""
        self.task.start_if_due(INTERVAL_S)

    def _record_all(self) -> None:
        views = self._permits.list_views()
        self._uses = {sid: uses for sid, uses in self._uses.items() if sid in views}
        requests: list[HoldRequest] = []
        for sid, view in views.items():
            # The service may have ended, and its own monitor reports a disk that cannot be read.
            with suppress(ServiceError, OSError):
                requests += self._list_requests(sid, view)
        acquire_all(self._host, self._permits, requests)

    def _list_requests(self, sid: str, view: HoldView) -> Iterator[HoldRequest]:
        uses = self._read_uses(sid)
        yield uses.names
        for part, disk in uses.disks:
            # The read of a disk could make a stop fail that begins just then, so a recorded one is left alone.
            is_known = disk.slot in uses.identified or disk.slot in view.slots.values()
            if not is_known and (part.sid == sid or self._host.started.is_part_started(part)):
                found = disk.identify_used(part.sid, self._host.home)
                uses.identified[disk.slot] = disk.request_records(sid, found)
        yield from uses.identified.values()

    def _read_uses(self, sid: str) -> _Uses:
        """Return what the service was started with. Raises OSError or :class:`ServiceError` if it was not."""
        started = self._host.started
        written_ns = started.path(sid).stat().st_mtime_ns
        if sid not in self._uses or self._uses[sid].written_ns != written_ns:
            if (config := started.read(sid)) is None:
                raise ServiceError("it was not started since the boot", sid)
            self._uses[sid] = _Uses(written_ns, request_names(self._host, sid, config), [*list_part_disks(sid, config)])
        return self._uses[sid]
