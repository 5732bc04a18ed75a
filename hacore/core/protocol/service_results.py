"""What workers find out about a service. The LRM stores these values in its status."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum

from hacore.core.protocol.immutable import Immutable
from hacore.core.protocol.reasons import Cause, Reason


class Problem(Immutable):
    """Why an operation on a service failed. Decisions depend only on the flags."""

    reason: str
    at_s: float
    """When it failed, by the node's time of day."""
    tries: int = 0
    """How many starts of the same request had failed on that node by then, if more are to follow there."""
    is_cleanup: bool = False
    """Whether the operation was the stop of a service that a probe had found broken."""
    is_lasting: bool = False
    """Whether such stops have been failing for ``STUCK_AFTER_S``. Release 0.3.0 does not report that."""
    is_for_shutdown: bool = False
    """Whether the operation was a stop for the shutdown of the node."""
    has_interrupted: bool = False
    """Whether the operation was a live move during which the service may have stood still."""
    detail: Reason | None = None
    """The parts of ``reason``. Release 0.3.0 reads and writes only that text."""

    def explain(self) -> Reason:
        """Return the reason, also for a report that has only its text."""
        return self.detail or Reason(Cause.OTHER, "", self.reason)


WHOLE = ""
"""Stands for a service itself, in place of a member."""


class RunningAction(Immutable, omit_defaults=True):
    """A start or stop of a part that has not ended yet."""

    kind: str
    """``start`` or ``stop``."""
    began_at_s: float
    """By the node's time of day."""
    limit_s: float | None
    """Its timeout; None if it has none."""
    exceeded_timeout_s: float | None = None
    """For a stop that continues because it is still working: its stop timeout. ``limit_s`` is the part's own then."""


class StopKill(Immutable):
    """The use of force in the stop of a part, by hacore, by systemd or by an engine."""

    part: str
    cause: str
    """A clause that follows "because"."""
    at_s: float
    """By the node's time of day."""


class Health(Immutable, omit_defaults=True):
    """The state of a service or a member that has a health check, or of a member that does not run."""

    state: str
    """One of the states in :mod:`hacore.core.documents.checks`."""
    reason: str = ""
    detail: Reason | None = None
    """The parts of ``reason``, unless that is the result of a check, or a report of release 0.3.0."""
    action: RunningAction | None = None
    """Set only for a slow action."""

    def explain(self) -> Reason:
        """Return the reason, also for a report that has only its text."""
        return self.detail or Reason(Cause.OTHER, "", self.reason)


PACKAGE_UPGRADE = "package upgrade"
"""The operation of a service whose software the node's package manager is changing."""


class Busy(Immutable):
    """A lock on a service by an operation outside hacore, such as a backup."""

    operation: str
    """Its name, such as ``backup``."""
    is_in_progress: bool = True
    """False if the operation has ended, and has left its lock."""
    advice: str = ""
    """How an operator can end such a lock."""
    is_paused: bool = False
    """Whether the operation has stopped or paused the service, although parts of it may exist."""

    @property
    def is_upgrade(self) -> bool:
        return self.operation == PACKAGE_UPGRADE


class HoldState(StrEnum):
    """What a hold is on the node of its running service: see :mod:`hacore.core.evidence.hold_rules`."""

    ACTIVE = "active"
    MISSING = "missing"
    """It was never seen since the start of the service."""
    ENDED = "ended"
    """It was seen, so the service has failed."""
    INTERMITTENT = "intermittent"
    """It need not be active, because it is a one-shot container that has finished, or may belong to a timer's job."""
    UNKNOWN = "unknown"

    @classmethod
    def _missing_(cls, _value: object) -> HoldState:
        """Return the stand-in for a state of a later release."""
        return cls.UNKNOWN


class HoldsReport(Immutable, omit_defaults=True):
    """What a probe has found of the holds of a service."""

    states: Mapping[str, HoldState] = {}
    """Of those that are declared or proposed, while all parts of the service run."""
    is_adopted: bool = False
    """Whether the service was found running, so that no start can still be creating a missing hold."""
    starter: Reason | None = None
    """What else would start an undeclared side effect of its start, such as a restart policy."""

    @property
    def missing(self) -> list[str]:
        return [name for name, state in self.states.items() if state is HoldState.MISSING]


NO_HOLDS = HoldsReport()
