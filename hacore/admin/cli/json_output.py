"""``--json``: stdout has one document, however the command ends.

While such a command runs, its stdout leads to stderr, so that no text and no child process can spoil the document. The
command only sets its answer, which is printed when it has ended, together with its error. So a change whose wait fails
still reports that it was written.
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, redirect_stdout
from enum import StrEnum
from itertools import takewhile
from typing import Any

import click
from msgspec import Struct, to_builtins

from hacore.core import errors

STDOUT, STDERR = 1, 2


class ErrorKind(StrEnum):
    """Why a command has not exited with 0. docs/reference/json.md explains each kind."""

    USAGE = "usage"
    INVALID_INPUT = "invalid_input"
    NOT_FOUND = "not_found"
    REFUSED = "refused"
    ABORTED = "aborted"
    STORE_UNAVAILABLE = "store_unavailable"
    STORE_UNUSABLE = "store_unusable"
    TIMEOUT = "timeout"
    FAILED = "failed"
    INCOMPLETE = "incomplete"
    CHECK_FAILED = "check_failed"
    INTERNAL = "internal"


class ErrorReport(Struct, frozen=True):
    """The field ``error`` of an answer. Only the wording of the message may change."""

    kind: ErrorKind
    exit_code: int
    message: str


class ErrorAnswer(Struct, frozen=True):
    """The answer of a command that has not exited with 0. It may also have the fields of the command's usual answer."""

    error: ErrorReport
    changed: bool | None = None
    """Present if the command has come far enough to determine that."""


class ExitError(click.ClickException):
    """A failure for which the command's help names an exit code of its own."""

    def __init__(self, message: str, kind: ErrorKind, code: int) -> None:
        super().__init__(message)
        self.kind = kind
        self.code = code


_KINDS: dict[type[BaseException], tuple[ErrorKind, int]] = {
    click.UsageError: (ErrorKind.USAGE, 2),
    errors.ArgumentError: (ErrorKind.USAGE, 2),
    errors.InvalidInputError: (ErrorKind.INVALID_INPUT, 1),
    errors.NotFoundError: (ErrorKind.NOT_FOUND, 1),
    errors.RefusedError: (ErrorKind.REFUSED, 1),
    errors.StoreUnavailableError: (ErrorKind.STORE_UNAVAILABLE, 1),
    errors.StoreError: (ErrorKind.STORE_UNUSABLE, 1),
    errors.WaitTimeoutError: (ErrorKind.TIMEOUT, 1),
    errors.UpdateIncompleteError: (ErrorKind.INCOMPLETE, 3),
    errors.HacoreError: (ErrorKind.FAILED, 1),
    click.ClickException: (ErrorKind.FAILED, 1),
    FileNotFoundError: (ErrorKind.NOT_FOUND, 1),
    OSError: (ErrorKind.FAILED, 1),
    click.Abort: (ErrorKind.ABORTED, 1),
    KeyboardInterrupt: (ErrorKind.ABORTED, 1),
}
"""The kind and the exit code for each class of exception. The first class that matches counts."""


def describe_error(problem: BaseException) -> ErrorReport | None:
    """Return the error with which this exception ends a command; None if the command exits with 0."""
    if isinstance(problem, ExitError):
        return ErrorReport(problem.kind, problem.code, problem.message)
    if isinstance(problem, SystemExit | click.exceptions.Exit):
        code = problem.code if isinstance(problem, SystemExit) else problem.exit_code
        message = "the result is negative; the other fields have the details"
        return ErrorReport(ErrorKind.CHECK_FAILED, int(code), message) if code else None
    message = problem.format_message() if isinstance(problem, click.ClickException) else str(problem)
    if isinstance(problem, OSError) and problem.filename is not None:
        message = f"{problem.filename}: {problem.strerror}"
    for exception, (kind, exit_code) in _KINDS.items():
        if isinstance(problem, exception):
            return ErrorReport(kind, exit_code, message or kind.value)
    return ErrorReport(ErrorKind.INTERNAL, 1, repr(problem))


@contextmanager
def _divert_stdout() -> Iterator[None]:
    """Send all that this process and its children write to stdout to stderr instead."""
    with ExitStack() as stack:
        if sys.__stdout__ and sys.__stderr__:  # neither has been closed by the caller
            saved = os.dup(STDOUT)
            stack.callback(os.close, saved)
            stack.callback(os.dup2, saved, STDOUT)
            os.dup2(STDERR, STDOUT)
        stack.enter_context(redirect_stdout(sys.stderr))
        yield


class JsonOutput:
    """The answer of one command line."""

    def __init__(self, words: Sequence[str]) -> None:
        self.is_requested = False
        self.answer: Any = None
        self._is_typed = "--json" in takewhile(lambda word: word != "--", words)
        """For errors that occur before click has parsed the option."""
        self._is_stream = False
        self._diversion = ExitStack()

    def begin(self) -> None:
        """Keep stdout free for the answer."""
        self.is_requested = True
        self._diversion.enter_context(_divert_stdout())

    def print_line(self, entry: object) -> None:
        """Print one entry of a stream. The answer then becomes its last line."""
        self._is_stream = True
        self._diversion.close()
        click.echo(json.dumps(to_builtins(entry)))
        self.begin()

    def finish(self, error: ErrorReport | None) -> None:
        """Print the answer with the error. A bare error has one line, because a stream may have been expected."""
        self._diversion.close()
        answer = to_builtins(self.answer) if self.is_requested else None
        if answer is None:
            if error and (self.is_requested or self._is_typed):
                click.echo(json.dumps({"error": to_builtins(error)}))
            return
        if error and isinstance(answer, dict):  # the lists of 0.3.0 have no place for it
            answer = {**answer, "error": to_builtins(error)}
        click.echo(json.dumps(answer, indent=None if self._is_stream else 2))


def _get_output() -> JsonOutput:
    """Return the output of the present command line, which the outermost group has created."""
    output: JsonOutput = click.get_current_context().meta["json"]
    return output


def _begin(ctx: click.Context, _: click.Parameter, is_given: bool) -> None:
    if is_given and not ctx.resilient_parsing:
        _get_output().begin()


json_option = click.option("--json", is_flag=True, expose_value=False, callback=_begin, help="Answer in JSON.")


def without_json(command: click.Command) -> click.Command:
    """Remove --json from a command that has no answer, such as a server."""
    command.params = [parameter for parameter in command.params if parameter.name != "json"]
    return command


def is_json() -> bool:
    """Whether the present command has got --json."""
    return _get_output().is_requested


def set_answer(answer: object) -> None:
    """Set the document that --json prints when the command has ended. Does nothing without that option."""
    _get_output().answer = answer


def print_json_line(entry: object) -> None:
    """Print one entry of a stream at once, for a command that has got --json."""
    _get_output().print_line(entry)
