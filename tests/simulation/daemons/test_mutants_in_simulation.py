"""The simulation finds the mutants that the model must kill, and others that need rare interleavings."""

from __future__ import annotations

import re
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache, partial
from pathlib import Path
from unittest.mock import patch

import pytest

from hacore_lab.sim.faults.fault_injection import FaultRun, assign_round_robin
from hacore_lab.sim.interlock_bypass import without_interlock
from model_check.models.configs import ModelConfig
from model_check.mutants.operators import builtin_mutants
from model_check.wrong_protocols.catalogue import WRONG_PROTOCOLS
from tests.simulation.daemons import outage_scenarios, rare_interleavings, targeted_faults
from tests.simulation.daemons.common_scenarios import COMMON_SCENARIOS
from tests.simulation.daemons.interlock_protection import protected_by_interlock
from tests.simulation.daemons.targeted_faults import TargetPoint, find_targets, make_targeted_run
from tests.simulation.daemons.weakened_variants import mutate_tables
from tests.simulation.tracing import traced_in_long_tests, untraced

UNDETECTED_MUTANTS = dict(
    line.split(" -- ") for line in Path(__file__).with_name("undetected_mutants.txt").read_text().splitlines()
)
"""Mutants that it does not find, each with the function that reproduces the failure, or the reason why none can."""
SCENARIOS = vars(rare_interleavings) | vars(outage_scenarios)
OUTSIDE_STARTS = frozenset(
    {
        "add_a_service_that_runs_elsewhere",
        "configure_a_stopped_guest_on_its_unknown_holder",
        "confirm_off_before_all_have_searched",
        "move_a_guest_by_hand_to_a_lost_node",
        "recover_a_guest_to_its_unknown_holder",
        "start_a_relocated_guest_by_hand",
    }
)
"""Scenarios in which something other than hacore starts an instance, which the interlock does not see."""
MAX_RUNS = 30
"""The number of runs for each other mutant, with faults targeted at the mutated row."""
MAX_MISSED = 9
"""How many mutants these runs may miss."""
CONVERGENCE_RUNS = 3
"""The number of the first runs that also check convergence."""
RUN_TIMEOUT_S = 2.0
"""The maximum CPU time of a run, which normally takes less than a second."""
SMALL_CLUSTER = assign_round_robin(2, 3)
FAULT_KINDS = {
    "crash": "power",
    "confirmed_off": "power",
    "power_fencing": "cut",  # every second seed has fencing devices
    "time_passes": "cut",
    "suspect": "cut",
    "unanswered": "lost_answers",
    "late_requests": "cut cut_all",
    "lease_extension": "outage no_store partition",
    "lrm_dies": "kill",
    "crm_dies": "kill",
    "watchdog_refuses": "pause",
    "restart": "update",
    "shutdown": "shutdown",
    "move": "migrate relocate",
    "live_migration": "migrate",
    "stop": "stop request",
    "service_dies": "crash",
    "service_breaks": "crash stuck",
    "service_locked": "lock",
    "start_fails": "failing",
    "stop_fails": "stuck hanging",
    "pending_writes": "shared_storage",
    "maintenance": "maintenance",
    "disarm": "disarm",
    "lrm_idle": "configure",
    "already_running": "configure",
}
"""The events of a configuration, and the kinds of faults that cause them in a simulated cluster."""


def find_fault_kinds(config: ModelConfig, row: str) -> tuple[str, ...]:
    """Return the kinds of faults of a configuration.

    In all configurations calls may fail, processes may pause and workers may be slow. Rebalancing on start matters to
    few rows.
    """
    kinds = ["cut", "pause", "hanging", *(["pause_writer"] if config.managers > 1 else [])]
    kinds += ["policy", "request"] if "balance" in row or row == "worker.begin.ignore" else []
    kinds += ["maintenance"] if config.policy == "migrate" else []  # which the master treats like such a shutdown
    kinds += [kind for event in sorted(config.events.split()) for kind in FAULT_KINDS[event].split()]
    if row.startswith(("service.request_stop.", "worker.begin.stop")):  # random runs rarely stop a service otherwise
        kinds += ["stop", "request", "stuck"]
    return tuple(dict.fromkeys(kinds))


KILLED_MUTANTS = {
    wrong.edit: wrong.config
    for wrong in WRONG_PROTOCOLS
    if wrong.edit and isinstance(wrong.config, ModelConfig) and wrong.violates != "NoNeedlessReset"
}
SEARCHED_MUTANTS = {
    name: find_fault_kinds(config, builtin_mutants()[name].row)
    for name, config in KILLED_MUTANTS.items()
    if name not in UNDETECTED_MUTANTS
}


