"""Find failures of a node in a trace: which assumption of a healthy node failed, and when.

On a healthy node, each daemon runs a round at least every ``heartbeat_s``, the store and the multiplexer answer within
``call_timeout_s``, and processes end only on request. A call to a slow store may take ``max_call_s``. A gap between two
lines of one process that is longer than this by more than ``call_timeout_s`` is a pause.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from enum import StrEnum, auto
from itertools import pairwise

from hacore.admin.explain.timeline import Timeline
from hacore.admin.explain.wording import Evidence, join_names
from hacore.core.documents.validation import DocumentFilter
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.locks import UNKNOWN_OWNER, Lock, agent_lock_key
from hacore.core.protocol.requests import Document, Snapshot
from hacore.node.trace.reader import Line, RevisionKey, TimedLine, revision_key

MIN_EVIDENCE_S = 0.01
"""Smaller differences may come from rounding."""


@dataclass(frozen=True, slots=True)
class ClockBound:
    """An operation of the store for a node, and the times on that node's clock between which it took place."""

    key: RevisionKey
    begin_s: float
    end_s: float
    at: float
    place: str


@dataclass(frozen=True, slots=True)
class ClockDrift:
    """The time that two clocks measured between the same two operations: the longer and the shorter one."""

    first: ClockBound
    last: ClockBound
    longer_s: float
    shorter_s: float


def find_clock_drift(timeline: Timeline, node: str, begin: float, end: float) -> Evidence | None:
    """Return how far the node's clock drifted from the others between two times; None if it did not.

    Take two operations of the store, and two others that enclose them. A node's clock cannot measure much more time
    between the inner two than another node's clock measures between the outer two. If it does, one of the two clocks is
    wrong: the one that disagrees with most others.
    """
    own, drift = list(_clock_bounds(timeline, node, begin, end)), _allowed_drift(timeline)
    bounds_of_others = {
        other: list(_clock_bounds(timeline, other, begin, end)) for other in timeline.nodes if other != node
    }
    for fast in (True, False):
        found = {
            other: found_drift
            for other, bounds in bounds_of_others.items()
            if (found_drift := _largest_drift(own, bounds, drift) if fast else _largest_drift(bounds, own, drift))
        }
        if 2 * len(found) > len([bounds for bounds in bounds_of_others.values() if bounds]):
            earliest = min(found.values(), key=lambda each: each.first.at)
            ours, theirs = (earliest.longer_s, earliest.shorter_s) if fast else (earliest.shorter_s, earliest.longer_s)
            speed, than = ("fast", "at most") if fast else ("slow", "at least")
            measured = (
                f"it measured {ours:.2f} s, but {than} {theirs:.2f} s passed on the clock of {join_names(list(found))}"
            )
            text = f"the clock of {node} ran too {speed}: {measured}"
            return Evidence(earliest.first.at, text, (earliest.first.place, earliest.last.place))
    return None


def _allowed_drift(timeline: Timeline) -> float:
    return max((run.timing.drift for run in timeline.traces.process_runs if run.timing), default=0.0)


def _clock_bounds(timeline: Timeline, node: str, begin: float, end: float) -> Iterator[ClockBound]:
    """Yield the bounds of the node's last boot between two times, in the store's order."""
    found = []
    for daemon in ("lrm", "crm"):
        moments = timeline.between(node, daemon, begin, end)
        for one, other in pairwise(moment for moment in moments if moment.line.worker is None):
            key = revision_key(other.line)
            if key and one.line.boot == other.line.boot:
                found.append((ClockBound(key, one.line.t, other.line.t, other.at, other.line.place), other.line.boot))
    found.sort(key=lambda entry: entry[0].key)
    yield from (bound for bound, boot in found if boot == found[-1][1])


def _largest_drift(ones: list[ClockBound], others: list[ClockBound], drift: float) -> ClockDrift | None:
    """Return where the first clock exceeds what the second one allows by the most; None if it nowhere does.

    The order of two reads that show the same revision is not known.
    """
    keys = [bound.key for bound in others]
    ones = [bound for bound in ones if keys and keys[0] < bound.key < keys[-1]]
    found: list[tuple[float, ClockDrift]] = []
    for first in ones:
        since, until = others[bisect_left(keys, first.key) - 1], others[bisect_right(keys, ones[-1].key)]
        longer_s, shorter_s = ones[-1].begin_s - first.end_s, until.end_s - since.begin_s
        excess_s = longer_s * (1 - drift) - shorter_s * (1 + drift)
        found.append((excess_s, ClockDrift(first, ones[-1], longer_s, shorter_s)))
    excess_s, largest = max(found, key=lambda entry: entry[0], default=(0.0, None))
    return largest if excess_s > MIN_EVIDENCE_S else None


