"""A connection to a cluster: the entry point of the Python API.

Most methods are defined in the module of their subject, as functions whose first argument is the cluster.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Self

from hacore.api import apply, fencing, maintenance, members, repairs, rules, service_control, services, settings
from hacore.api.arguments import check_arguments, convert_argument
from hacore.api.planner import Planner
from hacore.api.repairs import Documents
from hacore.api.status_reader import StatusReader
from hacore.api.store_access import StoreConnection, open_as_operator, read
from hacore.errors import ArgumentError
from hacore.explain.cluster_status import ClusterStatus

if TYPE_CHECKING:
    from hacore.api.history import HistoryReport
    from hacore.api.traces import Explainer
    from hacore.explain.findings import Finding


@check_arguments
class Cluster(StoreConnection):
    """A connection to the store of a cluster, for one thread. Use :meth:`open` in a ``with`` statement.

    Every method may raise StoreError, and InvalidInputError or NotFoundError for its arguments.
    """

    @classmethod
    def open(cls, directory: str | Path, *, on_progress: Callable[[str], object] = lambda _: None) -> Self:
        """Connect to the cluster whose directory is given, as in ``hacore -C DIR``. Raises StoreError.

        While a method waits, ``on_progress`` is called with one line of text per step.
        """
        path = convert_argument("directory", directory, Path)
        if not callable(on_progress):
            raise ArgumentError("on_progress must be a function, such as print")
        return cls(path, open_as_operator(path), on_progress)

    def status(self) -> ClusterStatus:
        """Return the master, the nodes, the services and warnings.

        To learn whether a master is active, this waits for a renewal of its lock, usually for less than a second.
        """
        return self._status_reader.read()

    @cached_property
    def _status_reader(self) -> StatusReader:
        return StatusReader(self.directory, self.store)

    def plan(self) -> Planner:
        """Return a planner for the current documents, as in ``cluster.plan().node_down("node1")``."""
        return Planner(read(self.store), self.store)

    def doctor(self) -> list[Finding]:
        """Check whether this machine is ready to be a node. Problems are findings, not exceptions."""
        from hacore.api.doctor import run_checks

        return list(run_checks(self.directory))

    def why(self, *places: Path) -> Explainer:
        """Return an explainer, as in ``cluster.why().fenced("node1")``. It adds the traces here, or in ``places``."""
        from hacore.api.traces import Explainer

        return Explainer(self.directory, places)

    def history(self, subject: str = "", *, since_s: float = 0.0, limit: int | None = None) -> HistoryReport:
        """Return the recorded decisions, events and changes; with ``subject``, only those of that service or node.

        ``since_s`` is a time of day, in seconds since 1970. ``limit`` selects the latest entries.
        """
        from hacore.api.history import report_history

        return report_history(self.store, subject, since_s, limit)

    def documents(self) -> Documents:
        """Return direct access to the documents in the store, for repairs."""
        return Documents(self.store)

    config = services.config
    add = services.add
    change = services.change
    remove = services.remove

    export = apply.export
    apply = apply.apply

    start = service_control.start
    restart = service_control.restart
    stop = service_control.stop
    migrate = service_control.migrate
    relocate = service_control.relocate

    enable_maintenance = maintenance.enable_maintenance
    disable_maintenance = maintenance.disable_maintenance
    disarm = maintenance.disarm
    arm = maintenance.arm
    shutdown = maintenance.shutdown
    cancel_shutdown = maintenance.cancel_shutdown

    add_rule = rules.add_rule
    remove_rule = rules.remove_rule
    rules = rules.rules

    add_fence_device = fencing.add_fence_device
    remove_fence_devices = fencing.remove_fence_devices
    query_fence_devices = fencing.query_fence_devices
    check_fencing = fencing.check_fencing
    fence = fencing.fence
    confirm_off = fencing.confirm_off

    accept_loss = repairs.accept_loss

    add_member = members.add_member
    remove_member = members.remove_member
    check_member = members.check_member
    replace_member = members.replace_member
    members = members.members

    change_settings = settings.change_settings
    settings = settings.settings

    def close(self) -> None:
        """Close the connection."""
        self.store.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
