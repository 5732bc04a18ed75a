"""Checks without a cluster whether the services of a cluster file survive the failure of nodes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from itertools import combinations
from pathlib import Path

from msgspec import convert
from msgspec.structs import replace

from hacore.api.apply import Configuration, check_configuration, place
from hacore.api.cluster_file import ClusterFileError, group_levels, read_cluster_file
from hacore.api.store_access import describe_service
from hacore.documents.rules import compile_rules
from hacore.documents.schema import MEMBERS, Settings
from hacore.manager.dry_run import plan, settle, with_documents
from hacore.protocol.requests import Document, Snapshot

NO_NODE, NO_QUORUM = "no remaining node is allowed", "the store has no majority"


@dataclass(frozen=True)
class Loss:
    """Services that do not run while these nodes are down, although they survive the failure of any part of them."""

    nodes: tuple[str, ...]
    services: tuple[str, ...]
    reason: str


@dataclass(frozen=True)
class Redundancy:
    """The result of :func:`check_redundancy`."""

    services: tuple[str, ...]
    """The services whose requested state is started. Only these are checked."""
    store_members: tuple[str, ...]
    losses: tuple[Loss, ...]
    infeasible: Mapping[str, list[str]]
    """Rules that the master would not follow, by id, and the reasons."""

    @property
    def is_met(self) -> bool:
        return not (self.losses or self.infeasible)


def check_redundancy(
    path: Path, node_count: int = 1, on_progress: Callable[[str], object] = lambda _: None
) -> Redundancy:
    """Simulate the master for each set of up to ``node_count`` nodes that fail at once.

    Each simulation begins with the services where ``hacore apply`` would put them in an empty cluster. Raises
    InvalidInputError and RefusedError as that would.
    """
    file = read_cluster_file(path)
    if not file.nodes:
        raise ClusterFileError(f'{path} names no nodes; add a first line such as nodes = ["alpha", "beta", "gamma"]')
    empty = Snapshot({MEMBERS: Document(file.nodes, 1)}, 1)
    fencing = {node: group_levels(devices) for node, devices in file.fence_devices.items() if devices}
    settings = replace(convert(file.settings, Settings), fencing=fencing)
    configuration = place(empty, Configuration(settings, file.services, file.rules))
    check_configuration(empty, configuration)
    start = settle(with_documents(empty, configuration.to_documents()), describe_service)
    started = tuple(sorted(sid for sid, resource in file.services.items() if resource.state == "started"))
    store_members = tuple(file.nodes if file.store_members is None else file.store_members)
    losses: list[Loss] = []
    for size in range(1, min(node_count, len(file.nodes)) + 1):
        for failed in combinations(file.nodes, size):
            on_progress(", ".join(failed))
            has_quorum = not store_members or 2 * len({*store_members} - {*failed}) > len(store_members)
            down = _find_unrecovered(start, failed) if has_quorum else started
            known = {sid for loss in losses if {*loss.nodes} < {*failed} for sid in loss.services}
            if lost := tuple(sid for sid in started if sid in down and sid not in known):
                losses.append(Loss(failed, lost, NO_NODE if has_quorum else NO_QUORUM))
    return Redundancy(started, store_members, tuple(losses), compile_rules(file.rules, file.nodes).infeasible)


def _find_unrecovered(start: Snapshot, failed: Collection[str]) -> set[str]:
    result = plan(start, lambda seen: seen, failed, describe=describe_service)
    return {sid for sid, node in result.nodes.items() if node in failed}
