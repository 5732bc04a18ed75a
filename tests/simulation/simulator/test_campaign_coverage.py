"""The campaign with all kinds uses every declared setting, type of rule and command."""

from __future__ import annotations

from collections.abc import Iterator
from typing import get_args

import msgspec
import pytest

from hacore.core.documents.instructions import INSTRUCTION_TYPES
from hacore.core.documents.operator_documents import commands_of
from hacore.core.documents.resources import SERVICE_SETTINGS, ServiceConfig, resources_of
from hacore.core.documents.rules import Rule, rules_of
from hacore.core.documents.settings_document import CLUSTER_SETTINGS, Settings, settings_of
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.store_requests import Snapshot
from hacore_lab.sim.faults.fault_injection import ALL_KINDS, SERVICES, FaultRun

RULE_TYPES = get_args(Rule)
WITHOUT_EFFECT = {f"{kind.__name__}.comment" for kind in RULE_TYPES}
MAX_SEEDS = 2000
FIELDS = {kind: msgspec.structs.fields(kind) for kind in (Settings, ServiceConfig, *RULE_TYPES)}
SETTINGS = {Settings: CLUSTER_SETTINGS, ServiceConfig: SERVICE_SETTINGS}


def list_declared() -> Iterator[str]:
    """Yield each command, each field of the configuration, and each choice for a field."""
    yield from INSTRUCTION_TYPES
    for kind, fields in FIELDS.items():
        for field in fields:
            declared = SETTINGS.get(kind, {}).get(field.name)
            choices = declared.setting.choices if declared else get_args(field.type)
            yield f"{kind.__name__}.{field.name}"
            yield from (f"{kind.__name__}.{field.name}={choice}" for choice in choices if isinstance(choice, str))


def list_used(snapshot: Snapshot) -> Iterator[str]:
    """Yield those that the documents have. A field counts only with another value than its default."""
    yield from (command.text.split()[0] for command in commands_of(snapshot).queue)
    for entry in (settings_of(snapshot), *resources_of(snapshot).values(), *rules_of(snapshot).values()):
        kind = next(kind for kind in FIELDS if isinstance(entry, kind))
        for field in FIELDS[kind]:
            value = getattr(entry, field.name)
            yield f"{kind.__name__}.{field.name}={value}"
            if value not in (field.default, {}, []):
                yield f"{kind.__name__}.{field.name}"


def inject_without_daemons(seed: int) -> Snapshot:
    """Return the documents after the faults of a seed. Daemons would only cost time, and remove the commands."""
    run = FaultRun(seed, fault_kinds=(ALL_KINDS,))
    run.sim.daemon_factories.clear()
    run.sim.start_cluster(SERVICES)
    for sid, node in SERVICES.items():
        run.sim.nodes[node].running.add(sid)
    run.injector.start_faults(run.duration_s)
    run.sim.run(run.duration_s)
    return run.sim.store.read()


@pytest.mark.thorough
def test_campaign_uses_everything_that_is_declared() -> None:
    unused = set(list_declared()) - WITHOUT_EFFECT
    for seed in range(MAX_SEEDS):
        unused.difference_update(list_used(inject_without_daemons(seed)))
        if not unused:
            return
    pytest.fail(f"add these to hacore_lab/sim/faults/workload.py: {sorted(unused)}")


@pytest.mark.thorough
def test_nodes_reach_each_new_timing_without_touching_a_service() -> None:
    run = FaultRun(2)
    sim = run.sim
    sim.start_cluster(SERVICES)
    sim.run(5)
    sim.change_timing(slow := Timing(round_s=2.5))
    assert not sim.run(120, lambda: not all(map(run.injector.find_nodes, SERVICES)))
    assert {daemon.machine.timing for node in sim.nodes.values() for daemon in node.daemons.values()} == {slow}


@pytest.mark.thorough
def test_both_faults_of_a_pair_are_around_the_same_row() -> None:
    run = FaultRun(1, fault_kinds=("pair", "relocate"))
    run.run(converge=False)
    first, second, *_ = (fault for fault in run.injector.faults if fault.text.startswith("around "))
    assert first.text.partition(":")[0] == second.text.partition(":")[0]


@pytest.mark.thorough
def test_retired_node_is_removed() -> None:
    run = FaultRun(2)
    run.sim.start_cluster(SERVICES)
    run.sim.run(5)
    run.injector.phase_end_s = 60.0
    run.injector.actions["member"]()
    assert run.sim.run(60, lambda: "gone" in run.injector.status["nodes"].values())
    run.injector.check_convergence()
