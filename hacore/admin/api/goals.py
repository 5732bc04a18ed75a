"""What a request waits for: its goal is reached, or it has a first obstacle.

A goal yields its obstacles, and only the first one is computed. It raises OperationFailedError once it cannot be
reached any more. A goal only selects the services that are not ready; why they are not is taken from the findings.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TypeAlias

from msgspec import Struct

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.findings import find_obstacles
from hacore.admin.explain.stop_findings import check_stop_waits
from hacore.core.documents.checks import STARTING
from hacore.core.errors import OperationFailedError
from hacore.core.findings.codes import Finding, WarningCode

STILL_REQUESTED = "The request remains in effect."
BLOCKING_CODES = frozenset(
    {
        WarningCode.DECISIONS_BLOCKED,
        WarningCode.HOLD_MISSING,
        WarningCode.NO_ROOM,
        WarningCode.NO_SUITABLE_NODE,
        WarningCode.NODE_UNSUITABLE,
        WarningCode.SERVICE_CONFLICT,
        WarningCode.SERVICE_ERROR,
        WarningCode.SERVICE_LOCKED,
        WarningCode.SERVICE_UNREADABLE,
        WarningCode.SIDE_EFFECT,
        WarningCode.WAITS_FOR_NODE,
    }
)
"""The findings that end within seconds, or else not without an operator."""
JOB_STATES = frozenset({"started", "request_stop", "request_start_balance", "migrate", "relocate"})
"""The states in which a node starts, stops or moves the service."""


class Work(str):
    """An obstacle on which a node is working. The service's own timeouts limit how long that takes."""

    __slots__ = ()


class Blockage(str):
    """An obstacle with one of BLOCKING_CODES."""

    __slots__ = ()


class Progress(Struct, frozen=True):
    """The progress of a request. ``done`` is True after success, False after failure, and None until then."""

    text: str
    done: bool | None = None


Obstacles: TypeAlias = Iterator[str]
Goal: TypeAlias = Callable[[ClusterView], Obstacles]
"""Bind the other arguments of a function with ``partial``. An obstacle "" is awaited, but not reported."""


def check_goal(goal: Goal, view: ClusterView) -> Progress:
    """Return whether the goal is reached, or else its first obstacle or its failure."""
    try:
        obstacle = next(goal(view), None)
    except OperationFailedError as problem:
        return Progress(str(problem), done=False)
    return Progress("", done=True) if obstacle is None else Progress(obstacle)


def reach_all(goals: Sequence[Goal], view: ClusterView) -> Obstacles:
    """Wait for one goal after the other."""
    for goal in goals:
        yield from goal(view)


def describe_wait(view: ClusterView, sid: str) -> str:
    """Return the state of a service that is not as requested, and the reasons; as Work or a Blockage if it is one."""
    obstacles, service = find_obstacles(view, sid), view.services[sid]
    text = "; ".join(obstacle.reason for obstacle in obstacles) or f"waiting for {sid}"
    is_unfinished = service.outcome is None or service.health == STARTING or service.restart == "requested"
    is_working = is_unfinished and service.state in JOB_STATES and view.can_work(service.node)
    if service.target and is_working:  # a move that has begun needs no further node
        return Work(text)
    # Of the findings with one cause, only the one with a remedy is stated.
    advised = {it.cause: it for it in obstacles if it.cause and it.remedy}
    if blocking := dict.fromkeys(advised.get(it.cause, it) for it in obstacles if it.code in BLOCKING_CODES):
        return Blockage(explain_findings(blocking))
    if "unknown" in service.found.values():
        return Blockage(explain_obstacles(view, sid))
    is_awaiting_work = sid in view.manager.services and any(check_stop_waits(view, sid))
    return Work(text) if is_working or is_awaiting_work else text


def explain_obstacles(view: ClusterView, sid: str) -> str:
    obstacles = find_obstacles(view, sid)
    causes = [it for it in obstacles if it.code is not WarningCode.IN_TRANSITION] or obstacles
    return explain_findings(causes)


def explain_findings(findings: Iterable[Finding]) -> str:
    """Return the reasons and remedies in one line, without the countdowns."""
    return "; ".join(text for it in findings for text in (it.reason, it.remedy) if text)


def make_failure(view: ClusterView, sid: str) -> OperationFailedError:
    """Return the error for a service that waits for an operator, as in the state error, with the remedies."""
    text = explain_obstacles(view, sid)
    return OperationFailedError(text if view.services[sid].state == "error" else f"{text}. {STILL_REQUESTED}")


def process_command(command: int, view: ClusterView) -> Obstacles:
    """Wait until the master has taken a command. It leaves the queue in the transaction that writes its effect."""
    if any(queued.id == command for queued in view.commands):
        yield "the cluster has not taken up the request yet"
    for refusal in view.manager.refusals:
        if refusal.id == command:
            raise OperationFailedError(f"the cluster has refused the request: {refusal.reason}")
