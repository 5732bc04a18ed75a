"""Run through the replica table. A device's writes wait for :func:`claim`, so this module imports little."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import cached_property

from hacore.documents.replicas import ReplicaReport, describe_obstacle, explain_foreign_use, read_current, record_key
from hacore.documents.schema import STATUS
from hacore.drivers.stores import Store, StoreError
from hacore.errors import RefusedError
from hacore.protocol import replica as protocol
from hacore.protocol.requests import Committed, Snapshot, Unavailable
from hacore.protocol.shared_names import GRANTED, QUORATE
from hacore.protocol.table import Action, Fact

RETRY_S = 0.5


class ReplicaRun:
    """One run through the table. ``purpose`` is FOR_START or FOR_CLAIM; a check has none, and needs ``inspect``."""

    def __init__(
        self,
        store: Store,
        node: str,
        name: str,
        purpose: Fact | None = None,
        inspect: Callable[[], ReplicaReport | None] = lambda: None,
    ) -> None:
        self.store, self.node, self.name, self.purpose, self._inspect = store, node, name, purpose, inspect
        self.seen = Snapshot({}, 0)
        self.current: list[str] | None = None
        """The nodes that the record names."""
        self.problem = ""
        """Why the store has not answered, or has not confirmed the transaction."""
        self._noted: list[str] = []
        self._revisions: dict[Fact, dict[str, int]] = {}

    def run(self) -> str:
        """Return the final state. Raises what ``inspect`` raises."""
        answer = _call(lambda: self.store.read((record_key(self.name), STATUS)))
        if isinstance(answer, Snapshot):
            self.seen, self.current = answer, read_current(answer, self.name)
        else:
            self.problem = f"the store did not answer: {answer}"
        state = protocol.REPLICA.initial
        while protocol.REPLICA.by_state[state]:
            row = protocol.REPLICA.find_row(state, lambda fact: bool(FACTS[fact](self)))
            for action in row.do:
                ACTIONS[action](self, row.given)
            state = row.target
        return state

    def explain(self) -> str:
        """Return why a start or a claim has not reached ``done``."""
        obstacle = describe_obstacle(self.name, self.current, self.node)
        return self.problem or obstacle or explain_foreign_use(self.seen, self.name, self.node)

    @cached_property
    def device(self) -> ReplicaReport | None:
        """Inspected when the first fact needs it, which is after the read."""
        return self._inspect()

    def list_good_disks(self) -> list[str]:
        report = self.device
        peers = {*report.nodes} - {self.node} if report and report.is_peer_current else set()
        return sorted(peers | {self.node} if report and report.is_current else peers)

    def remember_record(self, _: tuple[Fact, ...]) -> None:
        keys = {protocol.RECORD_UNCHANGED: record_key(self.name), protocol.ASSIGNMENT_UNCHANGED: STATUS}
        self._revisions = {fact: {key: self.seen[key].revision} for fact, key in keys.items()}

    def note_disks(self, _: tuple[Fact, ...]) -> None:
        self._noted = self.list_good_disks()

    def write(self, current: list[str], given: tuple[Fact, ...]) -> None:
        checks = {key: revision for fact in given for key, revision in self._revisions[fact].items()}
        answer = _call(lambda: self.store.transact(checks, {record_key(self.name): {"current": current}}))
        if isinstance(answer, Committed):
            self.current = current
        else:
            self.problem = f"the store did not confirm the record of {self.name}: {answer}"


def _call(call: Callable[[], object]) -> object:
    """Return the store's answer, or the reason why there is none."""
    try:
        answer = call()
    except StoreError as problem:
        return str(problem)
    return answer.reason if isinstance(answer, Unavailable) else answer


FACTS: dict[Fact, Callable[[ReplicaRun], object]] = {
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
ACTIONS: dict[Action, Callable[[ReplicaRun, tuple[Fact, ...]], None]] = {
    protocol.REMEMBER_RECORD: ReplicaRun.remember_record,
    protocol.NOTE_DISKS: ReplicaRun.note_disks,
    protocol.RECORD_DISKS: lambda run, given: run.write(run._noted, given),
    protocol.CLAIM: lambda run, given: run.write([run.node], given),
}


def claim(store: Store, node: str, name: str, on_wait: Callable[[str], object]) -> None:
    """Make the node's replica the only current one. Raises RefusedError.

    Without a decision this never returns, because the device does not ask again by itself.
    ``on_wait`` gets each new reason.
    """
    reason = ""
    while (state := (run := ReplicaRun(store, node, name, protocol.FOR_CLAIM)).run()) == "again":
        if reason != (reason := run.explain()):
            on_wait(reason)
        time.sleep(RETRY_S)
    if state != "done":
        raise RefusedError(run.explain())