@contextmanager
def limit_cpu_time() -> Iterator[None]:
    """Raise TimeoutError in an endless round, which a mutated table can cause.

    The timer repeats, because Python discards an exception in a callback of the garbage collector; Hypothesis has one.
    """

    def abort(*_: object) -> None:
        raise TimeoutError("endless round")

    before = signal.signal(signal.SIGVTALRM, abort)
    signal.setitimer(signal.ITIMER_VIRTUAL, RUN_TIMEOUT_S, RUN_TIMEOUT_S)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, before)


def find_violation(run: Callable[[], object]) -> str:
    """Return the violated property, or the type of another exception; "" if the run succeeds."""
    try:
        with limit_cpu_time():
            run()
    except Exception as problem:
        return getattr(problem, "name", type(problem).__name__)
    return ""


@cache
def find_shared_targets(row: str, fault_kinds: tuple[str, ...]) -> list[list[TargetPoint]]:
    """Return the target points of a row, which are the same for its mutants. Fewer seeds than usual are enough."""
    with patch.multiple(targeted_faults, MAX_SEEDS_SCANNED=20, MAX_TARGET_SEEDS=3):
        return find_targets(row, SMALL_CLUSTER, fault_kinds=fault_kinds)


@without_interlock()
def is_found_by_the_search(name: str) -> bool:
    """Return whether a targeted run fails with the mutant. hacore's own tables must pass the same run."""
    fault_kinds = SEARCHED_MUTANTS[name]
    targets = find_shared_targets(builtin_mutants()[name].row, fault_kinds)
    for number in range(MAX_RUNS if targets else 0):
        make_run = partial(make_targeted_run, targets, number, SMALL_CLUSTER, fault_kinds=fault_kinds)
        converge = number < CONVERGENCE_RUNS
        if find_violation(partial(make_run(tables=mutate_tables(name)).run, converge=converge)):
            make_run().run(converge=converge)
            return True
    return False


@untraced
def test_targeted_run_repeats_the_seed_up_to_the_target_point() -> None:
    """The first additional fault may come three seconds before the target point."""
    target = TargetPoint(3, 18.0, "n2/lrm", "lrm.active.exit", "", is_exact=True)
    injectors = (
        partial(targeted_faults.TargetFinder, row="lrm.active.exit"),
        partial(targeted_faults.TargetedFaultInjector, target=target, variation=1),
    )
    runs = [
        FaultRun(target.seed, SMALL_CLUSTER, target.at_s - 6.0, make_injector=injector).run(converge=False)
        for injector in injectors
    ]
    logs = [re.sub("#[0-9]+", "", run.format_log(600)) for run in runs]
    assert logs[0] == logs[1]


@without_interlock()
def is_revealed_by_a_scenario(name: str) -> bool:
    return any(find_violation(partial(scenario, tables=mutate_tables(name))) for scenario in COMMON_SCENARIOS)


@untraced
@pytest.mark.search
@pytest.mark.timeout(3600)
def test_targeted_faults_find_the_mutants() -> None:
    """Which ones the search misses changes with the random faults, but how many hardly does."""
    missed = [name for name in SEARCHED_MUTANTS if not is_found_by_the_search(name)]
    print(f"the search missed {len(missed)} mutants:", *missed, sep="\n")
    assert [name for name in missed if not is_revealed_by_a_scenario(name)] == []
    assert len(missed) <= MAX_MISSED, missed


@pytest.mark.slow
@pytest.mark.parametrize("scenario", COMMON_SCENARIOS, ids=lambda scenario: scenario.func.__name__)
def test_common_scenario_passes(scenario: Callable[[], None]) -> None:
    scenario()


@pytest.mark.thorough
@traced_in_long_tests
@pytest.mark.parametrize("scenario", sorted(SCENARIOS.keys() & UNDETECTED_MUTANTS.values()))
def test_rare_interleaving_reveals_its_mutants(scenario: str) -> None:
    SCENARIOS[scenario]()
    for name in [name for name, why in UNDETECTED_MUTANTS.items() if why == scenario]:
        with without_interlock(), pytest.raises(AssertionError):
            SCENARIOS[scenario](tables=mutate_tables(name))
        is_trusted_part = builtin_mutants()[name].table.name == "watchdog"
        if not is_trusted_part and scenario not in OUTSIDE_STARTS:
            with protected_by_interlock():
                SCENARIOS[scenario](tables=mutate_tables(name))


def test_numbers_of_mutants() -> None:
    """The search must not shrink unnoticed."""
    assert (len(SEARCHED_MUTANTS), len(KILLED_MUTANTS)) == (23, 46)
    assert (MAX_MISSED, MAX_RUNS) == (9, 30)
    reproduced = sum(why in SCENARIOS for why in UNDETECTED_MUTANTS.values())
    assert reproduced == 78
    assert len(UNDETECTED_MUTANTS) - reproduced == 2, "these cannot do harm in a real daemon"
