"""Measure a master's round, for clusters of several sizes; or, with ``--scenarios``, a suite of scenarios.

A round is everything that the master does after reading the documents until there is nothing left to write: decide,
write, take a lock for fencing, decide again. Parsing the documents is included, input and output are not. It is
measured when nothing has happened (``steady``) and when a node was just lost and its lock may be taken (``failover``).

Times are CPU times, the minimum of several repetitions; ``x decode`` is the same as a multiple of the time in
which msgspec decodes the manager status from JSON, which makes results of different machines comparable. Run it
from the repository: ``python -m benchmarks.rounds``.
"""

from __future__ import annotations

import argparse
import gc
import json
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from hacore.core.documents.schema import (
    DYNAMIC_STATS,
    MEMBERS,
    RESOURCES,
    RULES,
    SETTINGS,
    STATIC_STATS,
    STATUS,
    Resource,
    ServiceRecord,
    Settings,
    Status,
    dump,
    lrm_key,
)
from hacore.core.manager.decision_cache import DecisionCache
from hacore.core.manager.dry_run import simulate_round
from hacore.core.manager.round_state import NodeObservations
from hacore.core.protocol.locks import Lock, agent_lock_key
from hacore.core.protocol.requests import Document, Snapshot
from hacore.services.registry import describe_service
from hacore_lab.sim.scenario_format import read_scenario
from tests.pve.compare_events import first_difference
from tests.pve.lockstep_simulator import LockstepSimulator

SIZES = ((3, 1000), (20, 5000), (50, 20000))
"""Pairs of the number of nodes and the number of services."""
LOCK_TTL_S = 20.0
GIB = 1 << 30


class BenchmarkCase(NamedTuple):
    nodes: int
    services: int
    scheduler: str
    rules: bool
    failover: bool

    @property
    def label(self) -> str:
        kind = "failover" if self.failover else "steady"
        return f"{self.nodes} x {self.services}, {self.scheduler}{', rules' * self.rules}, {kind}"


def list_cases() -> Iterator[BenchmarkCase]:
    for nodes, services in SIZES:
        for failover in (False, True):
            for scheduler in ("basic", "static"):
                for rules in (False, True):
                    yield BenchmarkCase(nodes, services, scheduler, rules, failover)


# ----------------------------------------------------------------------------------------------------- the cluster


def build_cluster(case: BenchmarkCase) -> tuple[Snapshot, NodeObservations]:
    """All services started, and running where they are preferred; with ``failover`` the first node has just gone."""
    nodes = [f"node{number}" for number in range(case.nodes)]
    sids = [f"vm:{number}" for number in range(case.services)]
    home = {sid: nodes[number % case.nodes] for number, sid in enumerate(sids)}
    request_id = {sid: str(number) for number, sid in enumerate(sids, 1)}
    records = {sid: ServiceRecord("started", home[sid], request_id[sid], running=True) for sid in sids}
    values: dict[str, Any] = {
        STATUS: dump(Status("node1", dict.fromkeys(nodes, "online"), records, last_request_id=len(sids))),
        RESOURCES: dump({sid: Resource(home[sid]) for sid in sids}),
        MEMBERS: nodes,
        SETTINGS: dump(Settings(scheduler=case.scheduler)),
        RULES: build_rules(case, sids, nodes) if case.rules else {},
        STATIC_STATS: {
            "nodes": {node: {"maxcpu": 64.0, "maxmem": 2048 * GIB} for node in nodes},
            "services": {sid: {"maxcpu": 1.0 + n % 7, "maxmem": (1 + n % 5) * GIB} for n, sid in enumerate(sids)},
        },
        DYNAMIC_STATS: {"nodes": {}, "services": {}},
    }
    for node in nodes:
        results = {request_id[sid]: "success" for sid in sids if home[sid] == node}
        values[lrm_key(node)] = {"mode": "active", "generation": 0, "results": results}
        values[agent_lock_key(node)] = Lock(node, 1, 1, LOCK_TTL_S).to_document()
    gone = frozenset(nodes[:1] if case.failover else ())
    observations = NodeObservations(online=frozenset(nodes) - gone, lost=gone, expired=gone)
    return Snapshot({key: Document(value, 1) for key, value in values.items()}, 1), observations


def build_rules(case: BenchmarkCase, sids: list[str], nodes: list[str]) -> dict[str, Any]:
    """Each fourth service belongs on three nodes, each fourth is in a pair; pairs are together or apart in turn."""
    found: dict[str, Any] = {}
    for number in range(0, len(sids) - case.nodes - 1, 4):
        where = {nodes[(number + step) % case.nodes]: 1 for step in range(3)}
        found[f"on{number}"] = {"type": "node-affinity", "resources": [sids[number]], "nodes": where}
        together = number % 8 == 0
        pair = [sids[number + 1], sids[number + 1 + (case.nodes if together else 1)]]
        affinity = "positive" if together else "negative"
        found[f"with{number}"] = {"type": "resource-affinity", "resources": pair, "affinity": affinity}
    return found


# ---------------------------------------------------------------------------------------------------- the measures


def measure_cpu_ms(work: Callable[[], object]) -> float:
    gc.collect()
    begin = time.process_time()
    work()
    return (time.process_time() - begin) * 1e3


def measure(case: BenchmarkCase, turns: int) -> dict[str, float]:
    """Return the minimal duration of a round, in milliseconds and as a multiple of decoding the manager status."""
    snapshot, observations = build_cluster(case)
    text = msgspec.json.encode(snapshot[STATUS].value)
    decode_ms = min(measure_cpu_ms(lambda: msgspec.json.decode(text, type=Status)) for _ in range(turns))
    cache = DecisionCache()
    round_ms = min(
        measure_cpu_ms(lambda: simulate_round("node1", snapshot, observations, cache, describe=describe_service))
        for _ in range(turns)
    )
    return {"ms": round_ms, "x_decode": round_ms / decode_ms}


def run_scenarios(directory: Path) -> tuple[int, int, float]:
    """Return the number of scenarios below the directory, how many gave the expected result, and the CPU seconds."""
    paths = sorted(directory.rglob("*.json"))
    followed = 0
    begin = time.process_time()
    for path in paths:
        scenario = read_scenario(path)
        events = LockstepSimulator(scenario).run().entries
        followed += not first_difference(scenario.expect, events)
    return len(paths), followed, time.process_time() - begin


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--turns", type=int, default=3, help="measurements of each case (default: %(default)s)")
    parser.add_argument("--scenarios", type=Path, metavar="DIR", help="measure the scenarios below DIR instead")
    parser.add_argument("--json", action="store_true", help="print JSON")
    options = parser.parse_args()
    if options.scenarios:
        count, followed, seconds = run_scenarios(options.scenarios)
        print(f"{followed} of {count} scenarios as expected, {seconds:.1f} s, {seconds / count * 1e3:.0f} ms each")
        return
    result = {}
    for case in list_cases():
        result[case.label] = measure(case, options.turns)
        if not options.json:
            print(f"{case.label:40}{result[case.label]['ms']:9.1f} ms{result[case.label]['x_decode']:8.1f} x decode")
    if options.json:
        print(json.dumps(result, indent=2))


if __name__ == "__main__":
    main()
