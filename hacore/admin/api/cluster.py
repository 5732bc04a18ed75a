"""A connection to a cluster: the entry point of the Python API.

Most methods are defined by its base classes, each in the module of its subject.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Self

from msgspec.structs import replace

from hacore.admin.api.arguments import get_configured, require_node
from hacore.admin.api.control import plan_command, read_view
from hacore.admin.api.data_checks import find_data_left_behind, list_drained
from hacore.admin.api.disk_acceptance import DiskAcceptor
from hacore.admin.api.drill import DrillController
from hacore.admin.api.etcd_view import view_with_etcd_members
from hacore.admin.api.file_edits import FileEditor
from hacore.admin.api.members import NodeEditor
from hacore.admin.api.node_queries import QUERY_TIMEOUT_S, DeviceStatus, query_devices
from hacore.admin.api.redundancy import NO_QUORUM
from hacore.admin.api.repairs import Repairer
from hacore.admin.api.setting_edits import SettingsEditor
from hacore.admin.api.status_reader import ClusterStatus, StatusReader
from hacore.admin.api.store_access import Report, describe_service, open_as_operator, read, report_nothing
from hacore.admin.api.stuck_stops import StuckStops
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.findings import warn_of_lost_redundancy
from hacore.admin.explain.request_findings import explain_no_power_off, warn_of_quorum
from hacore.admin.machine.relay import read_health
from hacore.core.documents.instructions import DrainNode, MigrateService, RelocateService
from hacore.core.documents.resources import resources_of
from hacore.core.errors import NotFoundError, StoreError
from hacore.core.manager.dry_run import Plan, plan
from hacore.core.manager.placement.filters import Placement
from hacore.core.manager.queries import read_state
from hacore.core.protocol.store_requests import Snapshot
from hacore.node.stores import Store

if TYPE_CHECKING:
    from hacore.admin.api.history import HistoryReport
    from hacore.admin.explain.why import Answer


class Planner:
    """Simulates the master on one revision of the documents, assuming that every start, stop and move succeeds.

    The cluster is not changed, and each plan begins at the same revision. Unknown names raise NotFoundError.
    """

    def __init__(self, snapshot: Snapshot, store: Store | None = None) -> None:
        """With ``store``, which must stay open, the plans for a node also check the store's quorum."""
        self._snapshot, self._store = snapshot, store

    def _read_view(self) -> ClusterView:
        return view_with_etcd_members(read_health(self._store) if self._store else None, self._snapshot)

    def node_down(self, node: str) -> Plan:
        """Preview what happens if the node fails now and is fenced."""
        require_node(self._snapshot, node)
        view = self._read_view()
        warnings, reason = _list_warnings(view, node), explain_no_power_off(view, node)
        is_recovered = not (reason or any(warn_of_quorum(view, node)))
        expected = plan(self._snapshot, lambda seen: seen, [node] if is_recovered else [], describe=describe_service)
        if is_recovered:
            return replace(expected, warnings=warnings)
        started = [sid for sid, resource in view.resources.items() if resource.state == "started"]
        if view.is_pair:  # the other node keeps its services without the store
            started = [sid for sid in started if expected.nodes.get(sid) == node]
        reason = reason or NO_QUORUM
        stranded = dict.fromkeys(started, f"is not recovered, because {reason}")
        return replace(expected, stranded=stranded, warnings=warnings)

    def drain(self, node: str, *, leave_data: bool = False) -> Plan:
        """Preview what happens if the node is drained."""
        require_node(self._snapshot, node)
        view = self._read_view()
        warnings = _list_warnings(view, node)
        expected = plan_command(self._snapshot, DrainNode(node))
        stranded = {**StuckStops(view).find_in_drain(node), **expected.stranded}
        if not leave_data:
            placement = read_state(self._snapshot).placement
            stranded |= _explain_data(placement, list_drained(placement, node))
        return replace(expected, stranded=stranded, warnings=warnings)

    def move(self, sid: str, node: str, *, restart: bool = False, leave_data: bool = False) -> Plan:
        """Preview the move of a service."""
        get_configured(resources_of(self._snapshot), sid)
        require_node(self._snapshot, node)
        move = RelocateService(sid, node) if restart else MigrateService(sid, node)
        expected = plan_command(self._snapshot, move)
        view = view_with_etcd_members(None, self._snapshot)
        stuck = StuckStops(view).find_in_moves([sid], may_be_live=not restart)
        if not leave_data:
            stuck |= _explain_data(read_state(self._snapshot).placement, [sid])
        return replace(expected, stranded={**stuck, **expected.stranded})


