"""Golden files: what commands print in a terminal of 80 columns, with one file per command in ``golden/``.

After a wanted change of the output, run the test with HACORE_TEST_UPDATE=1, and read the difference in git.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from difflib import unified_diff
from pathlib import Path

from click.testing import CliRunner

from hacore.admin.api.store_access import connect_store
from hacore.admin.cli import main

COLUMNS = 80
GOLDEN = Path(__file__).with_name("golden")
ERROR_ONLY = (r"(?s)\AUsage:.*?\n\n|\n\nExamples?:.*", "")
"""Leaves out the lines around a usage error."""


class Transcript:
    """Runs commands, and records them with their output. ``directory`` is that of the cluster, shown as DIR."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.lines = directory, list[str]()

    def note(self, situation: str) -> None:
        """Explain the situation of the next commands."""
        self.lines.append(f"# {situation}")

    def run(self, line: str, *varying: tuple[str, str], stdin: str | None = None) -> int:
        """Run ``hacore LINE``, and return its exit code.

        Each of ``varying`` is a pattern in its output, such as a time, and the replacement.
        """
        words = ["-C", str(self.directory), *shlex.split(line.replace("DIR", str(self.directory)))]
        runner = CliRunner(env={"COLUMNS": str(COLUMNS)})
        result = runner.invoke(main, words, stdin, catch_exceptions=False, prog_name="hacore", terminal_width=COLUMNS)
        output = result.output.replace(str(self.directory), "DIR")
        for pattern, replacement in varying:
            output = re.sub(pattern, replacement, output)
        assert [it for it in output.splitlines() if len(it) > COLUMNS] == [], f"hacore {line} is too wide"
        exit_code = [f"[exit code {result.exit_code}]"] if result.exit_code else []
        self.lines += [f"$ hacore {line}", *output.splitlines(), *exit_code, ""]
        return result.exit_code

    def run_each(self, command: str, *arguments: str) -> None:
        """Run a command with each of these arguments. Of a usage error, only the message is recorded."""
        for words in arguments:
            self.run(f"{command} {words}".strip(), ERROR_ONLY)

    def run_refused(self, command: str, *arguments: str) -> None:
        """Run a command with each of these arguments. Each time it must fail, and change nothing in the store."""
        with connect_store(self.directory) as store:
            before = store.read(("",))
            for words in arguments:
                assert self.run(f"{command} {words}".strip(), ERROR_ONLY), words
                assert store.read(("",)) == before, words


@contextmanager
def compare_with_golden(command: str, directory: Path) -> Iterator[Transcript]:
    """Yield a transcript, which must then equal the golden file of the command, such as ``node drain``."""
    transcript, path = Transcript(directory), GOLDEN / f"{command.replace(' ', '-')}.txt"
    yield transcript
    check_golden(path, "\n".join(transcript.lines))


def check_golden(path: Path, text: str) -> None:
    """Fail unless the golden file has this text."""
    if os.environ.get("HACORE_TEST_UPDATE"):
        path.write_text(text)
    changes = "\n".join(unified_diff(path.read_text().split("\n"), text.split("\n"), path.name, lineterm=""))
    assert text == path.read_text(), f"if this is wanted, run the test with HACORE_TEST_UPDATE=1\n{changes}"
