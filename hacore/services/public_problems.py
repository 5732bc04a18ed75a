"""Turns an error into the problem that a node publishes, without the secrets of its services."""

from __future__ import annotations

from hacore.core.operations.driver import DisruptiveMoveError, ServiceError
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.service_results import Problem
from hacore.linux.clock import time_of_day_s
from hacore.services import known_secrets


def make_problem(error: BaseException) -> Problem:
    """Return an error that has just occurred, as it is published."""
    reason = error.reason if isinstance(error, ServiceError) else Reason(Cause.OTHER, "", repr(error))
    reason = known_secrets.make_public(reason)
    return Problem(reason, time_of_day_s(), has_interrupted=isinstance(error, DisruptiveMoveError))
