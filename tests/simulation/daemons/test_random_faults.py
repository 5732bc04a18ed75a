"""The real daemons survive random faults, and weakened variants do not."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import pytest

from hacore.core.daemons.crm import Crm
from hacore.core.protocol.requests import RequestGenerator
from hacore.core.protocol.store_requests import Snapshot
from hacore.core.protocol.table import Fact
from hacore_lab.sim.faults.campaign import describe_faults, find_failure, shrink
from hacore_lab.sim.faults.fault_injection import ALL_KINDS, SERVICES, FaultInjector, FaultRun, assign_round_robin
from hacore_lab.sim.interlock_bypass import without_interlock
from hacore_lab.sim.simulator import Simulator
from tests.simulation.daemons.interlock_protection import protected_by_interlock
from tests.simulation.daemons.simulated_cluster import SIDS, list_seeds
from tests.simulation.daemons.weakened_variants import MAX_SEEDS, VARIANTS, WeakenedVariant
from tests.simulation.tracing import untraced

PAGE = (Path(__file__).parents[3] / "hacore_lab" / "README.md").read_text()


@pytest.mark.parametrize("seed", list_seeds(500, quick=2))
def test_seed_passes(seed: int) -> None:
    FaultRun(seed).run()


@pytest.mark.thorough
@pytest.mark.parametrize("duration_s", [300, pytest.param(12 * 3600, marks=pytest.mark.search)])
def test_run_with_idle_time_passes(duration_s: float) -> None:
    """The trace check accepts skipped idle time, too."""
    assert FaultRun(2, duration_s=duration_s).run().skipped_s > duration_s / 3


FOUR_SERVICES = assign_round_robin(4, 3)
COMMON_KINDS = ("crash", "power", "relocate", "failing", "stuck", "kill", "update")
MIXES: dict[str, tuple[int, Mapping[str, str], tuple[str, ...]]] = {
    "all kinds": (100, SERVICES, (ALL_KINDS,)),
    "locks": (
        8,
        SERVICES,
        (
            "lock",
            "lock",
            "lock",
            "crash",
            "power",
            "cut",
            "relocate",
            "migrate",
            "request",
            "kill",
            "update",
            "shutdown",
            "maintenance",
        ),
    ),
    "package upgrades": (
        8,
        SERVICES,
        (
            "upgrade",
            "upgrade",
            "upgrade",
            "crash",
            "power",
            "cut",
            "relocate",
            "request",
            "kill",
            "update",
            "shutdown",
            "maintenance",
        ),
    ),
    "rules": (
        20,
        FOUR_SERVICES,
        (
            "requires",
            "requires",
            "spread",
            "together",
            "prefer",
            "crash",
            "restart",
            "relocate",
            "migrate",
            "maintenance",
            "power",
            "shutdown",
            "update",
            "failing",
        ),
    ),
    "rules with a group": (
        20,
        {"ct:app": "n1"},
        ("requires", "requires", "order", "group", "crash", "relocate", "power", "kill", "health"),
    ),
    "members": (
        20,
        {"ct:1": "n1"},
        ("group", "group", "hung", "health", *COMMON_KINDS, "outage", "upgrade"),
    ),
    "hung services": (
        20,
        SERVICES,
        ("hung", "hung", "hung", *COMMON_KINDS, "disarm", "outage", "request", "pause_node"),
    ),
    "guests": (50, {"guest:1": "n1", "guest:2": "n2"}, ()),
    "outside moves": (
        50,
        {"guest:1": "n1", "guest:vm2": "n2", "vm:3": "n3"},
        ("outside_move", "unknown_holder", "removed_move", "relocate", "request", "power", "cut", "pair"),
    ),
    "moves": (
        30,
        FOUR_SERVICES,
        (
            "stalled_move",
            "cancel_move",
            "missing_image",
            "migrate",
            "maintenance",
            "prefer",
            "order",
            "stop",
            "power",
            "kill",
        ),
    ),
    "node checks": (
        6,
        SERVICES,
        ("node_check", "node_check", "crash", "power", "update", "kill", "relocate", "maintenance", "outage"),
    ),
    "copies": (
        40,
        SERVICES,
        ("copy", "copy", "copy", "power", "relocate", "hanging", "stuck", "cut", "kill", "update", "disarm"),
    ),
    "side effects": (
        4,
        SERVICES,
        ("leak", "unrelated_mount", "crash", "relocate", "maintenance", "shutdown", "request", "cut", "kill"),
    ),
    "holds": (
        4,
        SERVICES,
        ("dead_container", "container_copy", "silent_engine", "wrong_hold", "relocate", "power", "shutdown", "kill"),
    ),
}
"""For each feature: the number of seeds, the services, and its kinds of faults among others."""


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("mix", "seed"),
    [
        pytest.param(mix, seed, marks=pytest.mark.search if seed else ())
        for mix, (seeds, *_) in MIXES.items()
        for seed in range(seeds)
    ],
)
def test_feature_survives_its_mix_of_faults(mix: str, seed: int) -> None:
    _, services, kinds = MIXES[mix]
    FaultRun(seed, services, fault_kinds=kinds).run()


class AlwaysDecidingCrm(Crm):
    """Decides again after every read, even if nothing has changed."""

    def _process_snapshot(self, snapshot: Snapshot, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        self.decision_basis = None
        yield from super()._process_snapshot(snapshot, facts)


@pytest.mark.thorough
@untraced
@pytest.mark.parametrize("seed", [7, pytest.param(3, marks=pytest.mark.search)])
def test_seed_reproduces_the_run_exactly_with_or_without_cached_decisions(seed: int) -> None:
    uncached = FaultRun(seed, crm=AlwaysDecidingCrm)
    one, other = uncached.run(), FaultRun(seed).run()
    assert one.events.entries == other.events.entries
    assert one.format_log(600) == other.format_log(600)


@pytest.mark.thorough
@pytest.mark.parametrize("variant", VARIANTS.values(), ids=lambda variant: variant.name.replace(" ", "-"))
def test_weakened_variant_fails_unless_the_interlock_protects_it(variant: WeakenedVariant) -> None:
    seed = variant.find_seed()
    assert seed is not None
    assert f"within the first {MAX_SEEDS} seeds" in PAGE
    if not variant.is_trusted_part:
        with protected_by_interlock():
            variant.make_run(seed).run(converge=False)


@pytest.mark.search
@pytest.mark.parametrize("fault_kinds", sorted({variant.fault_kinds for variant in VARIANTS.values()} - {()}), ids=str)
def test_correct_protocol_survives_the_same_faults(fault_kinds: tuple[str, ...]) -> None:
    for seed in {variant.hint for variant in VARIANTS.values() if variant.fault_kinds == fault_kinds}:
        FaultRun(seed, fault_kinds=fault_kinds).run(converge=False)


@pytest.mark.thorough
@without_interlock()
def test_failing_seed_is_shrunk_to_the_faults_that_matter() -> None:
    """One cut is enough for an LRM that closes its watchdog when a renewal is not confirmed."""
    variant = VARIANTS["close the watchdog when unconfirmed"]
    seed, found = next(
        (seed, found)
        for seed in range(MAX_SEEDS)
        if (found := find_failure(variant.make_run(seed))) and len(found.faults) > 2
    )
    minimal, _ = shrink(lambda keep: variant.make_run(seed, keep), found)
    assert (minimal.name, len(minimal.faults)) == (found.name, 1)
    assert all(fault in found.faults for fault in minimal.faults)
    assert minimal == find_failure(variant.make_run(seed, [fault.name for fault in minimal.faults]))
    assert " is cut off for " in describe_faults(minimal)[0]


@pytest.mark.thorough
def test_every_kind_of_fault_can_be_injected() -> None:
    sim = Simulator(0)
    injector = FaultInjector(sim)
    sim.start_cluster(dict.fromkeys(SIDS, "n1"))
    sim.run(5)
    for action in injector.actions.values():
        action()
        sim.run(1)
    injector.check_convergence()
