"""Checks without a cluster whether the services of a cluster file survive the failure of nodes."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from itertools import combinations
from pathlib import Path

from msgspec import Struct, convert

from hacore.admin.api.change_checks import check_consistency, check_definitions
from hacore.admin.api.cluster_file import ClusterFile, merge_rules, parse_tables
from hacore.admin.api.configuration import Draft
from hacore.admin.api.file_text import FileText, Mistakes
from hacore.admin.api.limits import check_growth, check_node_count, read_limited_tables
from hacore.admin.api.store_access import Report, describe_service, report_nothing
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import MEMBERS, STATIC_STATS
from hacore.core.documents.load_figures import Capacity, StaticStats
from hacore.core.documents.memory_sizes import parse_memory
from hacore.core.documents.node_list import PAIR_SIZE, node_names_of
from hacore.core.documents.resources import Resource, resources_of
from hacore.core.documents.rule_compiler import compile_rules
from hacore.core.documents.rules import Rules, StartOrder, rules_of
from hacore.core.documents.settings_document import Settings
from hacore.core.errors import InvalidInputError
from hacore.core.evidence.reset import covers_crash
from hacore.core.manager.dry_run import plan, settle
from hacore.core.manager.queries import find_shortages
from hacore.core.protocol.store_requests import Document, Snapshot

NO_NODE, NO_QUORUM = "the rules allow no other node", "the store has no majority"
NO_PREDECESSOR, NO_STABLE_NODE = "a service that must start first does not run", "services keep moving"
NO_ROOM, NO_TAKEOVER = "too little memory is free", "there is no takeover, because its fence devices cover no crash"
ASSUMED_CPUS = 16
"""Per node. The file does not state them, because they limit nothing."""


class Loss(Struct, frozen=True):
    """Services that do not run while these nodes are down, although they survive the failure of any part of them."""

    nodes: tuple[str, ...]
    services: tuple[str, ...]
    reason: str


class Redundancy(Struct, frozen=True):
    """The result of :func:`check_redundancy`."""

    services: tuple[str, ...]
    """The services whose requested state is started. Only these are checked."""
    store_members: tuple[str, ...]
    losses: tuple[Loss, ...]
    infeasible: Mapping[str, list[str]]
    """Rules that the master would not follow, by id, and the reasons."""
    is_store_assumed: bool
    """Whether ``store_members`` are the nodes only because the file does not set them."""
    is_pair_assumed: bool = False
    """Whether either node is assumed to take over: the file has two, with fence devices, and no ``store_members``."""
    unchecked_agents: tuple[str, ...] = ()
    """The OCF agents that this machine lacks, so that their parameters were not checked."""
    stopped: tuple[str, ...] = ()
    unmanaged: tuple[str, ...] = ()
    """The other services of the file, by their requested state."""

    @property
    def protected(self) -> tuple[str, ...]:
        """The services that run again after each of the failures."""
        lost = {sid for loss in self.losses for sid in loss.services}
        return tuple(sid for sid in self.services if sid not in lost)

    @property
    def is_met(self) -> bool:
        """Whether all started services are protected, and there is at least one."""
        return bool(self.services) and not (self.losses or self.infeasible)


def check_redundancy(path: Path, node_count: int = 1, on_progress: Report = report_nothing) -> Redundancy:
    """Simulate the master for each set of up to ``node_count`` nodes or members of the store that fail at once.

    Each simulation begins with the services where ``hacore apply`` would put them in an empty cluster. Raises
    InvalidInputError and RefusedError as that would.
    """
    source = FileText.read(path)
    with Mistakes(source) as mistakes:
        file = parse_tables(read_limited_tables(source), mistakes)
        if not file.nodes:
            raise InvalidInputError(
                f'{source.name} names no nodes; add a first line such as nodes = ["alpha", "beta", "gamma"]'
            )
        if any(service.memory for service in file.services.values()) and not file.node_memory:
            raise InvalidInputError(
                f'{source.name} lacks the memory of nodes; add a line such as node_memory.{file.nodes[0]} = "64G"'
            )
        return simulate_failures(file, mistakes, node_count, on_progress)


def simulate_failures(
    file: ClusterFile, mistakes: Mistakes, node_count: int = 1, on_progress: Report = report_nothing
) -> Redundancy:
    """Do the same as :func:`check_redundancy` for a file that has been read, and has nodes."""
    check_node_count("the cluster would have", len(file.nodes))
    sizes = StaticStats({node: Capacity(ASSUMED_CPUS, parse_memory(text)) for node, text in file.node_memory.items()})
    empty = Snapshot({MEMBERS: Document(file.nodes, 1), STATIC_STATS: Document(dump(sizes), 1)}, 1)
    new = Draft(empty)
    new.settings = convert(file.settings, Settings)
    new.services = file.services
    new.rules = merge_rules(file, {}, {}, file.services, mistakes)
    new.set_fence_devices(file.fence_devices)
    check_growth(new)
    new.place_services()
    check_consistency(new, mistakes)
    for sid, resource in file.services.items():
        with mistakes.at("services", sid):
            check_definitions(sid, resource)
    mistakes.raise_any()
    start = settle(new.result, describe_service)
    started = _select_services(file, "started")
    store_members = tuple(file.nodes if file.store_members is None else file.store_members)
    is_pair = (
        file.store_members is None and len(file.nodes) == PAIR_SIZE and {*file.nodes} <= new.settings.fencing.keys()
    )
    never = _add_waiting(file.rules, file.services.keys() - started, started).intersection(started)
    losses = [Loss((), tuple(sorted(never)), NO_PREDECESSOR)] if never else []
    if waiting := tuple(find_shortages(start)):
        losses.append(Loss((), waiting, NO_ROOM))
    machines = dict.fromkeys((*file.nodes, *store_members))
    for size in range(1, min(node_count, len(machines)) + 1):
        for failed in combinations(machines, size):
            on_progress(", ".join(failed))
            known = {sid for loss in losses if {*loss.nodes} < {*failed} for sid in loss.services}
            has_quorum = not store_members or 2 * len({*store_members} - {*failed}) > len(store_members)
            if not (has_quorum or (is_pair and size == 1)):
                outcomes = [(NO_QUORUM, {*started})]
            elif is_pair and not covers_crash(dump(new.settings.fencing[failed[0]])):
                outcomes = [(NO_TAKEOVER, {sid for sid, it in resources_of(start).items() if it.node in failed})]
            else:
                outcomes = list(_simulate(start, failed))
            for reason, down in outcomes:
                if lost := tuple(sid for sid in started if sid in down and sid not in known):
                    losses.append(Loss(failed, lost, reason))
    return Redundancy(
        started,
        store_members,
        tuple(losses),
        compile_rules(new.rules, file.nodes).infeasible,
        is_store_assumed=file.store_members is None,
        is_pair_assumed=is_pair,
        unchecked_agents=_list_missing_agents(file.services),
        stopped=_select_services(file, "stopped"),
        unmanaged=_select_services(file, "ignored"),
    )


def _select_services(file: ClusterFile, state: str) -> tuple[str, ...]:
    return tuple(sorted(sid for sid, resource in file.services.items() if resource.state == state))


def _list_missing_agents(services: Mapping[str, Resource]) -> tuple[str, ...]:
    from hacore.services.ocf import agent_id, locate_agent
    from hacore.services.registry import list_parts

    parts = (part for sid, resource in services.items() for part in list_parts(sid, resource.config))
    missing = {
        agent_id(part.sid, part.config)
        for part in parts
        if part.sid.startswith("ocf:") and not locate_agent(part.sid, part.config).exists()
    }
    return tuple(sorted(missing))


def _simulate(start: Snapshot, failed: Collection[str]) -> Iterator[tuple[str, set[str]]]:
    """Yield the services that do not run after these machines have failed, by reason."""
    before = resources_of(start)
    result = plan(start, lambda seen: seen, {*failed} & {*node_names_of(start)}, describe=describe_service)
    unplaced = {sid for sid, node in result.nodes.items() if node in failed}
    moved = {sid for sid, node in result.nodes.items() if node != before[sid].node}
    yield NO_NODE, unplaced - result.shortages.keys()
    yield NO_ROOM, unplaced & result.shortages.keys()
    stopped = {event.fields["sid"] for event in result.events if event.fields.get("to") == "request_stop"}
    yield NO_PREDECESSOR, _add_waiting(rules_of(start), unplaced, moved | stopped) - unplaced
    if not result.converged:
        yield NO_STABLE_NODE, moved


def _add_waiting(rules: Rules, down: set[str], starting: Collection[str]) -> set[str]:
    """Return ``down``, and those of ``starting`` that wait for these for ever. In a plan, every start succeeds."""
    orders = [rule for rule in rules.values() if isinstance(rule, StartOrder) and rule.strict and not rule.disable]
    waiting = {sid for rule in orders if not down.isdisjoint(rule.after) for sid in rule.resources if sid in starting}
    return down if waiting <= down else _add_waiting(rules, down | waiting, starting)
