"""Decodes what a command prints with --json, and checks what holds for all commands."""

import json
from typing import TypeVar

import msgspec
from click.testing import CliRunner, Result

from hacore.admin.cli import main
from hacore.admin.cli.json_output import ErrorAnswer, ErrorKind, ErrorReport

T = TypeVar("T")

EXIT_CODES = {ErrorKind.USAGE: 2, ErrorKind.INCOMPLETE: 3}
"""The other kinds have 1, unless the command defines its own codes."""


def decode_answer(result: Result, kind: type[T], exit_code: int = 0) -> T:
    """Return the one object on stdout. It must have an error with this exit code, or none for 0."""
    assert result.exit_code == exit_code, result.output
    assert json.loads(result.stdout).get("error", {"exit_code": 0})["exit_code"] == exit_code
    return msgspec.json.decode(result.stdout, type=kind)


def ask(kind: type[T], exit_code: int, *words: object) -> T:
    """Run a command that needs no cluster with --json, and return its answer."""
    return decode_answer(CliRunner().invoke(main, [*map(str, words), "--json"]), kind, exit_code)


def decode_error(result: Result) -> ErrorReport:
    """Return the error of a command that has failed. Its kind must agree with the exit code."""
    error = msgspec.json.decode(result.stdout, type=ErrorAnswer).error
    assert result.exit_code == error.exit_code == EXIT_CODES.get(error.kind, 1), result.output
    assert error.message
    return error
