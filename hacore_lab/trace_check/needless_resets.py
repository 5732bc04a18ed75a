"""Check NoNeedlessReset: a watchdog resets only a node that was marked for fencing, or on which something had failed.

On a healthy node, each daemon runs a round at least every ``heartbeat_s``, the store and the multiplexer answer in
time, and processes end only on request. Only the log of emulated hardware shows resets.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise
from math import inf

from hacore.core.documents.document_keys import STATUS
from hacore.core.documents.validation import valid_value
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.properties import NO_NEEDLESS_RESET
from hacore.interlock.locks import agent_lock_key
from hacore_lab.trace_check.reader import (
    DAEMONS,
    NODE_DOWN_EVENTS,
    Line,
    MergedTrace,
    ProcessRun,
    TraceProblem,
    Traces,
)

LOOKBACK_S = 60.0
"""An earlier failure justifies no reset."""
JUST_BEFORE_S = 0.05
"""How long before a sign of the node's health another process may have written its last line."""
SLOW_CALL_FRACTION = 0.5
"""A call that takes more than this part of its timeout counts as slow."""
WATCHDOG_REQUESTS = frozenset({"OpenWatchdog", "KeepAlive"})
STORE_REQUESTS = frozenset({"Read", "Transact"})
UNBOUNDED_REQUESTS = frozenset({"FindResetReasons", "KillServices", "EndOrphans"})
"""They wait for other processes, so a long wait for their answers is no pause."""
FAILED_STOP_ROWS = frozenset({"lrm.active.stops_failed", "lrm.lost.stops_failed"})
"""With these rows, an LRM gives up the stops for its node's shutdown."""


def find_needless_resets(traces: Traces, order: MergedTrace) -> Iterator[TraceProblem]:
    """Yield the resets of nodes on which nothing had failed, and which no master had marked since their last end."""
    earlier = defaultdict[str, list[Line]](list)
    marked, marked_since_down = set[str](), set[str]()
    for line in order.lines:
        if line.commit_revision and STATUS in line.writes:
            status = valid_value(STATUS, line.writes[STATUS]) or {}
            before, marked = marked, {node for node, state in status.get("nodes", {}).items() if state == "fence"}
            marked_since_down |= marked - before
        elif line.event in NODE_DOWN_EVENTS:
            is_unrequested = line.event == "watchdog_reset" and line.node not in marked_since_down
            if is_unrequested and not _has_failed(traces, earlier[line.node], line):
                yield TraceProblem.at(
                    NO_NEEDLESS_RESET, f"{line.node} was reset, although nothing on it had failed", line
                )
            marked_since_down.discard(line.node)
        earlier[line.node].append(line)


def _has_failed(traces: Traces, earlier: Sequence[Line], reset: Line) -> bool:
    """Return whether something has failed on a node between its last signs of health and its reset.

    ``earlier`` has the node's lines before the reset.
    """
    node, begin = reset.node, reset.at - LOOKBACK_S
    if deadlines := [line for line in earlier if line.request in WATCHDOG_REQUESTS and line.is_accepted]:
        last = deadlines[-1]
        if reset.at - last.at < last["deadline_s"] - last.t:
            return True  # the multiplexer has stopped feeding the watchdog before the LRM's deadline
        written = {key: line.at for line in earlier if line.commit_revision for key in line.writes}
        healthy_at = min(last.at, written.get(agent_lock_key(node), inf), written.get(heartbeat_key(node), inf))
        begin = max(begin, healthy_at - JUST_BEFORE_S)
    if any(line.event in NODE_DOWN_EVENTS and line.at >= begin for line in earlier):
        return True  # an emulated watchdog keeps counting without power
    if any(line.row in FAILED_STOP_ROWS and line.at >= begin for line in earlier):
        return True
    for daemon in DAEMONS:
        runs = [run for run in traces.by_daemon.get((node, daemon), []) if run.lines[0].at < reset.at]
        for run in runs:
            ended_at = run.lines[-1].at
            if begin <= ended_at and _has_died(run, reset.at - ended_at, is_replaced=run is not runs[-1]):
                return True
            for one, other in pairwise(line for line in run.lines if line.worker is None and daemon != "watchdog"):
                if other.at > begin and one.at < reset.at and _is_failed_step(run.timing or Timing(), one, other):
                    return True
    return False


def _has_died(run: ProcessRun, silent_s: float, *, is_replaced: bool) -> bool:
    """Return whether a process was killed or frozen. It has written no line for ``silent_s``."""
    table, timing = TABLES[run.daemon], run.timing or Timing()
    states = [line["to"] for line in run.lines if line.row in table.by_id] or [table.initial]
    state = table.states_by_name.get(states[-1])
    if state and state.final:
        return False
    if run.daemon == "watchdog":  # it writes no lines while it is idle, and may exit whenever it has no clients
        return is_replaced and states[-1] != "closed"
    return is_replaced or silent_s > 2 * timing.heartbeat_s + timing.call_timeout_s + timing.max_call_s


def _is_failed_step(timing: Timing, previous: Line, line: Line) -> bool:
    """Return whether a line shows a failed or slow call, a refusal of the multiplexer, or a pause of its process."""
    took_s = line.t - previous.t
    if line.request in STORE_REQUESTS:
        return line.answer("Unavailable") is not None or took_s > SLOW_CALL_FRACTION * timing.call_timeout_s
    if line.request in WATCHDOG_REQUESTS and line.answer("Refused") is not None:
        return True
    max_wait_s = {"": 0.0, "PendingSignals": timing.heartbeat_s}.get(line.request, timing.call_timeout_s)
    return line.request not in UNBOUNDED_REQUESTS and took_s > max_wait_s + timing.call_timeout_s
