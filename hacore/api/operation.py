"""Requests that the daemons carry out later, and waiting for them."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from hacore.api.arguments import check_arguments
from hacore.api.goals import Goal, Progress, command_progress
from hacore.api.store_access import StoreConnection, read, update
from hacore.documents.schema import COMMANDS, Command, Commands, commands_of
from hacore.documents.validation import leave_out_invalid
from hacore.errors import OperationFailedError, WaitTimeoutError
from hacore.explain.conditions import Condition
from hacore.linux.clock import now_s, time_of_day_s
from hacore.manager import commands
from hacore.protocol.requests import Snapshot, Unavailable

READ_INTERVAL_S = 3.0
"""The store is read at least this often, because only a call shows that it, or one of its members, has failed."""
POLL_INTERVAL_S = 0.05


@check_arguments
@dataclass(frozen=True)
class Operation:
    """A request that is in the store. The daemons carry it out, whether or not the caller waits."""

    _cluster: StoreConnection = field(repr=False)
    _goal: Goal = field(repr=False)
    _timeout_advice: str = field(repr=False)
    warnings: tuple[Condition, ...] = ()
    command: Command | None = None
    """The entry in the master's queue; None if the request has changed the configuration directly."""

    def progress(self) -> Progress:
        """Return the current progress, without waiting."""
        return self._goal(read(self._cluster.store))

    def wait(self, timeout_s: float) -> None:
        """Return when the request has had its effect, even if the store has failed to answer meanwhile.

        Raises OperationFailedError if the master has refused the request or a node has failed to carry it out, and
        WaitTimeoutError after ``timeout_s``. A timeout cancels nothing, so the caller may wait again.
        """
        progress = follow(self._cluster, self._goal, timeout_s)
        if progress.done is False:
            raise OperationFailedError(f"not done: {progress.text}")
        if not progress.done:
            raise WaitTimeoutError(f"not done after {timeout_s:g} s: {progress.text}; {self._timeout_advice}")


def queue_command(cluster: StoreConnection, make_command: Callable[[Snapshot], str], goal: Goal) -> Operation:
    """Queue the command that ``make_command`` builds from the documents."""

    def change(snapshot: Snapshot) -> Commands:
        return commands.append(commands_of(snapshot), make_command(snapshot), time_of_day_s())

    queued = update(cluster.store, COMMANDS, change).queue[-1]
    advice = "the command remains in effect; see `hacore status`"
    return Operation(cluster, partial(command_progress, queued.id, goal), advice, command=queued)


def follow(cluster: StoreConnection, goal: Goal, timeout_s: float) -> Progress:
    """Report the progress until it can no longer change, for up to ``timeout_s``. Returns the last progress."""
    deadline_s = now_s() + timeout_s
    shown = ""
    while True:
        seen = cluster.store.read(("",))
        if isinstance(seen, Unavailable):
            progress, since = Progress(f"the store does not answer: {seen.reason}"), 0
        else:
            progress, since = goal(leave_out_invalid(seen)), seen.revision
        if progress.text not in {shown, ""}:
            cluster.on_progress(progress.text)
        shown = progress.text
        if progress.done is not None or now_s() >= deadline_s:
            return progress
        until_s = min(deadline_s, now_s() + READ_INTERVAL_S)
        while now_s() < until_s and not cluster.store.has_changed(since, ("",)):
            time.sleep(POLL_INTERVAL_S)