DAEMON_LABELS = {"lrm": "LRM", "crm": "CRM", "watchdog": "multiplexer"}
SIMULTANEOUS_S = 1.5
"""Processes that stop responding within this time have the same cause."""
SLOW_CALL_FRACTION = 0.5
"""A call that takes more than this part of its timeout counts as slow."""


class FailureKind(StrEnum):
    """What may fail on a node. The values are stable."""

    QUORUM = auto()
    STORE = auto()
    LATENCY = auto()
    SLOW = auto()
    PAUSE = auto()
    KILLED = auto()
    SILENT = auto()
    MULTIPLEXER = auto()
    DOCUMENT = auto()
    CLOCK = auto()
    POWER = auto()
    MACHINE = auto()
    SHUTDOWN = auto()
    OPERATOR = auto()


ASSUMPTIONS = {
    FailureKind.QUORUM: "the store, which answered no node: it had no quorum",
    FailureKind.STORE: "the connection to the store",
    FailureKind.LATENCY: "the store's latency",
    FailureKind.SLOW: "the store's latency, although it answered in time",
    FailureKind.PAUSE: "a process that was paused",
    FailureKind.KILLED: "a process that was killed or crashed",
    FailureKind.SILENT: "a process that stopped responding",
    FailureKind.MULTIPLEXER: "the watchdog multiplexer",
    FailureKind.DOCUMENT: "an invalid document in the store",
    FailureKind.CLOCK: "a clock",
    FailureKind.POWER: "the node's power",
    FailureKind.MACHINE: "the whole machine",
    FailureKind.SHUTDOWN: "nothing: the node was shut down",
    FailureKind.OPERATOR: "nothing that hacore noticed: an operator requested the fencing",
}
"""By kind: the text that follows "What failed first:"."""
HARMLESS_KINDS = frozenset({FailureKind.SLOW})


@dataclass(frozen=True, slots=True)
class FailedAssumption:
    """An assumption that failed: its kind, when it began to fail, a description, and the lines that show it."""

    kind: FailureKind
    at: float
    text: str
    lines: tuple[str, ...]


def find_failed_assumptions(timeline: Timeline, node: str, begin: float, end: float) -> list[FailedAssumption]:
    """Return all failures on a node between two times, in order. Clocks are not checked: see :func:`check_clock`."""
    pairs = {
        daemon: [(one, other) for one, other in pairwise(moments) if other.at > begin and one.at < end]
        for daemon in ("lrm", "crm")
        if (moments := [moment for moment in timeline.by_daemon.get((node, daemon), []) if moment.line.worker is None])
    }
    found = [
        *_silences(timeline, node, begin, end),
        *_power_losses(timeline, node, begin, end),
        *_refusals(node, pairs),
    ]
    found += [
        *_pauses(timeline, node, pairs),
        *_failed_calls(timeline, node, [moment for each in pairs.values() for moment in each]),
    ]
    return sorted(found, key=lambda failure: failure.at)


def find_invalid_documents(timeline: Timeline, node: str, begin: float, end: float) -> list[FailedAssumption]:
    """Return the invalid documents that the node's LRM read between two times, and cannot work without."""
    documents, lock_key, found = DocumentFilter(), agent_lock_key(node), dict[str, FailedAssumption]()
    for moment in timeline.by_daemon.get((node, "lrm"), []):
        line = moment.line
        if line.read_revision < 0 or not begin <= moment.at <= end:
            continue
        read = {key: Document(**document) for key, document in line.answer("Snapshot")["documents"].items()}
        snapshot = documents.apply(Snapshot(read, line.read_revision))
        reasons = {part.key: part.reason for part in documents.invalid_parts if part.blocks}
        if Lock.from_document(snapshot[lock_key]).owner == UNKNOWN_OWNER:
            reasons[lock_key] = "it names no owner"
        for key, reason in reasons.items():
            text = f"the document {key} was invalid ({reason})"
            found.setdefault(key, FailedAssumption(FailureKind.DOCUMENT, moment.at, text, (line.place,)))
    return list(found.values())


