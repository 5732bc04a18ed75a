"""What the command lines of all benchmarks share: ``--json``, with the same rules as in hacore's commands."""

from __future__ import annotations

import sys
import traceback
from argparse import ArgumentParser, ArgumentTypeError, Namespace, RawDescriptionHelpFormatter
from collections.abc import Callable

from hacore.admin.cli.json_output import ErrorKind, ErrorReport, JsonOutput, describe_error


def make_parser(description: str | None) -> ArgumentParser:
    parser = ArgumentParser(description=description, formatter_class=RawDescriptionHelpFormatter)
    parser.add_argument("--json", action="store_true", help="answer in JSON, and print the text on stderr")
    return parser


def parse_count(text: str) -> int:
    if int(text) < 1:
        raise ArgumentTypeError("must be at least 1")
    return int(text)


def run_benchmark(parser: ArgumentParser, measure: Callable[[Namespace, JsonOutput], int]) -> int:
    """Parse the command line, measure, and return the exit code.

    ``measure`` prints its text, sets the output's ``answer``, and returns the exit code. If it sets the answer early,
    an interrupted run still reports what it has measured.
    """
    output = JsonOutput(sys.argv[1:])
    try:
        options = parser.parse_args()
        if options.json:
            output.begin()
        error = describe_error(SystemExit(measure(options, output)))
    except SystemExit as end:  # argparse has printed its help, or a mistake
        error = ErrorReport(ErrorKind.USAGE, 2, parser.format_usage().strip()) if end.code else None
    except (Exception, KeyboardInterrupt) as problem:
        traceback.print_exc()
        kind = ErrorKind.ABORTED if isinstance(problem, KeyboardInterrupt) else ErrorKind.FAILED
        error = ErrorReport(kind, 1, repr(problem))
    output.finish(error)
    return error.exit_code if error else 0
