"""Why a service has failed or waits.

A :class:`Reason` is made once, where the cause is known, and reaches the operator unchanged. Code that must tell
reasons apart reads the code and the subject, and never the text.
"""

from __future__ import annotations

import re
from enum import StrEnum

from msgspec.structs import replace

from hacore.core.protocol.immutable import Immutable

MAX_REASON_LENGTH = 300
"""How many characters of the text and of the output of a reason are published."""
MAX_ADVICE_LENGTH = 800
"""The same for its advice, which may have several commands. Only all of them together may be safe."""
OUTPUT_LINES = 3

_LOG_STAMP = re.compile(r"\d{4}[-/]\d\d[-/]\d\d|\d\d:\d\d:\d\d([.,]\d+)?|\[\d+\]")
"""The date, time or process id in a line of a log."""
_HINT_OF_MOUNT = "dmesg(1) may have more information"
"""`mount` prints this after the line that has its error."""


class Cause(StrEnum):
    """The kinds of reason. The values are stored, so a released one keeps its meaning."""

    OTHER = "other"
    """No other code applies, or the report comes from a release with different codes."""
    FAILED = "failed"
    """The subject has ended, or was found not to work. Its own output may show why."""
    UNHEALTHY = "unhealthy"
    """The subject has failed its health check."""
    FILE_SYSTEM = "file_system"
    """The subject has failed while a file system with its data was full, read-only or damaged."""
    NODE_FILE_SYSTEM = "node_file_system"
    """The same for a file system that only its node has."""
    REQUESTED = "requested"
    """An operator has requested the stop or the move."""
    CLUSTER_SHUTDOWN = "cluster_shutdown"
    """The whole cluster is shut down."""
    REQUIRED_ENDS = "required_ends"
    """The service requires the subject, which stops or restarts."""
    START_FAILED = "start_failed"
    """The subject is a node on which the start has failed."""
    NODE_SILENT = "node_silent"
    """The subject is a node that has stopped answering."""
    NODE_UPDATE = "node_update"
    """The subject is a node whose packages are updated."""
    NODE_DRAINED = "node_drained"
    """The subject is a node that is being drained."""
    NODE_EVACUATED = "node_evacuated"
    """The subject is a node that is about to be fenced, because a failed service cannot be stopped there."""
    NODE_RESUMED = "node_resumed"
    """The subject is a node whose drain has ended."""
    NODE_NOT_READY = "node_not_ready"
    """The subject is the service's node, which has reported that it lacks something that the service needs."""
    NODE_CHECK_FAILED = "node_check_failed"
    """The subject is a check that the service's node has failed."""
    RULE = "rule"
    """The subject is a rule of placement."""
    REBALANCED = "rebalanced"
    """The master evens out the load."""
    CRASH_PAUSE = "crash_pause"
    """The subject has crashed, and is started again after a pause."""
    RETRY_PAUSE = "retry_pause"
    """A start, stop or move of the subject has failed, and is tried again after a pause."""
    STOP_PAUSE = "stop_pause"
    """The subject could not be stopped, and is left alone during a pause."""
    OTHER_STARTER = "other_starter"
    """Something else than hacore may start the subject."""
    SECOND_COPY = "second_copy"
    """A second copy of the subject is being stopped."""
    AWAITS_SEARCH = "awaits_search"
    """The node must first find out whether the subject runs there."""
    AWAITS_CHECK = "awaits_check"
    """A node check must pass first."""
    AWAITS_START = "awaits_start"
    """The subject, another service, must start first."""
    AWAITS_STOP = "awaits_stop"
    """The subject, another service, must stop first."""
    AWAITS_TARGET = "awaits_target"
    """The subject, the target of a live move, does not guard its services yet."""
    AWAITS_OWNER = "awaits_owner"
    """The subject, another node, still has the service's owner record."""

    @classmethod
    def _missing_(cls, _value: object) -> Cause:
        """Return the stand-in for a code of a later release, whose reports must stay readable during an update."""
        return cls.OTHER


class Reason(Immutable, omit_defaults=True):
    """One cause, in parts that each output can select and arrange."""

    code: Cause
    subject: str
    """The service, part of a group, node, check or rule that the cause lies in; "" if the reason names none."""
    text: str
    """What is wrong, as a clause without a leading subject, such as ``exited with status 1``."""
    output: str = ""
    """The last lines that the program has printed."""
    advice: str = ""
    """What the operator can do, as an imperative."""

    def __str__(self) -> str:
        return self.describe_with_advice()

    def describe(self, named: str = "") -> str:
        """Return the cause and the output in one line. The subject is left out if the sentence has ``named`` it."""
        line = self.text if self.subject in {"", named} else f"{self.subject}: {self.text}"
        output = " | ".join(self.output.splitlines())
        return f"{line}: '{output}'" if output else line

    def describe_with_advice(self, named: str = "") -> str:
        """Return the line of :meth:`describe`, followed by the advice."""
        line = self.describe(named)
        return f"{line}; {self.advice}" if self.advice else line

    def shorten(self) -> Reason:
        """Return the reason in a size, and with characters, that every store accepts. The end of the output is kept."""
        lines = self.output[-MAX_REASON_LENGTH:].splitlines()
        output = "\n".join(map(shorten_reason, lines))
        advice = make_printable(self.advice[:MAX_ADVICE_LENGTH])
        return replace(self, text=shorten_reason(self.text), output=output, advice=advice)


def shorten_reason(text: str) -> str:
    """Return a text that fits into a line and that every store accepts, although it may quote a service's output."""
    return make_printable(text[:MAX_REASON_LENGTH])


def make_printable(text: str) -> str:
    """Replace line breaks, control characters and lone surrogates by spaces."""
    return "".join(character if character.isprintable() else " " for character in text)


def select_last_lines(output: str) -> str:
    """Return the last lines of a program's output that are neither empty nor repeated, for :attr:`Reason.output`."""
    by_message: dict[str, str] = {}
    for padded in reversed(output.split("\n")):
        line = padded.strip()
        if line and not line.startswith(_HINT_OF_MOUNT):
            # A log has the same message from each attempt to start.
            by_message.setdefault(_LOG_STAMP.sub("", line), line)
        if len(by_message) == OUTPUT_LINES:
            break
    return "\n".join(reversed(by_message.values()))