def check_clock(timeline: Timeline, node: str, begin: float, end: float) -> Iterator[FailedAssumption]:
    """Yield a failure if the node's clock ran too fast or too slow."""
    if found := find_clock_drift(timeline, node, begin, end):
        yield FailedAssumption(FailureKind.CLOCK, found.at, found.text, found.lines)


# ----------------------------------------------------------------------------------------------- the store's answers


@dataclass(frozen=True, slots=True)
class _Call:
    """A call to the store that was answered late or not at all."""

    begin: TimedLine
    end: TimedLine
    error: str
    """Why there was no answer; "" if it was late."""

    @property
    def took_s(self) -> float:
        return self.end.at - self.begin.at

    @property
    def request(self) -> str:
        return self.end.line.request


def _failed_calls(
    timeline: Timeline, node: str, pairs: list[tuple[TimedLine, TimedLine]]
) -> Iterator[FailedAssumption]:
    """Yield one failure for each series of failed or slow calls to the store.

    A read that succeeds does not end a series of failed writes, because a store may answer reads but refuse writes.
    """
    run: list[_Call] = []
    for one, other in sorted(pairs, key=lambda pair: pair[1].at):
        if other.line.request in {"Read", "Transact"}:
            timing = _timing_at(timeline, other)
            timeout_s, longest_s = timing.call_timeout_s, timing.max_call_s + timing.call_timeout_s
            refused = other.line.answer("Unavailable")
            call = _Call(one, other, "" if refused is None else refused["reason"] or "for no reason")
            if call.error or SLOW_CALL_FRACTION * timeout_s < call.took_s <= longest_s:
                run.append(call)
            elif call.took_s <= timeout_s and call.request in {earlier.request for earlier in run}:
                yield _describe_calls(timeline, node, run)
                run = []
    if run:
        yield _describe_calls(timeline, node, run)


def _describe_calls(timeline: Timeline, node: str, run: list[_Call]) -> FailedAssumption:
    failed, answered = [call for call in run if call.error], [call for call in run if not call.error]
    begin, end = run[0].begin.at, run[-1].end.at
    lines = tuple(dict.fromkeys(call.end.line.place for call in (run[0], run[-1])))
    slowest_s = max((call.took_s for call in answered), default=0.0)
    if not failed:
        text = f"the store answered {node} late: after up to {slowest_s:.2f} s"
        return FailedAssumption(FailureKind.SLOW, begin, text, lines)
    asks = {call.request for call in failed}
    noun = "write" if asks == {"Transact"} else "call"
    count = f"1 {noun}" if len(failed) == 1 else f"{len(failed)} {noun}s"
    calls = f"{count} failed within {end - begin:.2f} s ({failed[0].error})"
    if answered:
        text = f"the store answered {node} late or not at all: {calls}, others after up to {slowest_s:.2f} s"
        return FailedAssumption(FailureKind.LATENCY, begin, text, lines)
    answered_nodes, failed_nodes = _compare_other_nodes(
        timeline, node, asks, (begin, failed[0].end.at if len(failed) > 1 else begin, end)
    )
    if answered_nodes or not failed_nodes:
        meanwhile = f", while it answered {join_names(answered_nodes)}" if answered_nodes else ""
        return FailedAssumption(FailureKind.STORE, begin, f"the store did not answer {node}: {calls}{meanwhile}", lines)
    return FailedAssumption(
        FailureKind.QUORUM,
        begin,
        f"the store answered no node: on {node}, {calls}, as on {join_names(failed_nodes)}",
        lines,
    )


def _compare_other_nodes(
    timeline: Timeline, node: str, asks: Collection[str], times: tuple[float, float, float]
) -> tuple[list[str], list[str]]:
    """Return the other nodes that got answers to such calls after the first failure, and those that got none."""
    answered_nodes, failed_nodes = set[str](), set[str]()
    begin, failed, end = times
    for other, daemon in timeline.by_daemon:
        if other != node and daemon in {"lrm", "crm"}:
            for moment in timeline.between(other, daemon, begin, end):
                if begin < moment.at and moment.line.request in asks:
                    if moment.line.answer("Unavailable") is not None:
                        failed_nodes.add(other)
                    elif moment.at > failed:
                        answered_nodes.add(other)
    return sorted(answered_nodes), sorted(failed_nodes - answered_nodes)


def _timing_at(timeline: Timeline, moment: TimedLine) -> Timing:
    """Return the timing of the line's process, or that of another one if the process's first line is missing."""
    runs = (timeline.run_by_line[moment.line.place], *timeline.traces.process_runs)
    return next((run.timing for run in runs if run.timing), Timing())


