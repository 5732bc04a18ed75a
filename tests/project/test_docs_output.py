"""The output that the pages show in a block of the type ``console`` is output that a test has seen.

Each command of such a block must be in a golden file, with the same lines. A line ``...`` stands for omitted lines.
"""

import re
from pathlib import Path

import pytest

from tests.project.doc_pages import for_each_page
from tests.support.repository import ROOT

GOLDEN = "\n".join(path.read_text() for path in sorted(ROOT.glob("tests/**/golden/*.txt")))
BLOCK = re.compile(r"^```console\n(.*?)^```", re.MULTILINE | re.DOTALL)
OMITTED = r"(?:(?![$] ).*\n)*?"
END = r"(?:\[exit code \d+\]\n)?\n*(?:[$#] |\Z)"


def find_unseen_commands(text: str, golden: str = GOLDEN) -> list[str]:
    """Return the commands in the text's console blocks that no golden file has with this output."""
    unseen = []
    for command in re.split(r"^(?=[$] )", "".join(BLOCK.findall(text)), flags=re.MULTILINE):
        lines = command.strip().splitlines()
        pattern = "".join(OMITTED if line.strip() == "..." else re.escape(f"{line}\n") for line in lines)
        if lines and not re.search(f"^{pattern}{END}", golden, re.MULTILINE):
            unseen.append(lines[0])
    return unseen


@pytest.mark.parametrize(
    ("output", "is_seen"),
    [("a\nb\n", True), ("...\nb\n", True), ("a\n", False), ("a\nc\n", False), ("...\nc\n", False)],
)
def test_changed_output_is_found(output: str, is_seen: bool) -> None:
    golden = "$ hacore status\na\nb\n\n$ hacore why\nc\n"
    assert (not find_unseen_commands(f"```console\n$ hacore status\n{output}```", golden)) == is_seen


@for_each_page
def test_output_is_that_of_a_test(page: Path) -> None:
    assert find_unseen_commands(page.read_text()) == []