def _explain_data(placement: Placement, moved: Iterable[str]) -> dict[str, str]:
    reasons = find_data_left_behind(placement, moved)
    return {sid: f"moves only with --leave-data: {reason}" for sid, reason in reasons.items()}


def _list_warnings(view: ClusterView, node: str) -> tuple[str, ...]:
    return tuple(warning.text for warning in (*warn_of_quorum(view, node), *warn_of_lost_redundancy(view)))


class Cluster(DiskAcceptor, FileEditor, SettingsEditor, NodeEditor, DrillController, Repairer):
    """A connection to the store of a cluster, for one thread. Use :meth:`open` in a ``with`` statement.

    Every method may raise StoreError, and InvalidInputError or NotFoundError for its arguments.
    """

    @classmethod
    def open(cls, directory: str | Path, *, on_progress: Report = report_nothing) -> Self:
        """Connect to the cluster whose directory is given, as in ``hacore -C DIR``. Raises StoreError.

        While a method waits, ``on_progress`` is called with one line of text per step.
        """
        path = Path(directory)
        return cls(path, open_as_operator(path), on_progress)

    def status(self) -> ClusterStatus:
        """Return the master, the nodes, the services and warnings.

        To learn whether a master is active, this asks the master to renew its lock, and waits for the renewal.
        """
        return self._status_reader.read()

    @cached_property
    def _status_reader(self) -> StatusReader:
        return StatusReader(self.directory, self.store)

    def plan(self) -> Planner:
        """Return a planner for the current documents, as in ``cluster.plan().node_down("node1")``."""
        return Planner(read(self.store), self.store)

    def query_fence_devices(self, node: str, timeout_s: float = QUERY_TIMEOUT_S) -> list[DeviceStatus]:
        """Query all fence devices of a node from this machine, without switching anything. Raises NotFoundError."""
        return query_devices(self.store, node, timeout_s)

    def why(self, subject: str = "") -> Answer:
        """Explain the state of a service or a node, or else of the whole cluster."""
        from hacore.admin.explain.why import explain
        from hacore.node.history.cluster_history import ClusterHistory
        from hacore.node.history.history_store import read_history

        view = self._status_reader.read_view()
        try:
            return explain(view, read_history(self.store), subject)
        except StoreError as problem:  # the present state needs no history
            return replace(explain(view, ClusterHistory(), subject), missing=(f"the history ({problem})",))

    def history(
        self, subject: str = "", *, since_s: float = 0.0, limit: int | None = None, verbose: bool = False
    ) -> HistoryReport:
        """Return what has happened and what operators have changed; with ``subject``, only to that service or node.

        ``since_s`` is a time of day, in seconds since 1970. ``limit`` selects the latest entries. ``verbose`` adds the
        protocol's steps, and describes decisions by their rows.
        """
        from hacore.admin.api.history import has_entries_about, report_history
        from hacore.admin.explain.why import advise_name
        from hacore.node.history.history_store import read_history

        history = read_history(self.store)
        if subject and not has_entries_about(history, subject):
            view = read_view(self)
            if subject not in {*view.services, *view.nodes}:
                raise NotFoundError(advise_name(view, subject))
        return report_history(history, subject, since_s, limit, verbose=verbose)

    def close(self) -> None:
        """Close the connection."""
        self.store.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
