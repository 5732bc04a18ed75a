"""Skip the time in which a simulated cluster is idle.

A cluster is idle when only heartbeats and renewals change. The protocol depends on differences of times only, and every
wait is bounded by the longest timer. So a state that has lasted for longer than that, with no request pending, lasts
until the next fault or command.

All scheduled events are delayed by the skipped time, and the clocks of the nodes do not count it, so no daemon can
observe it. Some timers are longer: the master forgets a removed node after an hour, and a hang, a defect or the failure
of a service after two. In runs that skip idle time, it may remember these for ever.
"""

from __future__ import annotations

from math import inf
from typing import Any

from hacore.core.daemons.defects import LRM_START_S, PROBATION_S
from hacore.core.documents.document_keys import STATUS
from hacore.core.documents.settings_document import settings_of
from hacore.core.manager.remedies import find_retry_wait_s
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.heartbeats import has_departed, heartbeat_key
from hacore.interlock.locks import Lock, agent_lock_key
from hacore_lab.sim.simulated_parts import PROBE_GIVE_UP_S
from hacore_lab.sim.simulator import Simulator

POLL_INTERVAL_S = 1.0
"""The interval in which the state is checked for changes."""


def advance(sim: Simulator, duration_s: float) -> None:
    """Run the simulation for ``duration_s``, and skip idle time."""
    end_s = sim.now + duration_s
    state = state_fingerprint(sim)
    since_s = sim.now
    while sim.now < end_s:
        if sim.now - since_s > longest_timer_s(sim):
            skip_idle_time(sim, end_s - sim.now)
            return
        sim.run(min(POLL_INTERVAL_S, end_s - sim.now))
        new_state = state_fingerprint(sim)
        if new_state != state or sim.last_event_delay_s() > max(map(_longest_cycle_s, sim.timings.values())):
            state = new_state
            since_s = sim.now


def skip_idle_time(sim: Simulator, duration_s: float) -> None:
    """Advance the time, without any change that a daemon could observe."""
    sim.log("", f"---- idle for {duration_s:.0f} s ----")
    sim.postpone(duration_s)
    for node in sim.nodes.values():
        node.clock_offset_s -= node.clock_rate * duration_s


def state_fingerprint(sim: Simulator) -> Any:
    """Return everything that does not change while a cluster is idle."""
    documents = {
        key: {**document.value, "renewals": 0} if key.startswith("lock/") else document.value
        for key, document in sim.store.documents.items()
        if not key.startswith(heartbeat_key(""))
    }
    nodes = [
        (
            node.powered,
            node.armed,
            node.running.copy(),
            [(it.number, it.machine.public_state) for it in node.daemons.values()],
        )
        for node in sim.nodes.values()
    ]
    faults = sim.services.down_parts.copy(), sim.services.check_outcomes.copy()
    mirrors = [each.report() for mirror in sim.mirrors.values() for each in mirror.replicas.values()]
    is_resyncing = any(report.link == "resyncing" for report in mirrors)
    busy_s = sim.now if is_resyncing or _awaits_failed_check(sim) else 0.0
    return documents, nodes, faults, mirrors, sim.describe_store(), busy_s


def _awaits_failed_check(sim: Simulator) -> bool:
    """Whether a service that does not answer has a check, so that it will be found unhealthy."""
    return any(
        not sim.services.answers(name, sid, part)
        for name, node in sim.nodes.items()
        for process in node.daemons.values()
        for sid, monitors in process.supervision.health.monitors.items()
        for part, monitor in monitors.items()
        if monitor
    )


def longest_timer_s(sim: Simulator) -> float:
    """Return the longest time for which a daemon now waits, including the round in which it notices."""
    timing = sim.timing
    status = sim.store.get(STATUS)
    idle_s = max(timing.idle_rounds, timing.master_idle_rounds) * timing.round_s
    services = status.get("services", {})
    stopped = {sid for sid, record in services.items() if record["state"] == "stopped"}
    snapshot = sim.store.read()
    nodes = sim.nodes.values()
    faults = sim.services.faults.operations
    is_waiting = any(it["state"] == "freeze" or has_departed(snapshot, it["node"]) for it in services.values())
    lrms = [node.daemons["lrm"].machine for node in nodes if "lrm" in node.daemons]
    has_pauses = any(record.get("failed_cycles") for record in services.values()) or any(
        service.failed_starts.count or service.failed_stops.count for lrm in lrms for service in lrm.services.values()
    )
    is_extending = any(lrm.public_state == "lost_agent_lock" for lrm in lrms)
    has_grace = any(Lock.from_document(snapshot[agent_lock_key(name)]).grace_s for name in sim.nodes)
    is_stalled = any(node.failing_requests or (node.powered and node.disabled_daemons) for node in nodes)
    expiry_s = timing.monitor_s + timing.overdue_s  # of evidence
    waits_s: tuple[float, ...] = (
        *(timing.lock_ttl_s, timing.offline_s, timing.offline_delay_s, timing.monitor_s, idle_s),
        timing.max_start_pause_s if has_pauses else 0.0,
        timing.reboot_s + timing.lock_ttl_s if has_grace else 0.0,
        timing.crash_window_s + timing.max_start_pause_s + timing.search_s if status.get("crash_loops") else 0.0,
        timing.failure_memory_s if status.get("failures") else 0.0,
        *_list_retry_waits_s(status),
        timing.search_s
        if sim.services.containers or any(node.copies or node.running & stopped for node in nodes)
        else 0.0,
        timing.reboot_s if is_waiting else 0.0,
        PROBE_GIVE_UP_S + timing.monitor_s if "times_out" in faults.values() else 0.0,
        *(lrm.duties.settings.hang_limit_s for lrm in lrms if lrm.defects.hang_times),
        *(PROBATION_S for lrm in lrms if lrm.defects.probation_time.observed_s is not None),
        expiry_s if faults or sim.services.unresponsive else 0.0,
        expiry_s + max(settings_of(snapshot).hang_limit_s, LRM_START_S + timing.lock_ttl_s) if is_stalled else 0.0,
        *(LRM_START_S + 2 * timing.lock_ttl_s + timing.overdue_s for node in nodes if not node.can_start_lrm),
        timing.outage_s + timing.isolation_s + timing.lock_ttl_s if is_extending else 0.0,
        *(
            check.start_period_s + (check.retries + 1) * (check.interval_s + check.timeout_s + timing.heartbeat_s)
            for lrm in lrms
            for check in (local.counter.check for local in lrm.jobs.node_checks.checks.values())
        ),
        *(
            wait_s
            for lrm in lrms
            for waits in lrm.duties.ordered_starts.waits_s.values()
            for wait_s in waits.values()
            if wait_s < inf
        ),
    )
    return max(waits_s) + 2 * _longest_cycle_s(timing)


def _list_retry_waits_s(status: dict[str, Any]) -> list[float]:
    """Return how long each service waits before it may return to a node on which it has failed."""
    overcome = status.get("overcome_failures", ())
    return [
        find_retry_wait_s(count)
        for node, counts in status.get("failures", {}).items()
        for sid, count in counts.items()
        if sid in status.get("services", {}) and {"node": node, "sid": sid} not in overcome
    ]


def _longest_cycle_s(timing: Timing) -> float:
    """Return the longest period of an event that recurs in an idle cluster."""
    return max(timing.heartbeat_s, timing.long_hardware_s) + timing.call_timeout_s
