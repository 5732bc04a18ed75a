"""An LRM's part in the replica table: the regular check, with reports for operators, and the check before a start."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import cached_property
from pathlib import Path

from msgspec.structs import replace

from hacore.core.daemons import replica_runs
from hacore.core.documents.replica_records import ReplicaReport
from hacore.core.errors import RefusedError
from hacore.core.operations.driver import NotInstalledError, Part, Replicated, StartRefusedError
from hacore.core.protocol.requests import Handlers
from hacore.core.protocol.round_requests import EmitEvent
from hacore.node.runtime.replica_claims import run_on_store
from hacore.node.stores import Store
from hacore.services.execution import pause
from hacore.services.local_host import open_service
from hacore.services.public_problems import make_problem
from hacore.services.registry import find_driver

PERCENT_STEP = 10
"""The progress of a resynchronisation is published in these steps."""


class ReplicaKeeper:
    """Checks the node's replicas. It connects to the store only if a service has replicas."""

    def __init__(self, home: Path, node: str, connect: Callable[[], Store], emit: Callable[[EmitEvent], None]) -> None:
        self._home, self._node, self._connect, self._emit = home, node, connect, emit
        self._logged: dict[str, dict[str, object]] = {}

    @cached_property
    def _store(self) -> Store:
        return self._connect()

    def require_current(self, parts: Iterable[Part]) -> None:
        """Raise :class:`StartRefusedError` unless the store confirms now that this node may start these parts."""
        handlers: Handlers = {replica_runs.AwaitRetry: lambda request: pause(request.duration_s)}
        for part in parts:
            if issubclass(find_driver(part.sid), Replicated):
                try:
                    run_on_store(replica_runs.require_current(self._node, part.sid), self._store, handlers)
                except RefusedError as refusal:
                    raise StartRefusedError(str(refusal), part.sid) from None

    def check(self, name: str, service: Part) -> ReplicaReport | str | None:
        """Return the report to publish, or why there is none; None if this node has no replica."""
        try:
            driver, part = self._find_user(name, service)
            handlers: Handlers = {
                replica_runs.InspectReplica: lambda _: driver.read_replica(part.sid, part.config),
                replica_runs.RepeatClaim: lambda _: driver.repeat_claim(part.sid, part.config),
            }
            run = run_on_store(replica_runs.check(self._node, name), self._store, handlers)
        except NotInstalledError:
            return None
        except Exception as problem:  # one driver must not prevent the checks of others
            return str(make_problem(problem).reason)
        report = run.device
        if report and run.current:
            about: dict[str, object] = {
                "replica": name,
                "to": "suspended" if report.is_suspended else report.link,
                "current": run.current,
            }
            if about != self._logged.get(name):
                self._logged[name] = about
                self._emit(EmitEvent("replica_state", {"sid": service.sid, **about}))
        if report and report.synced_percent:
            return replace(report, synced_percent=report.synced_percent // PERCENT_STEP * PERCENT_STEP)
        return report

    def _find_user(self, name: str, service: Part) -> tuple[Replicated, Part]:
        """Return the part that has this replica. Raises :class:`NotInstalledError` if its configuration has none."""
        for driver, part in open_service(service.sid, service.config, self._home, self._node).select(Replicated):
            if name == part.sid:
                return driver, part
        raise NotInstalledError(f"{service.sid} no longer uses {name}")
