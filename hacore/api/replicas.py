"""The state of replicated data, and an operator's acceptance of a loss: see the replica table."""

from __future__ import annotations

from collections.abc import Iterator

from hacore.api.lookup import require_member
from hacore.api.status import ReplicaStatus
from hacore.api.store_access import Connection, update
from hacore.documents.node_reports import ReplicaRecord, ReplicaReport, read_current, record_key, reports_of
from hacore.documents.schema import NOT_RUNNING_STATES, STATUS, members_of, status_of
from hacore.errors import NotFoundError, RefusedError
from hacore.explain.operator_changes import record_command
from hacore.protocol.requests import Snapshot


def list_replicas(snapshot: Snapshot) -> Iterator[ReplicaStatus]:
    """Yield the replicas of all services. The last report of an offline node only shows where replicas are."""
    status = status_of(snapshot)
    for sid, name in sorted((sid, name) for sid, names in status.replicas.items() for name in names):
        current = read_current(snapshot, name)
        reports = {node: report for node in members_of(snapshot) if (report := reports_of(snapshot, node).get(name))}
        named = (node for report in reports.values() if isinstance(report, ReplicaReport) for node in report.nodes)
        for node in sorted({*named, *reports, *(current or ())}):
            report = reports.get(node) if status.nodes.get(node) in {"online", "maintenance"} else None
            device, problem = (None, report) if isinstance(report, str) else (report, None)
            yield ReplicaStatus(name, sid, node, current is None or node in current, device, problem)


def accept_loss(cluster: Connection, name: str, node: str) -> None:
    """Declare the outdated replica of ``name`` on ``node`` as the only current one. The writes it has missed are lost.

    Raises RefusedError if the node has no replica or a current one, or if another node may be using the data.
    """

    def change(snapshot: Snapshot) -> ReplicaRecord:
        require_member(snapshot, node)
        if (current := read_current(snapshot, name)) is None:
            raise NotFoundError(f"there is no record of replicas of {name}; see `hacore status`")
        if node in current:
            raise RefusedError(f"the replica of {name} on {node} is current already; see `hacore status`")
        replicas = [replica for replica in list_replicas(snapshot) if replica.name == name]
        if current and not any(name in names for names in status_of(snapshot).replicas.values()):
            raise RefusedError(
                f"no service uses {name}, so another node may be primary unnoticed; add the service first"
            )
        if replicas and node not in {replica.node for replica in replicas}:
            raise RefusedError(f"{node} has no replica of {name}; see `hacore status`")
        for other in (replica for replica in replicas if replica.node != node):
            record = status_of(snapshot).services.get(other.service)
            if record and record.state not in NOT_RUNNING_STATES and record.node != node:
                advice = f"wait until {record.node} is fenced, or run `hacore stop {other.service}`"
                raise RefusedError(f"{other.service} may still run on {record.node}; {advice}")
            if other.device and other.device.is_primary:
                raise RefusedError(f"{other.node} is still primary for {name}; demote it first")
        return ReplicaRecord([node])

    update(cluster.store, record_key(name), change, (STATUS,))
    record_command(cluster.store, f"replica accept-loss {name} {node}", node)
