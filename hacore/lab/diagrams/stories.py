"""Common sequences of rows, each drawn as one small diagram: a column per actor, and time from top to bottom.

A story only chooses rows, and describes them in a sentence. States, guards and effects come from the tables, and a test
finds the rows of each story, in this order, in a simulated run.
"""

from __future__ import annotations

from typing import NamedTuple


class Step(NamedTuple):
    """A row that fires. ``actor`` is the heading of its column."""

    actor: str
    row: str
    sentence: str


class Story(NamedTuple):
    """``name`` is part of the file names. Columns are in the order of their first steps."""

    name: str
    title: str
    steps: tuple[Step, ...]


def _list_steps(*steps: tuple[str, str, str]) -> tuple[Step, ...]:
    return tuple(Step(*step) for step in steps)


_SERVICE, _MASTER = "the service's record", "the master"
_LOST_LRM, _LRM = "the LRM of the lost node", "the LRM of the node"
_SOURCE, _TARGET = "a worker on the old node", "a worker on the new node"

STORIES = (
    Story(
        "failover",
        "Failover: a node is cut off from the network",
        _list_steps(
            (_LOST_LRM, "lrm.active.unconfirmed", "The store does not confirm the renewal of the node's lock."),
            (_SERVICE, "service.started.lost", "The node has been silent for too long, and is marked for fencing."),
            (_LOST_LRM, "lrm.lost.give_up", "The lease ends, so the LRM kills its services, or the node is reset."),
            (_MASTER, "crm.master.fence", "The lock has expired. It outlives every service of the node."),
            (_MASTER, "crm.master.take_agent_lock", "The master takes the lock, unless it was renewed meanwhile."),
            (_SERVICE, "service.fence.fenced", "The master holds the lock, so the service has ended."),
            (_SERVICE, "service.recovery.start", "Another node is chosen, and its LRM starts the service."),
        ),
    ),
    Story(
        "update",
        "Update: the daemons restart while the services run",
        _list_steps(
            (_LRM, "lrm.active.set_mode_restart", "The LRM asks the master to freeze its services."),
            (_SERVICE, "service.started.freeze", "The service runs on, but is neither moved nor recovered."),
            (_LRM, "lrm.active.exit_frozen", "All services are frozen, so the watchdog may be closed."),
            (_LRM, "lrm.active.exit", "The LRM releases its lock, and exits."),
            ("the new LRM", "lrm.wait.granted", "The new version has armed the watchdog, and taken the lock."),
            (_SERVICE, "service.freeze.thaw", "The LRM reports that it guards the node, so the freeze ends."),
        ),
    ),
    Story(
        "move",
        "Move: an operator relocates a service",
        _list_steps(
            (_SERVICE, "service.started.relocate", "The master records the target."),
            (_SOURCE, "worker.begin.hand_over", "The service is stopped on its old node."),
            (_SOURCE, "worker.stopping.done", "The stop has succeeded, and a check finds nothing of the service."),
            (_SERVICE, "service.relocate.done", "Only after that report does the service get its new node."),
            (_TARGET, "worker.begin.start", "The service is started there."),
            (_TARGET, "worker.starting.up", "A check shows that it runs."),
        ),
    ),
    Story(
        "failed_start",
        "Failed start: a service cannot start on its node",
        _list_steps(
            (_SOURCE, "worker.begin.start", "The service is started, for the last of its tries on this node."),
            (_SOURCE, "worker.starting.undo", "The start has failed. A part may run, so the service is stopped."),
            (_SOURCE, "worker.undoing.failed", "Nothing of the service is left, and the failure is reported."),
            (_SERVICE, "service.started.start_elsewhere", "The master chooses a node that has not been tried."),
            (_SERVICE, "service.relocate.done", "The old node has confirmed that the service does not run there."),
            (_TARGET, "worker.begin.start", "The service is started there."),
            (_TARGET, "worker.starting.up", "A check shows that it runs."),
        ),
    ),
)
