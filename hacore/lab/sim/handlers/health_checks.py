"""The health checks of a simulated LRM. A check passes at once, or times out while its service does not answer."""

from __future__ import annotations

from functools import partial

from hacore.documents.checks import CheckResult
from hacore.evidence.health import HealthTracker, Monitor
from hacore.lab.sim.simulator_core import SimulatorCore
from hacore.lab.sim.state.processes import Process
from hacore.protocol.requests import EXIT_NOTICE, Outcome

PASSED, TIMED_OUT = CheckResult("passed"), CheckResult("failed", "timed out")


def track_health(sim: SimulatorCore, lrm: Process) -> HealthTracker:
    """Return the tracker for a new LRM."""

    def begin(monitor: Monitor) -> None:
        result = PASSED if sim.services.answers(lrm.node.name, monitor.sid, monitor.part) else TIMED_OUT
        sim.schedule(0.01 if result is PASSED else monitor.counter.check.timeout_s, partial(end, monitor, result))

    def end(monitor: Monitor, result: CheckResult) -> None:
        if not lrm.alive or tracker.monitors.get(monitor.sid, {}).get(monitor.part) is not monitor:
            return
        if not lrm.paused and monitor.record(result, sim.read_clock(lrm.node)):
            lrm.outcomes.append(Outcome("", monitor.sid, EXIT_NOTICE, health=tracker.report(monitor.sid)))
            sim.wake(lrm)
        sim.schedule(monitor.counter.interval_s(sim.read_clock(lrm.node)), partial(begin, monitor))

    tracker = HealthTracker(begin)
    return tracker
