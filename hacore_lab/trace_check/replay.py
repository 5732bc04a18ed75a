"""Replay a process run: daemons are deterministic, so with the recorded answers they must make the recorded requests.

A new daemon of the same kind gets each recorded answer, and its next request must match the next line. This finds every
changed, missing or inserted line that affects what the daemon did afterwards. The multiplexer cannot be replayed,
because its reads of the clock are not recorded: see :mod:`hacore_lab.trace_check.conformance`.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Iterator
from itertools import takewhile
from operator import attrgetter
from textwrap import shorten
from typing import Any

import msgspec

from hacore.core.daemons.base import Daemon
from hacore.core.daemons.crm import Crm
from hacore.core.daemons.lrm import Lrm
from hacore.core.daemons.worker import Worker
from hacore.core.protocol.job_requests import Job, Outcome
from hacore.core.protocol.properties import REPLAY
from hacore.core.protocol.requests import RequestGenerator
from hacore.node.trace.format import request_fields
from hacore_lab.table_stepper import use_table_stepper
from hacore_lab.trace_check.decoding import as_recorded, decode_answer
from hacore_lab.trace_check.reader import Line, LineChecker, ProcessRun, TraceProblem

_HOST_EVENTS = ("operation_failed", "member_start", "member_stop")
"""Beginnings of the events that drivers emit, not daemons."""

DAEMON_CLASSES: dict[str, type[Crm] | type[Lrm]] = {"crm": Crm, "lrm": Lrm}
ENVELOPE_KEYS = frozenset({"t", "node", "daemon", "worker", "request_id", "answer"})
MAX_SHOWN_CHARS = 300
"""Longer requests are shortened in messages."""


def replay(run: ProcessRun) -> Iterator[TraceProblem]:
    """Yield the first line at which the recorded daemon differs from the replayed one, and the same for each worker."""
    if not (run.has_start and run.timing and run.daemon in DAEMON_CLASSES):
        return
    daemon = _ReplayedProcess(_run_rounds(use_table_stepper(DAEMON_CLASSES[run.daemon](run.node, run.timing))))
    workers = _WorkerReplay(run, iter(run.lines))
    workers.expect_jobs()
    for line in run.lines:
        if "begin" in line.fields or line.event.startswith(_HOST_EVENTS):
            continue
        if not line.worker and (problem := daemon.find_difference(line)):
            yield TraceProblem.at(REPLAY, problem, line)
            return
        yield from workers.check(line)


WorkerKey = tuple[str, str]
"""A service and a request id."""


class _WorkerReplay(LineChecker):
    """Replays the workers of an LRM, and compares their outcomes with those that it has collected."""

    run: ProcessRun
    lines_ahead: Iterator[Line]
    ignored: set[WorkerKey] = set()
    """Workers that are no longer checked."""

    def expect_jobs(self) -> None:
        """Forget all workers, and collect the jobs up to the next kill of all workers.

        A worker's first line may come before the line that records its start.
        """
        self.jobs = defaultdict[WorkerKey, deque[Job]](deque)
        self.workers: dict[WorkerKey, _ReplayedProcess] = {}
        self.outcomes = Counter[object]()
        for line in takewhile(lambda line: not line.is_verified_kill, self.lines_ahead):
            if line.request == "Spawn":
                job = msgspec.convert(line["job"], Job)
                self.jobs[job.sid, job.request_id].append(job)

    def follow(self, line: Line) -> None:
        if line.worker:
            if line.worker not in self.ignored:
                self._check_worker(line.worker)
        elif line.request == "CollectOutcomes":
            for outcome in decode_answer(line.request, line["answer"]):
                if isinstance(outcome, Outcome):
                    self._check_outcome(outcome)
        elif line.is_verified_kill:
            self.expect_jobs()

    def _follows_unfinished_spawn(self) -> bool:
        """Whether the LRM ended between starting a worker and recording that, before this line of a worker."""
        for other in reversed(self.run.lines):
            if other.worker is None:
                is_later = self.run.lines.index(other) < self.run.lines.index(self.line)
                return is_later and (other.row.endswith(".spawn") or other.request == "Spawn")
        return False

    def _check_worker(self, key: WorkerKey) -> None:
        if key not in self.workers and self.jobs[key]:
            job = self.jobs[key].popleft()
            self.workers[key] = _ReplayedProcess(use_table_stepper(Worker(self.run.node, job)).work())
        if not (worker := self.workers.get(key)):
            self.ignored.add(key)
            if not self._follows_unfinished_spawn():
                self.report(REPLAY, f"a worker for {key[0]}, request {key[1]}, that the LRM did not start")
        elif problem := worker.find_difference(self.line):
            self.ignored.add(key)
            self.report(REPLAY, problem)
        elif worker.result is not None:
            self.outcomes[_select_own_fields(worker.result)] += 1
            del self.workers[key]

    def _check_outcome(self, outcome: Outcome) -> None:
        key, code = (outcome.sid, outcome.request_id), outcome.code
        if self.outcomes[own := _select_own_fields(outcome)]:
            self.outcomes[own] -= 1
        elif key in self.workers and code == "unknown":
            del self.workers[key]  # its host reported this for it
        elif self.jobs[key] and code == "unknown":
            self.jobs[key].popleft()  # the same, before its first request was answered
        elif key not in self.ignored:
            self.report(REPLAY, f"no worker had the outcome {code} for {outcome.sid}, request {outcome.request_id}")


class _ReplayedProcess:
    """A replayed daemon or worker, compared with the trace line by line."""

    def __init__(self, requests: RequestGenerator[Any]) -> None:
        self.requests = requests
        self.result: Any = None
        self.next_request = next(requests, None)

    def find_difference(self, line: Line) -> str:
        """Compare the line with the next request, and continue with the recorded answer. Returns "" if they match."""
        if self.next_request is None:
            return "a line after the end of the replayed process"
        expected = as_recorded(request_fields(self.next_request))
        recorded = {key: value for key, value in line.fields.items() if key not in ENVELOPE_KEYS}
        if expected != recorded:
            wanted, found = (shorten(str(fields), MAX_SHOWN_CHARS) for fields in (expected, recorded))
            return f"a replay would write {wanted}, not {found}"
        try:
            answer = decode_answer(expected.get("request", ""), line.fields.get("answer"))
            self.next_request = self.requests.send(answer)
        except StopIteration as end:
            self.next_request, self.result = None, end.value
        except (msgspec.ValidationError, TypeError, ValueError, AttributeError, KeyError) as problem:
            return f"an invalid answer: {problem}"
        return ""


def _run_rounds(daemon: Daemon) -> RequestGenerator[None]:
    while (yield from daemon.run_round()) is not None:
        pass


_select_own_fields = attrgetter(
    "request_id", "sid", "code", "started", "failed_member", "is_absent", "busy", "side_effects"
)
"""Returns the fields of an outcome that its worker decides. The host adds the others."""
