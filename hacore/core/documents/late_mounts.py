"""The disks that were mounted after a service's start, and that no service owns.

A script may mount its disk long after its start, and its stop may leave that mount. The next node would then mount the
same file system, and destroy it. But the mount may as well be an operator's, so it only prevents the moves that can
wait: those of commands, drains, failback and rebalancing. And it only closes the nodes that see its disk, too. At a
shutdown, the services wait for their node, because the mount outlasts hacore.

The service's node reports such mounts, each with the UUIDs on its disk. The other nodes answer whether they see these.
A node without an answer counts as one that does. Because a report takes time, the worker checks again before its stop.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from shlex import quote

from msgspec import Struct

from hacore.core.documents.manager_status import ServiceRecord, Status
from hacore.core.documents.names import join_names
from hacore.core.documents.node_reports import LATE_MOUNTS_REPORT, SEEN_DISKS_REPORT
from hacore.core.documents.resources import Resource
from hacore.core.documents.unowned import list_declared
from hacore.core.protocol.store_requests import Snapshot


class LateMount(Struct, frozen=True):
    """A mount, such as ``mount:/srv/data``, on the node of a service."""

    name: str
    node: str
    sids: Sequence[str]
    """The services to which it may belong."""
    answers: Mapping[str, bool]
    """By other node that has answered: whether it sees the disk."""

    def closes(self, node: str) -> bool:
        """Whether the service must not move to that node."""
        return node != self.node and self.answers.get(node, True)


def describe_late_mount(name: str, sids: Sequence[str], node: str) -> str:
    """Return as a clause why the mount may be in the way."""
    owner = "it" if len(sids) == 1 else "one of them"
    return f"{name} has appeared on {node} since the start of {join_names(sids)}, and may belong to {owner}"


def advise_on_late_mount(name: str, sids: Sequence[str]) -> str:
    """Return how to release the services."""
    owner, sid = (sids[0], sids[0]) if len(sids) == 1 else ("one of them", "SERVICE")
    return (
        f"if it belongs to {owner}, let its stop unmount it, and run `hacore set {sid} --holds {quote(name)}`; "
        f"otherwise unmount it, or run `hacore node dismiss {quote(name)}`"
    )


def read_late_mounts(
    snapshot: Snapshot, nodes: Collection[str], records: Mapping[str, ServiceRecord], resources: Mapping[str, Resource]
) -> dict[str, list[LateMount]]:
    """Return by service the mounts on its node that are neither declared nor dismissed. Raises DocumentError."""
    found: dict[str, list[LateMount]] = {}
    for node in sorted(nodes):
        for name, report in LATE_MOUNTS_REPORT.read(snapshot, node).items():
            if name in list_declared(resources, node):
                continue
            known = sorted(records.keys() & resources.keys() & {*report.sids})
            sids = [sid for sid in known if records[sid].node == node and name not in resources[sid].dismissed]
            mount = LateMount(name, node, sids, _read_answers(snapshot, {*nodes} - {node}, report.uuids))
            for sid in sids:
                found.setdefault(sid, []).append(mount)
    return found


def _read_answers(snapshot: Snapshot, nodes: Iterable[str], uuids: Collection[str]) -> dict[str, bool]:
    answers = {}
    for node in sorted(nodes):
        seen = SEEN_DISKS_REPORT.read(snapshot, node)
        if seen.keys() >= {*uuids}:
            answers[node] = not uuids or any(seen[uuid] for uuid in uuids)
    return answers


def has_shared_late_mount(snapshot: Snapshot, node: str, status: Status, resources: Mapping[str, Resource]) -> bool:
    """Whether the node has a late mount whose disk another online node may see. Raises DocumentError."""
    if not LATE_MOUNTS_REPORT.read(snapshot, node):
        return False
    found = read_late_mounts(snapshot, status.nodes, status.services, resources)
    own = (mount for mounts in found.values() for mount in mounts if mount.node == node)
    return any(mount.closes(other) for mount in own for other in status.online_nodes())


def list_asked_uuids(snapshot: Snapshot, nodes: Iterable[str]) -> frozenset[str]:
    """Return the UUIDs on the disks of these nodes' late mounts. Raises DocumentError."""
    reports = (report for node in nodes for report in LATE_MOUNTS_REPORT.read(snapshot, node).values())
    return frozenset(uuid for report in reports for uuid in report.uuids)
