"""The errors that hacore reports to operators and to programs that use its API.

Every layer derives its own errors from these, so that no layer has to translate them.
"""

from collections.abc import Collection
from typing import Self

OUTAGE_ADVICE = "if that lasts, run `hacore doctor`"
"""Ends the messages about a store that does not answer."""


class HacoreError(Exception):
    """The base class. Each message names the subject, the problem and, if there is one, the command that helps."""

    _subject: str | None = None
    _without_subject = ""

    @classmethod
    def about(cls, subject: str, text: str) -> Self:
        """Return the error with the message ``SUBJECT: TEXT``."""
        error = cls(f"{subject}: {text}")
        error._subject = subject
        error._without_subject = text
        return error

    def describe(self, named: Collection[object]) -> str:
        """Return the message, without a leading subject that the caller has ``named`` already."""
        return self._without_subject if self._subject in named else str(self)


class InvalidInputError(HacoreError, ValueError):
    """An argument, a file or a document is malformed, or has an unsafe value."""


class ArgumentError(InvalidInputError):
    """An argument has the wrong form, or does not go with the others. The command line shows it as a usage error."""


class NotFoundError(HacoreError, LookupError):
    """There is no such service, node, rule, fence device or document."""


class RefusedError(HacoreError):
    """The state of the cluster does not allow the request."""


class OperationFailedError(HacoreError):
    """A request was accepted, but did not have the intended result."""


class WaitTimeoutError(HacoreError):
    """An operation was not done in time. It was not cancelled, and may still succeed."""


class UpdateIncompleteError(OperationFailedError):
    """A package update was started, but did not finish cleanly."""


class StoreError(HacoreError):
    """The store cannot be used. The message is one line, and says what to do."""

    def __init__(self, problem: str = "", advice: str = "") -> None:
        super().__init__(f"{problem}; {advice}" if advice else problem)
        self.problem = problem
        """The message without its advice, which may not hold for a command of several steps."""


class IncompatibleVersionError(StoreError):
    """This version of hacore is too old for the store, or too new for a node that uses it."""


class StoreUnavailableError(StoreError):
    """The store did not answer, or is contended. The message states whether a change may have been written."""
