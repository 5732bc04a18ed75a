"""Runs of the replica table: the code for its facts and actions, and the three occasions on which a node runs it.

Each occasion is a generator of requests: :func:`require_current`, :func:`claim` and :func:`check`. They run beside the
daemons' rounds. A device's writes wait for :func:`claim`, which starts as a new process, so this module imports little.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from itertools import count
from math import inf
from typing import ClassVar

from hacore.core.documents.document_keys import STATUS
from hacore.core.documents.replica_records import (
    ReplicaReport,
    describe_outdated_replica,
    explain_foreign_use,
    read_current,
    record_key,
)
from hacore.core.errors import RefusedError
from hacore.core.protocol.requests import Request, RequestGenerator, ask
from hacore.core.protocol.state_machine import Evaluators, StateMachine, performs, store_checks
from hacore.core.protocol.store_requests import Committed, Read, Snapshot, Transact, Unavailable
from hacore.core.protocol.table import Fact, Table
from hacore.core.protocol.tables import GRANTED, QUORATE
from hacore.core.protocol.tables import replica_table as protocol

RETRY_S = 0.5
START_TRIES = 3
"""One slow answer of the store must not count as a failed start."""


class InspectReplica(Request[ReplicaReport | None], frozen=True):
    """Read the device's view of the replicated data; None if this node has no replica."""


class RepeatClaim(Request[None], frozen=True):
    """Make a device that waits for a claim request another one, unless a claim is in progress."""


class AwaitRetry(Request[None], frozen=True):
    """Wait, because the last run has decided nothing, for this ``reason``."""

    duration_s: float
    reason: str


class ReplicaRun(StateMachine):
    """One run through the table, for the data ``name``. ``purpose`` is FOR_START or FOR_CLAIM; a check has none."""

    table = protocol.REPLICA

    def __init__(self, node: str, name: str, purpose: Fact | None, tables: Mapping[str, Table] | None) -> None:
        super().__init__(tables)
        self.node = node
        self.name = name
        self.purpose = purpose
        self.seen = self._remembered = Snapshot({}, 0)
        self.current: list[str] | None = None
        """The nodes that the record names."""
        self.device: ReplicaReport | None = None
        self.problem = ""
        """Why the store has not answered, or has not confirmed the transaction."""
        self._is_inspected = False
        self._noted: list[str] = []

    def run(self) -> RequestGenerator[None]:
        """Step to a final state."""
        while not self.is_finished:
            yield from self.step()

    def explain(self) -> str:
        """Return why a start or a claim has not reached ``done``."""
        obstacle = describe_outdated_replica(self.name, self.current, self.node)
        return self.problem or obstacle or explain_foreign_use(self.seen, self.name, self.node)

    def read_inputs(self, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        if QUORATE not in facts:
            yield from self.inspect()
            return
        answer = yield from ask(Read((record_key(self.name), STATUS)))
        if isinstance(answer, Snapshot):
            self.seen = answer
            self.current = read_current(answer, self.name)
        else:
            self.problem = f"the store did not answer: {answer.reason}"

    def inspect(self) -> RequestGenerator[None]:
        """Read the device, unless this run has done so."""
        if not self._is_inspected:
            self.device = yield from ask(InspectReplica())
            self._is_inspected = True

    def list_good_disks(self) -> list[str]:
        """Return the nodes whose disks the device regards as up to date."""
        good: set[str] = set()
        if self.device and self.device.is_peer_current:
            good = {*self.device.nodes} - {self.node}
        if self.device and self.device.is_current:
            good.add(self.node)
        return sorted(good)

    evaluators: ClassVar[Evaluators[ReplicaRun]] = {
        QUORATE: lambda run: not run.problem,
        GRANTED: lambda run: not run.problem,
        protocol.FOR_START: lambda run: run.purpose == protocol.FOR_START,
        protocol.FOR_CLAIM: lambda run: run.purpose == protocol.FOR_CLAIM,
        protocol.RECORD_DAMAGED: lambda run: run.current == [],
        protocol.RECORDED_CURRENT: lambda run: run.current is None or run.node in run.current,
        protocol.NEEDED_ELSEWHERE: lambda run: explain_foreign_use(run.seen, run.name, run.node),
        protocol.RECORD_ACCURATE: lambda run: run.current == run.list_good_disks(),
        protocol.PEER_UP_TO_DATE: lambda run: {*run.list_good_disks()} - {run.node},
        protocol.PEER_RECORDED: lambda run: run.current is None or {*run.list_good_disks()} <= {*run.current},
        protocol.DETECTS_LAG: lambda run: run.device and (run.device.is_primary or run.device.is_current),
        protocol.WRITES_HERE: lambda run: run.device and run.device.is_primary and run.device.is_current,
    }

    @store_checks(protocol.RECORD_UNCHANGED)
    def _record_unchanged(self) -> dict[str, int]:
        return {record_key(self.name): self._remembered[record_key(self.name)].revision}

    @store_checks(protocol.ASSIGNMENT_UNCHANGED)
    def _assignment_unchanged(self) -> dict[str, int]:
        return {STATUS: self._remembered[STATUS].revision}

    @performs(protocol.REMEMBER_RECORD)
    def _remember_record(self) -> None:
        self._remembered = self.seen

    @performs(protocol.NOTE_DISKS)
    def _note_disks(self) -> None:
        self._noted = self.list_good_disks()

    @performs(protocol.RECORD_DISKS)
    def _record_disks(self) -> RequestGenerator[None]:
        yield from self._write(self._noted)

    @performs(protocol.CLAIM)
    def _claim(self) -> RequestGenerator[None]:
        yield from self._write([self.node])

    def _write(self, current: list[str]) -> RequestGenerator[None]:
        checks = self.expected_revisions()
        assert checks is not None, "only the store can tell that a document has changed"
        answer = yield from ask(Transact(checks, {record_key(self.name): {"current": current}}))
        if isinstance(answer, Committed):
            self.current = current
        else:
            reason = answer.reason if isinstance(answer, Unavailable) else f"{answer.key} has changed"
            self.problem = f"the store did not confirm the record of {self.name}: {reason}"


def require_current(node: str, name: str, tables: Mapping[str, Table] | None = None) -> RequestGenerator[None]:
    """Raise RefusedError unless the store confirms now that the node may start a service that uses the data."""
    return _require_done(lambda: ReplicaRun(node, name, protocol.FOR_START, tables), START_TRIES)


def claim(node: str, name: str, tables: Mapping[str, Table] | None = None) -> RequestGenerator[None]:
    """Make the node's replica the only current one. Raises RefusedError.

    Without a decision this never returns, because the device does not ask again by itself.
    """
    return _require_done(lambda: ReplicaRun(node, name, protocol.FOR_CLAIM, tables), inf)


def _require_done(make_run: Callable[[], ReplicaRun], max_tries: float) -> RequestGenerator[None]:
    for tries in count(1):
        run = make_run()
        yield from run.run()
        if run.state == "done":
            return
        if run.state == "refused" or tries == max_tries:
            raise RefusedError(run.explain())
        yield AwaitRetry(RETRY_S, run.explain())


def check(node: str, name: str, tables: Mapping[str, Table] | None = None) -> RequestGenerator[ReplicaRun]:
    """Bring the record into line with the device, and return the finished run, which has inspected the device."""
    run = ReplicaRun(node, name, None, tables)
    yield from run.run()
    yield from run.inspect()
    if run.device and run.device.is_suspended and run.current == [node]:  # its claim was refused, or was killed
        yield RepeatClaim()
    return run