# -------------------------------------------------------------------------------------------- pauses and refusals


def _refusals(node: str, pairs: dict[str, list[tuple[TimedLine, TimedLine]]]) -> Iterator[FailedAssumption]:
    """Yield one failure for each series of requests that the multiplexer refused the LRM."""
    run: list[TimedLine] = []
    asked = [other for _, other in pairs.get("lrm", []) if other.line.request in {"OpenWatchdog", "KeepAlive"}]
    for moment, following in pairwise([*asked, None]):
        assert moment is not None
        if moment.line.answer("Refused") is not None:
            run.append(moment)
        if run and (following is None or following.line.answer("Refused") is None):
            reason, often = run[0].line.answer("Refused")["reason"], f", {len(run)} times" if len(run) > 1 else ""
            lines = tuple(dict.fromkeys(moment.line.place for moment in (run[0], run[-1])))
            yield FailedAssumption(
                FailureKind.MULTIPLEXER,
                run[0].at,
                f"the multiplexer refused the LRM of {node} ({reason}){often}",
                lines,
            )
            run = []


def _pauses(
    timeline: Timeline, node: str, pairs: dict[str, list[tuple[TimedLine, TimedLine]]]
) -> Iterator[FailedAssumption]:
    """Yield the pauses of the LRM and the CRM; one failure if both were paused at the same time."""
    gaps = {daemon: [pair for pair in found if _is_gap(timeline, *pair)] for daemon, found in pairs.items()}
    for one, other in gaps.get("lrm", []):
        simultaneous = [pair for pair in gaps.get("crm", []) if abs(pair[1].at - other.at) < SIMULTANEOUS_S]
        subject = f"everything on {node}" if simultaneous else f"the LRM of {node}"
        yield _make_pause(subject, [(one, other), *simultaneous])
        gaps["crm"] = [pair for pair in gaps.get("crm", []) if pair not in simultaneous]
    for pair in gaps.get("crm", []):
        yield _make_pause(f"the CRM of {node}", [pair])


def _make_pause(subject: str, pairs: list[tuple[TimedLine, TimedLine]]) -> FailedAssumption:
    one, other = pairs[0]
    lines = tuple(moment.line.place for pair in pairs for moment in pair)
    return FailedAssumption(
        FailureKind.PAUSE, one.at, f"{subject} was paused: it did nothing for {other.at - one.at:.2f} s", lines
    )


def _is_gap(timeline: Timeline, one: TimedLine, other: TimedLine) -> bool:
    if timeline.run_by_line[other.line.place] is not timeline.run_by_line[one.line.place]:
        return False
    if other.line.request in {"FindResetReasons", "KillServices", "EndOrphans"}:  # they wait for other processes
        return False
    timing = _timing_at(timeline, other)
    waits_s = {"PendingSignals": timing.heartbeat_s, "Read": timing.max_call_s, "Transact": timing.max_call_s}
    max_wait_s = waits_s.get(other.line.request, timing.call_timeout_s) if other.line.request else 0.0
    return other.at - one.at - max_wait_s > timing.call_timeout_s


# ---------------------------------------------------------------------------------------------------------- silence


def _silences(timeline: Timeline, node: str, begin: float, end: float) -> Iterator[FailedAssumption]:
    """Yield the processes that were killed or stopped responding; one failure for those that did so simultaneously."""
    silent = sorted(_silent_processes(timeline, node, begin, end), key=lambda entry: entry[0].at)
    if _has_machine_ended(timeline, node, silent):
        lasts = [last for last, _ in silent]
        places = tuple(moment.line.place for pair in silent for moment in pair if moment)
        yield FailedAssumption(FailureKind.MACHINE, max(last.at for last in lasts), describe_reboot(node), places)
        return
    while silent:
        together = [entry for entry in silent if entry[0].at - silent[0][0].at < SIMULTANEOUS_S]
        silent = silent[len(together) :]
        restarts = [next_ for _, next_ in together if next_ is not None and next_.at < end]
        lasts = [last for last, _ in together]
        places = tuple(moment.line.place for moment in (*lasts, *restarts))
        kind = FailureKind.KILLED if restarts else FailureKind.SILENT
        yield FailedAssumption(kind, lasts[0].at, _describe_silence(node, lasts, restarts), places)


