"""Follow the example in docs/protocol.md: save its files, run its commands, and compare the output that it quotes."""

import re
from collections.abc import Callable
from pathlib import Path

from tests.support.processes import run_command
from tests.support.repository import ROOT

PAGE = (ROOT / "docs/protocol.md").read_text().partition("\n## Check your own idea\n")[2]


def save_files(directory: Path) -> None:
    for name, code in re.findall(r"Save this as\s+`(\S+)`.*?```python\n(.*?)```", PAGE, re.DOTALL):
        (directory / name).write_text(code)


def follow_commands(run: Callable[[str, int], str], directory: Path) -> None:
    """``run`` gets the words after `hacore`, and the exit code that the page states; it returns the output."""
    steps = re.findall(r"```sh\n([^`]*?)hacore ([^\n]+)\n```(.*?)```text\n(.*?)```", PAGE, re.DOTALL)
    assert len(steps) == 4
    for preparation, words, prose, quoted in steps:
        run_command("sh", "-ec", preparation, cwd=directory)
        stated = re.search(r"exits with (\d+)", prose)
        output = " ".join(run(words, int(stated[1]) if stated else 0).split())
        for line in quoted.splitlines():
            assert line in output
