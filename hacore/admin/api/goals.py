"""What a request waits for: its goal is reached, or it has a first obstacle.

A goal yields its obstacles, and only the first one is computed. It raises OperationFailedError once it cannot be
reached any more. A goal only selects the services that are not ready; why they are not is taken from the findings.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from enum import StrEnum, auto
from typing import TypeAlias

from msgspec import Struct

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.stop_findings import check_stop_waits
from hacore.core.documents.checks import STARTING
from hacore.core.errors import OperationFailedError
from hacore.core.findings.codes import Finding, WarningCode

STILL_REQUESTED = "The request remains in effect."
JOB_STATES = frozenset({"started", "request_stop", "request_start_balance", "migrate", "relocate"})
"""The states in which a node starts, stops or moves the service."""


class ObstacleKind(StrEnum):
    """How long it is worth waiting for an obstacle."""

    STEP = auto()
    """The cluster takes the next step by itself."""
    WORK = auto()
    """A node is working on it. The service's own timeouts limit how long that takes."""
    BLOCKAGE = auto()
    """It ends within seconds, or else not without an operator."""


class Obstacle(Struct, frozen=True):
    """The findings for which a request waits."""

    kind: ObstacleKind
    findings: Sequence[Finding]
    sequel: str = STILL_REQUESTED
    """The sentence about what becomes of the request if the command gives up waiting."""

    def __str__(self) -> str:
        if self.kind is ObstacleKind.BLOCKAGE:
            return explain_findings(self.findings)
        return "; ".join(finding.reason for finding in self.findings)


class Progress(Struct, frozen=True):
    """The progress of a request. ``done`` is True after success, False after failure, and None until then."""

    text: str
    done: bool | None = None


Obstacles: TypeAlias = Iterator[Obstacle | str]
"""A step that no finding describes, such as the wait for the master's next round, is only a text."""
Goal: TypeAlias = Callable[[ClusterView], Obstacles]
"""Bind the other arguments of a function with ``partial``. An obstacle "" is awaited, but not reported."""


def check_goal(goal: Goal, view: ClusterView) -> Progress:
    """Return whether the goal is reached, or else its first obstacle or its failure."""
    try:
        obstacle = next(goal(view), None)
    except OperationFailedError as problem:
        return Progress(str(problem), done=False)
    return Progress("", done=True) if obstacle is None else Progress(str(obstacle))


def reach_all(goals: Sequence[Goal], view: ClusterView) -> Obstacles:
    """Wait for one goal after the other."""
    for goal in goals:
        yield from goal(view)


def _find_obstacles(view: ClusterView, sid: str) -> list[Finding]:
    from hacore.admin.explain.findings import find_obstacles  # a command that does not wait starts faster without it

    return find_obstacles(view, sid)


def describe_wait(view: ClusterView, sid: str) -> Obstacle:
    """Return the state of a service that is not as requested, and the reasons."""
    service = view.services[sid]
    findings = _find_obstacles(view, sid) or [WarningCode.STEP_PENDING(sid, f"waiting for {sid}")]
    is_unfinished = service.outcome is None or service.health == STARTING or service.restart == "requested"
    is_working = is_unfinished and service.state in JOB_STATES and view.can_work(service.node)
    if service.target and is_working:  # a move that has begun needs no further node
        return Obstacle(ObstacleKind.WORK, findings)
    if blocking := [_prefer_advised(finding, findings) for finding in findings if finding.code.traits.is_blocking]:
        return Obstacle(ObstacleKind.BLOCKAGE, list(dict.fromkeys(blocking)))
    if "unknown" in service.found.values():
        return describe_blockage(view, sid)
    is_awaiting_work = sid in view.manager.services and any(check_stop_waits(view, sid))
    return Obstacle(ObstacleKind.WORK if is_working or is_awaiting_work else ObstacleKind.STEP, findings)


def _prefer_advised(finding: Finding, others: Iterable[Finding]) -> Finding:
    """Return the finding, or one that has the same cause and also a remedy."""
    return next((other for other in others if other.remedy and finding.repeats_cause_of(other)), finding)


def describe_blockage(view: ClusterView, sid: str) -> Obstacle:
    """Return all reasons of a service that does not get on without an operator."""
    findings = _find_obstacles(view, sid)
    causes = [finding for finding in findings if finding.code is not WarningCode.IN_TRANSITION]
    return Obstacle(ObstacleKind.BLOCKAGE, causes or findings)


def explain_findings(findings: Iterable[Finding]) -> str:
    """Return the reasons and remedies in one line, without the countdowns."""
    return "; ".join(text for finding in findings for text in (finding.reason, finding.remedy) if text)


def make_failure(view: ClusterView, sid: str) -> OperationFailedError:
    """Return the error for a service that waits for an operator, as in the state error, with the remedies."""
    text = str(describe_blockage(view, sid))
    record = view.manager.services.get(sid)
    is_given_up = record is not None and (record.state == "error" or record.is_move_held)
    return OperationFailedError(text if is_given_up else f"{text}. {STILL_REQUESTED}")


def process_command(command: int, view: ClusterView) -> Obstacles:
    """Wait until the master has taken a command. It leaves the queue in the transaction that writes its effect."""
    if any(queued.id == command for queued in view.commands):
        yield "the cluster has not taken up the request yet"
    for refusal in view.manager.refusals:
        if refusal.id == command:
            raise OperationFailedError(f"the cluster has refused the request: {refusal.reason}")
