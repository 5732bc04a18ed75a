"""The health checks of a simulated LRM. A check passes at once, or times out while its service does not answer."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from hacore.daemons.health import HealthTracker, Monitor, find_last_to_start
from hacore.documents.checks import CheckResult
from hacore.protocol.requests import EXIT_NOTICE, WHOLE, Job, Observation, Outcome
from hacore.sim.simulator_core import SimulatorCore
from hacore.sim.state.processes import Process
from hacore.sim.state.services import MEMBERS, list_members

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


def assess(sim: SimulatorCore, worker: Process, found: Observation) -> Observation:
    """Add the results of the checks to what the worker's probe has found."""
    job: Job = worker.machine.job
    node, members = worker.node.name, MEMBERS if list_members(job.sid) == MEMBERS else ()
    is_held = found.is_repairable and found.failed_member in sim.services.held_members.get((node, job.sid), ())
    if is_held and worker.root.health.has_waited(job, MEMBERS, MEMBERS.index(found.failed_member)):
        found = replace(found, failed_member="", next_member=found.failed_member)
    return worker.root.health.assess(job, members, found, sim.read_clock(worker.node))


def start(sim: SimulatorCore, worker: Process, first: str) -> None:
    """Start a service; or restart the members of a group from ``first`` on."""
    job: Job = worker.machine.job
    members = MEMBERS[MEMBERS.index(first) :] if first else list_members(job.sid)
    last = find_last_to_start(job, members) if members[0] in MEMBERS else ""
    if not first:
        worker.root.health.forget(job.sid)
        sim.services.start(worker.node.name, job.sid, last=last)
    elif sim.services.restart_members(worker.node.name, job.sid, first, last):
        worker.root.health.forget(job.sid, (*members, WHOLE))
