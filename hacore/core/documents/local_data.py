"""The data that stays on a node's own disks when its service moves.

On its next node, such a service would be healthy with empty or old data. So commands refuse a new one, until its
setting ``local_data`` accepts that. For a service that is managed already, the nodes report the data. The master then
makes no move that is merely desirable, and commands need an override. All other moves go on, such as a failover.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from shlex import quote

from hacore.core.documents.names import join_names
from hacore.core.documents.node_reports import LOCAL_DATA_REPORT
from hacore.core.documents.resources import Resource
from hacore.core.protocol.store_requests import Snapshot

MAX_SHOWN = 3


def read_local_data(
    snapshot: Snapshot, nodes: Iterable[str], resources: Mapping[str, Resource]
) -> dict[str, dict[str, list[str]]]:
    """Return by service and node the places with data, unless an operator has accepted that. Raises DocumentError."""
    found: dict[str, dict[str, list[str]]] = {}
    for node in sorted(nodes):
        for sid, places in LOCAL_DATA_REPORT.read(snapshot, node).items():
            if sid in resources and not resources[sid].local_data:
                found.setdefault(sid, {})[node] = places
    return found


def name_places(places: Sequence[str]) -> str:
    """Return the first of the places as a list in words."""
    if len(places) > MAX_SHOWN:
        return f"{', '.join(places[:MAX_SHOWN])} and more"
    return join_names(places)


def describe_local_data(sid: str, places_by_node: Mapping[str, Sequence[str]]) -> str:
    """Return as a clause which data of the service does not move."""
    places = sorted({place for places in places_by_node.values() for place in places})
    return f"{sid} keeps data in {name_places(places)} on {join_names(places_by_node)}, which a move leaves behind"


def advise_on_local_data(sid: str) -> str:
    """Return the two ways to end the problem of a managed service."""
    return (
        "stop it, copy the data to a shared disk, and name that with --disk; "
        f"if the data may stay behind, run `hacore set {quote(sid)} --local-data`"
    )
