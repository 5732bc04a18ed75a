"""The rule that a hold is active where its service runs, and nowhere else.

On the service's node, each probe examines the holds while all parts run:

1. **A hold that was seen since the start, and has ended, is a failure** of the service. So is one container of several.
   Only a one-shot container may end. For the last container of a hold, that needs its engine's record of the end.
2. **A hold that was never seen restarts nothing,** because its name may be wrong. But then no stop would find the real
   thing, so the service stays on its node: see :mod:`hacore.core.documents.unowned`.
3. **An unknown answer has no effect,** except that it is no evidence of life.

:mod:`hacore.core.operations.hold_watch` applies these, and :mod:`hacore.core.operations.searches` covers other nodes.
"""

from __future__ import annotations

from collections.abc import Collection

from msgspec import Struct

from hacore.core.evidence.observations import Unknown
from hacore.core.protocol.service_results import HoldsReport, HoldState


class Activity(Struct, frozen=True):
    """What a node shows of one hold, by *piece*: each container of a project is one, and other holds have only one."""

    active: tuple[str, ...] = ()
    completed: tuple[str, ...] = ()
    """The pieces that have ended as a one-shot container does."""
    crashed: tuple[str, ...] = ()
    """The pieces that have begun since the start of the service, and have ended otherwise, perhaps before any probe."""
    is_pending: bool = False
    """Whether a further piece exists that has not begun yet."""
    finished: tuple[str, ...] = ()
    """The one-shot pieces that are known to have ended by themselves, even if they have been removed since."""


class HoldVerdict(Struct, frozen=True):
    """The state of a hold on the node of its running service."""

    state: HoldState
    seen: tuple[str, ...] | None
    """The pieces that must stay active; None if the hold was never seen."""
    failure: str = ""
    """What has ended, as a clause for operators."""


def judge_hold(name: str, seen: tuple[str, ...] | None, found: Activity | Unknown) -> HoldVerdict:
    """Return the verdict about a hold. ``seen`` is that of the previous verdict since the start of its service."""
    if isinstance(found, Unknown):
        return HoldVerdict(HoldState.UNKNOWN, seen)
    lost = {*(seen or ())}.difference(found.completed, found.finished)
    lost = lost.union(found.crashed).difference(found.active)
    if lost:
        return HoldVerdict(HoldState.ENDED, seen, _describe_loss(name, lost, found))
    if found.active:
        return HoldVerdict(HoldState.ACTIVE, tuple(sorted(found.active)))
    return _judge_inactive(name, seen, found)


def _judge_inactive(name: str, seen: tuple[str, ...] | None, found: Activity) -> HoldVerdict:
    """Return the verdict about a hold of which no piece is active, and none has crashed."""
    if seen is None and not found.finished:
        return HoldVerdict(HoldState.MISSING, None)
    if found.is_pending:  # a server begins only after the one-shot container for which it waits
        return HoldVerdict(HoldState.UNKNOWN, ())
    if {*(seen or ())}.difference(found.finished):  # servers exit with 0, too, as when their engine is restarted
        return HoldVerdict(HoldState.ENDED, seen, _describe_loss(name, (), found))
    return HoldVerdict(HoldState.INTERMITTENT, ())


def list_unseen(declared: Collection[str], report: HoldsReport) -> tuple[str, ...]:
    """Return the holds that a running service was never seen to have. A node of release 0.3.0 reports on none.

    What another node has under such a name is no second copy, because the name may be wrong.
    """
    return tuple(name for name in declared if report.states.get(name, HoldState.MISSING) is HoldState.MISSING)


def _describe_loss(name: str, lost: Collection[str], found: Activity) -> str:
    if found.active:
        return f"it has lost {' and '.join(sorted(lost))} of {name}"
    return f"it has lost {name}"
