"""Reasons for tests in which only the text matters."""

from hacore.core.protocol.reasons import Cause, Reason


def make_reason(text: str) -> Reason:
    return Reason(Cause.OTHER, "", text)
