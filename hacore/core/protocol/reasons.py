"""Why a service has failed or waits.

A :class:`Reason` is made once, where the cause is known, and reaches the operator unchanged. Code that must tell
reasons apart reads the code and the subject, and never the text.
"""

from __future__ import annotations

from enum import StrEnum

from hacore.core.protocol.immutable import Immutable


class Cause(StrEnum):
    """The kinds of reason. The values are stored, so a released one keeps its meaning."""

    OTHER = "other"
    """No other code applies, or the report comes from a release with different codes."""

    @classmethod
    def _missing_(cls, _value: object) -> Cause:
        """Return the stand-in for a code of a later release, whose reports must stay readable during an update."""
        return cls.OTHER


class Reason(Immutable, omit_defaults=True):
    """One cause, in parts that each output can select and arrange."""

    code: Cause
    subject: str
    """The service, the part of a group or the check that the cause lies in; "" if the reason names none."""
    text: str
    """What is wrong, as a clause without a leading subject, such as ``exited with status 1``."""
    output: str = ""
    """The last lines that the program has printed."""
    advice: str = ""
    """What the operator can do, as an imperative."""
