"""Show that the interlock alone keeps the services safe, whatever a weakened master or LRM does."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from unittest.mock import patch

from hacore.core.protocol.properties import NO_LATE_WRITE, RUNS_WHERE_RECORDED, SINGLE_OWNER
from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.state_checker import SafetyChecker, ViolationError
from tests.simulation.daemons.simulated_cluster import ALL_PROPERTIES

INTERLOCK_PROPERTIES = frozenset({SINGLE_OWNER, NO_LATE_WRITE, RUNS_WHERE_RECORDED})


@contextmanager
def protected_by_interlock() -> Iterator[None]:
    """Check only the interlock's properties in the simulations that are created within this context.

    A weakened cluster may stall, so a scenario may fail its own assertions. Each simulation then continues for the
    time of a failover, because a scenario may end at an early sign of a violation.
    """
    simulators = []
    original_init = Simulator.__init__

    def recording_init(sim: Simulator, *args: Any, **options: Any) -> None:
        original_init(sim, *args, **options)
        simulators.append(sim)

    with (
        patch.object(Simulator, "__init__", recording_init),
        patch.object(SafetyChecker, "disabled_properties", ALL_PROPERTIES - INTERLOCK_PROPERTIES),
    ):
        try:
            yield
        except ViolationError:
            raise
        except AssertionError:
            pass
        assert simulators
        for sim in simulators:
            sim.run(sim.timing.failover_with_master_s + 10)
