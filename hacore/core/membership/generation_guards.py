"""When a node compares generations: before its daemons start, at a reload, and while its CRM runs.

A *notice* is a message with a generation, which the nodes of a recovered or restored store send to the lost machines.
Only daemons with a lower generation answer it. :mod:`hacore.core.membership.generations` has what a machine remembers.
Sockets and threads are left to :mod:`hacore.node.runtime.generation_watch`.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from hacore.core.documents.generation import GENERATION_KEY, LOST_MACHINES, LostMachine, generation_of, is_missing
from hacore.core.errors import HacoreError
from hacore.core.membership import generations
from hacore.core.membership.etcd_member import read_generation
from hacore.core.membership.machine_requests import MachineRequest
from hacore.core.protocol.requests import RequestGenerator
from hacore.core.protocol.store_requests import Snapshot, Transact

NOTICE_INTERVAL_S = 1.0
"""Shorter than the time for which a node waits after a boot until it registers its machine."""
RECORD_TIMEOUT_S = 5.0
"""For how long the reset of an outdated machine waits for its disk."""


class ReadAnyStore(MachineRequest[Snapshot], frozen=True):
    """The documents with this prefix, from the first endpoint in hacore.toml that answers. Raises a HacoreError."""

    prefix: str


class SendNotices(MachineRequest[list[str]], frozen=True):
    """Send the generation of these documents to their lost machines, and return those that answer."""

    snapshot: Snapshot


class RunLocked(MachineRequest[None], frozen=True):
    """Run the steps with the lock of the member. Raises BlockingIOError if another process has that lock."""

    steps: RequestGenerator[None]


class RunInBackground(MachineRequest[bool], frozen=True):
    """Run the steps, and return whether they have ended in time. They continue after a timeout."""

    steps: RequestGenerator[None]
    timeout_s: float


class StartGuard:
    """Keeps a node's daemons from starting on a store that may be outdated."""

    def __init__(self) -> None:
        self._highest_notice = 0

    def explain_wait(self, notices: Iterable[int]) -> RequestGenerator[str]:
        """Return why the daemons must not start now, or "". ``notices`` have arrived since the last call."""
        self._highest_notice = max([self._highest_notice, *notices])
        try:
            yield from _give_way(self._highest_notice)
            self._highest_notice = 0  # it is on disk now, where a join may replace it
            snapshot = yield from ReadAnyStore("")
            yield from _give_way(generation_of(snapshot).number)
            serving = yield from SendNotices(snapshot)
            if serving:
                return f"waiting for the reset of {', '.join(serving)}, where hacore runs on an outdated store"
            return "; ".join((yield from generations.explain_refusal(snapshot, needs_note=True)) or ())
        except (HacoreError, OSError) as problem:
            return _explain_failure(problem)


def _give_way(number: int) -> RequestGenerator[None]:
    if number > (yield from read_generation()):
        # This must not wait for the lock, because `cluster recover` has it while it waits for this process to end.
        yield from RunLocked(generations.give_up_store(number))


def _explain_failure(problem: Exception) -> str:
    return f"the daemons wait for the store's generation: {problem}; see `hacore status`"


def explain_reload_wait() -> RequestGenerator[str]:
    """Return why running services must not enter the store that answers, or "". Raises a HacoreError without one."""
    # A daemon that reaches a store of another generation finds another boot registered there, and reloads its node.
    snapshot = yield from ReadAnyStore(GENERATION_KEY)
    number = generation_of(snapshot).number
    try:
        if number > (yield from read_generation()):
            yield from _reset_outdated_machine(number)
        return "; ".join((yield from generations.explain_refusal(snapshot, needs_note=False)) or ())
    except OSError as problem:
        return _explain_failure(problem)


def _reset_outdated_machine(number: int) -> RequestGenerator[None]:
    """Record a higher generation, and reset the machine even if its disk stalls. Raises OSError."""
    with suppress(HacoreError, OSError):
        if (yield from RunInBackground(generations.leave_running_store(number), RECORD_TIMEOUT_S)):
            return
    yield from generations.reset_machine()


def watch_lost_machines(snapshot: Snapshot, node: str, powered: Iterable[str]) -> RequestGenerator[Transact | None]:
    """Send the notices, and return the change of this node's report, if any. ``powered``: as the devices report."""
    key = LOST_MACHINES + node
    report: dict[str, LostMachine] = {name: "powered" for name in powered if is_missing(snapshot, name)}
    report |= dict.fromkeys((yield from SendNotices(snapshot)), "serving")
    if report == (snapshot[key].value or {}):
        return None
    return Transact({key: snapshot[key].revision}, {key: report or None})


class NoticeReceiver:
    """Decides what the notices mean for one process run of a CRM."""

    def __init__(self) -> None:
        self._own_generation = self._highest_notice = 0
        self._is_outdated = False

    def load(self) -> RequestGenerator[None]:
        """Read the machine's generation."""
        with suppress(OSError):  # it is read again before a reset
            self._own_generation = yield from read_generation()

    def accept(self, number: int) -> bool:
        """Return whether the notice must be answered, and be followed by :meth:`leave`."""
        # The sender takes silence for a reset, so the answer must not wait for the disk.
        if number <= self._own_generation:
            return False
        self._highest_notice = max(self._highest_notice, number)
        return True

    def leave(self) -> RequestGenerator[None]:
        """Record the higher generation, and reset the machine, which ends its services.

        Raises HacoreError and OSError. The next notice then causes another attempt.
        """
        # If the reset fails, the disk has the new generation already, but these daemons still serve the old one.
        if not self._is_outdated:
            self._own_generation = yield from read_generation()  # `hacore cluster recover` raises it
            self._is_outdated = self._highest_notice > self._own_generation
        if self._is_outdated:
            yield from _reset_outdated_machine(self._highest_notice)
