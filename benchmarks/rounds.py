"""Measure a master's round, for clusters of several sizes.

A round is everything that the master does after reading the documents until there is nothing left to write: decide,
write, take a lock for fencing, decide again. Parsing the documents is included, input and output are not. It is
measured when nothing has happened (``steady``) and when a node was just lost and its lock may be taken (``failover``).

Times are CPU times, the minimum of three runs. Run it from the repository: ``python -m benchmarks.rounds``.
"""

from __future__ import annotations

import sys
import time
import timeit
from argparse import Namespace
from functools import partial
from itertools import product
from typing import Any

from msgspec import Struct

from benchmarks.command_line import make_parser, run_benchmark
from hacore.admin.cli.json_output import JsonOutput
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import (
    DYNAMIC_STATS,
    MEMBERS,
    RESOURCES,
    RULES,
    SETTINGS,
    STATIC_STATS,
    STATUS,
    lrm_key,
)
from hacore.core.documents.manager_status import ServiceRecord, Status
from hacore.core.documents.resources import Resource
from hacore.core.documents.settings_document import Settings
from hacore.core.manager.decision_cache import DecisionCache
from hacore.core.manager.dry_run import simulate_round
from hacore.core.manager.round_state import NodeObservations
from hacore.core.protocol.store_requests import Document, Snapshot
from hacore.interlock.locks import Lock, agent_lock_key
from hacore.services.registry import describe_service

SIZES = ((3, 1000), (20, 5000), (50, 20000))
"""Pairs of the number of nodes and the number of services."""
LOCK_TTL_S = 20.0
GIB = 1 << 30


class RoundTime(Struct, frozen=True):
    """The time of a round in one kind of cluster."""

    nodes: int
    services: int
    scheduler: str
    has_rules: bool
    is_failover: bool
    cpu_ms: float


class RoundsReport(Struct, frozen=True):
    """The answer of --json."""

    rows: list[RoundTime]


def build_cluster(
    node_count: int, service_count: int, scheduler: str, has_rules: bool, failover: bool
) -> tuple[Snapshot, NodeObservations]:
    """All services started, and running where they are preferred; with ``failover`` the first node has just gone."""
    nodes = [f"node{number}" for number in range(node_count)]
    sids = [f"vm:{number}" for number in range(service_count)]
    home = {sid: nodes[number % node_count] for number, sid in enumerate(sids)}
    request_id = {sid: str(number) for number, sid in enumerate(sids, 1)}
    records = {sid: ServiceRecord("started", home[sid], request_id[sid], running=True) for sid in sids}
    values: dict[str, Any] = {
        STATUS: dump(Status("node1", dict.fromkeys(nodes, "online"), records, last_request_id=len(sids))),
        RESOURCES: dump({sid: Resource(home[sid]) for sid in sids}),
        MEMBERS: nodes,
        SETTINGS: dump(Settings(scheduler=scheduler)),
        RULES: build_rules(sids, nodes) if has_rules else {},
        STATIC_STATS: {
            "nodes": {node: {"maxcpu": 64.0, "maxmem": 2048 * GIB} for node in nodes},
            "services": {sid: {"maxcpu": 1.0 + n % 7, "maxmem": (1 + n % 5) * GIB} for n, sid in enumerate(sids)},
        },
        DYNAMIC_STATS: {"nodes": {}, "services": {}},
    }
    for node in nodes:
        reports = {sid: {"answers": {request_id[sid]: {"result": "success"}}} for sid in sids if home[sid] == node}
        values[lrm_key(node)] = {"mode": "active", "generation": 0, "services": reports}
        values[agent_lock_key(node)] = Lock(node, 1, 1, LOCK_TTL_S).to_document()
    gone = frozenset(nodes[:1] if failover else ())
    observations = NodeObservations(online=frozenset(nodes) - gone, lost=gone, expired=gone)
    return Snapshot({key: Document(value, 1) for key, value in values.items()}, 1), observations


def build_rules(sids: list[str], nodes: list[str]) -> dict[str, Any]:
    """Each fourth service belongs on three nodes, each fourth is in a pair; pairs are together or apart in turn."""
    found: dict[str, Any] = {}
    for number in range(0, len(sids) - len(nodes) - 1, 4):
        where = {nodes[(number + step) % len(nodes)]: 1 for step in range(3)}
        found[f"on{number}"] = {"type": "node-affinity", "resources": [sids[number]], "nodes": where}
        together = number % 8 == 0
        pair = [sids[number + 1], sids[number + 1 + (len(nodes) if together else 1)]]
        affinity = "positive" if together else "negative"
        found[f"with{number}"] = {"type": "resource-affinity", "resources": pair, "affinity": affinity}
    return found


def measure_ms(snapshot: Snapshot, observations: NodeObservations) -> float:
    decide = partial(simulate_round, "node1", snapshot, observations, DecisionCache(), describe=describe_service)
    return 1e3 * min(timeit.repeat(decide, "gc.enable(); gc.collect()", time.process_time, repeat=3, number=1))


def measure_all(_: Namespace, output: JsonOutput) -> int:
    report = output.answer = RoundsReport([])
    print("nodes, services, scheduler, rules, failover")
    for size, scheduler, has_rules, is_failover in product(SIZES, ("basic", "static"), (False, True), (False, True)):
        case = (*size, scheduler, has_rules, is_failover)
        row = RoundTime(*case, measure_ms(*build_cluster(*case)))
        report.rows.append(row)
        print(f"{list(case)!s:40}{row.cpu_ms:9.1f} ms")
    return 0


def main() -> int:
    return run_benchmark(make_parser(__doc__), measure_all)


if __name__ == "__main__":
    sys.exit(main())
