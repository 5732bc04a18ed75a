"""Replay a process run: daemons are deterministic, so with the recorded answers they must make the recorded requests.

A new daemon of the same kind gets each recorded answer, and its next request must match the next line. This finds every
changed, missing or inserted line that affects what the daemon did afterwards. The multiplexer cannot be replayed,
because its reads of the clock are not recorded: see :mod:`hacore_lab.trace_check.conformance`.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Generator, Iterator
from itertools import takewhile
from textwrap import shorten
from typing import Any

import msgspec

from hacore.core.daemons.base import Daemon
from hacore.core.daemons.crm import Crm
from hacore.core.daemons.lrm import Lrm
from hacore.core.daemons.worker import Worker
from hacore.core.protocol.properties import REPLAY
from hacore.core.protocol.requests import EXIT_NOTICE, HANG_NOTICE, PROGRESS_NOTICE, Job, Outcome, Request
from hacore.node.trace.format import request_fields
from hacore_lab.table_stepper import use_table_stepper
from hacore_lab.trace_check.decoding import as_recorded, decode_answer
from hacore_lab.trace_check.reader import Line, ProcessRun, TraceProblem

_HOST_EVENTS = ("operation_failed", "member_start", "member_stop")
"""Beginnings of the events that drivers emit, not daemons."""
_NOTICES = frozenset({EXIT_NOTICE, HANG_NOTICE, PROGRESS_NOTICE})

DAEMON_CLASSES: dict[str, type[Crm] | type[Lrm]] = {"crm": Crm, "lrm": Lrm}
ENVELOPE_KEYS = frozenset({"t", "node", "daemon", "worker", "request_id", "answer"})
RequestGenerator = Generator[Request[Any], Any, Any]
MAX_SHOWN_CHARS = 300
"""Longer requests are shortened in messages."""


def replay(process_run: ProcessRun) -> Iterator[TraceProblem]:
    """Yield the first line at which the recorded daemon differs from the replayed one, and the same for each worker."""
    if process_run.has_start and process_run.timing and process_run.daemon in DAEMON_CLASSES:
        yield from _Replay(process_run).run()


class _Replay:
    def __init__(self, process_run: ProcessRun) -> None:
        self.process_run = process_run
        self.jobs: dict[tuple[str, str], deque[Job]] = defaultdict(deque)
        self.lines_ahead = iter(process_run.lines)
        self.workers: dict[tuple[str, str], _ReplayedProcess] = {}
        self.outcomes: Counter[tuple[object, ...]] = Counter()
        self.ignored: set[tuple[str, str]] = set()
        """Workers that are no longer checked."""
        self._expect_workers()

    def _expect_workers(self) -> None:
        """Forget all workers, and collect the jobs up to the next kill of all workers.

        A worker's first line may come before the line that records its start.
        """
        for memory in (self.jobs, self.workers, self.outcomes):
            memory.clear()
        for line in takewhile(lambda line: not line.is_verified_kill, self.lines_ahead):
            if line.request == "Spawn":
                job = msgspec.convert(line.fields["job"], Job)
                self.jobs[job.sid, job.request_id].append(job)

    def run(self) -> Iterator[TraceProblem]:
        assert self.process_run.timing is not None
        daemon = _ReplayedProcess(
            _run_rounds(
                use_table_stepper(
                    DAEMON_CLASSES[self.process_run.daemon](self.process_run.node, self.process_run.timing)
                )
            )
        )
        for line in self.process_run.lines:
            if "begin" in line.fields or str(line.fields.get("event")).startswith(_HOST_EVENTS):
                continue
            if line.worker is not None:
                yield from self._check_worker(line, line.worker)
                continue
            problem = daemon.check_line(line)
            if problem:
                yield problem
                return
            if line.request == "CollectOutcomes":
                yield from self._check_outcomes(line)
            elif line.is_verified_kill:
                self._expect_workers()

    def _follows_unfinished_spawn(self, line: Line) -> bool:
        """Whether the LRM ended between starting a worker and recording that, before this line of a worker."""
        is_later = False
        for other in reversed(self.process_run.lines):
            if other.worker is None:
                return is_later and (str(other.fields.get("row")).endswith(".spawn") or other.request == "Spawn")
            is_later |= other is line
        return False

    def _check_worker(self, line: Line, worker: tuple[str, str]) -> Iterator[TraceProblem]:
        if worker in self.ignored:
            return
        if worker not in self.workers:
            if not self.jobs[worker]:
                self.ignored.add(worker)
                if self._follows_unfinished_spawn(line):
                    return
                yield TraceProblem.at(
                    REPLAY, f"a worker for {worker[0]}, request {worker[1]}, that the LRM did not start", line
                )
                return
            self.workers[worker] = _ReplayedProcess(
                use_table_stepper(Worker(self.process_run.node, self.jobs[worker].popleft())).work()
            )
        one = self.workers[worker]
        problem = one.check_line(line)
        if problem:
            self.ignored.add(worker)
            yield problem
        elif one.result is not None:
            self.outcomes[_select_own_fields(one.result)] += 1
            del self.workers[worker]

    def _check_outcomes(self, line: Line) -> Iterator[TraceProblem]:
        for outcome in decode_answer("CollectOutcomes", line.fields["answer"]):
            if self.outcomes[own := _select_own_fields(outcome)]:
                self.outcomes[own] -= 1
            elif (outcome.sid, outcome.request_id) in self.workers and outcome.code == "unknown":
                del self.workers[outcome.sid, outcome.request_id]  # its host reported this for it
            elif self.jobs[outcome.sid, outcome.request_id] and outcome.code == "unknown":
                self.jobs[outcome.sid, outcome.request_id].popleft()  # the same, before its first request was answered
            elif (outcome.sid, outcome.request_id) not in self.ignored and outcome.code not in _NOTICES:
                yield TraceProblem.at(
                    REPLAY,
                    f"no worker had the outcome {outcome.code} for {outcome.sid}, request {outcome.request_id}",
                    line,
                )


class _ReplayedProcess:
    """A replayed daemon or worker, compared with the trace line by line."""

    def __init__(self, requests: RequestGenerator) -> None:
        self.requests = requests
        self.result: Any = None
        self.next_request = next(requests, None)

    def check_line(self, line: Line) -> TraceProblem | None:
        """Compare the line with the next request, and continue with the recorded answer."""
        if self.next_request is None:
            return TraceProblem.at(REPLAY, "a line after the end of the replayed process", line)
        expected = as_recorded(request_fields(self.next_request))
        recorded = {key: value for key, value in line.fields.items() if key not in ENVELOPE_KEYS}
        if expected != recorded:
            wanted, found = (shorten(str(fields), MAX_SHOWN_CHARS) for fields in (expected, recorded))
            return TraceProblem.at(REPLAY, f"a replay would write {wanted}, not {found}", line)
        try:
            answer = decode_answer(expected.get("request", ""), line.fields.get("answer"))
            self.next_request = self.requests.send(answer)
        except StopIteration as end:
            self.next_request, self.result = None, end.value
        except (msgspec.ValidationError, TypeError, ValueError, AttributeError, KeyError) as problem:
            return TraceProblem.at(REPLAY, f"an invalid answer: {problem}", line)
        return None


def _run_rounds(daemon: Daemon) -> RequestGenerator:
    while (yield from daemon.run_round()) is not None:
        pass


def _select_own_fields(it: Outcome) -> tuple[object, ...]:
    """Return the fields of an outcome that its worker decides. The host adds the others."""
    return it.request_id, it.sid, it.code, it.started, it.failed_member, it.is_absent, it.busy, it.side_effects