def _has_machine_ended(timeline: Timeline, node: str, silent: list[tuple[TimedLine, TimedLine | None]]) -> bool:
    """Return whether LRM and CRM ended together with their boot, and no emulated hardware shows more."""
    ended = [last for last, following in silent if following and following.line.boot != last.line.boot]
    if not {"lrm", "crm"} <= {last.line.daemon for last in ended} or timeline.node_ends(node):
        return False
    first = ended[0]
    moments = (moment for daemon in DAEMON_LABELS for moment in timeline.by_daemon.get((node, daemon), []))
    last_at = max(moment.at for moment in moments if moment.line.boot == first.line.boot)
    return last_at - silent[0][0].at < _timing_at(timeline, first).heartbeat_s + SIMULTANEOUS_S


def describe_reboot(node: str) -> str:
    """Describe what a new boot id shows."""
    return f"the whole machine went down (power loss, crash or reset): {node} came back with a new boot id"


def _describe_silence(node: str, lasts: list[TimedLine], restarts: list[TimedLine]) -> str:
    names = f"{join_names([f'the {DAEMON_LABELS[last.line.daemon]}' for last in lasts])} of {node}"
    if restarts:
        verb = "was" if len(lasts) == 1 else "were"
        return f"{names} {verb} killed or crashed, and restarted {restarts[0].at - lasts[0].at:.2f} s later"
    if len(lasts) == len(DAEMON_LABELS):
        return describe_silent_node(node)
    return f"{names} stopped responding (frozen or killed)"


def describe_silent_node(node: str) -> str:
    return f"all daemons of {node} stopped responding at once: the machine hung, or they were frozen or killed"


def _silent_processes(
    timeline: Timeline, node: str, begin: float, end: float
) -> Iterator[tuple[TimedLine, TimedLine | None]]:
    """Yield the last line of each process that did not exit cleanly, and the first line of its successor, if any."""
    for daemon in DAEMON_LABELS:
        moments = timeline.by_daemon.get((node, daemon), [])
        for one, other in pairwise([*moments, None]):
            if one is not None and begin <= one.at < end and _has_stopped_responding(timeline, one, other, end):
                yield one, other


def _has_stopped_responding(timeline: Timeline, one: TimedLine, other: TimedLine | None, end: float) -> bool:
    run = timeline.run_by_line[one.line.place]
    if (other is not None and timeline.run_by_line[other.line.place] is run) or has_exited_cleanly(timeline, one.line):
        return False
    if other is not None and other.at < end:
        return True
    if one.line.daemon == "watchdog":  # without requests it writes no lines
        others = [timeline.by_daemon.get((one.line.node, daemon), []) for daemon in ("lrm", "crm")]
        if any(one.at + SIMULTANEOUS_S < moment.at < end for moments in others for moment in moments):
            return False
    return end - one.at > silence_limit_s(timeline, one)


def silence_limit_s(timeline: Timeline, moment: TimedLine) -> float:
    """Return how long a healthy process may write no line."""
    timing = _timing_at(timeline, moment)
    return 2 * timing.heartbeat_s + timing.call_timeout_s + timing.max_call_s


def has_exited_cleanly(timeline: Timeline, line: Line) -> bool:
    """Return whether the process exited in a final state, or, as a multiplexer, without clients."""
    lines = [other for other in timeline.run_by_line[line.place].lines if other.row.startswith(f"{line.daemon}.")]
    if not lines:
        return line.daemon == "watchdog"
    state = TABLES[line.daemon].states_by_name.get(lines[-1].fields["to"])
    return bool(state and (state.final or (line.daemon == "watchdog" and state.name == "closed")))


def _power_losses(timeline: Timeline, node: str, begin: float, end: float) -> Iterator[FailedAssumption]:
    for moment in timeline.node_ends(node):
        event = moment.line.fields["event"]
        if begin <= moment.at <= end and event != "watchdog_reset":
            by_daemon = [timeline.by_daemon.get((node, daemon), []) for daemon in ("lrm", "crm")]
            lasts = [last for moments in by_daemon if (last := timeline.last_before(moments, moment.at))]
            if lasts and all(has_exited_cleanly(timeline, last.line) for last in lasts):
                yield FailedAssumption(
                    FailureKind.SHUTDOWN, moment.at, f"{node} was shut down cleanly", (moment.line.place,)
                )
            else:
                alternative = ", or its init process died" if event == "node_died" else " or was switched off"
                text = f"{node} lost its power{alternative} ({event})"
                yield FailedAssumption(FailureKind.POWER, moment.at, text, (moment.line.place,))
