"""The output that the pages show in a block of the type ``console`` is output that a test has seen.

Each command of such a block must be in a golden file, with the same lines. A line ``...`` stands for omitted lines.
The output of a guide must also have the guide's own names of nodes and services.
"""

import re
from pathlib import Path

import pytest

from hacore.services.registry import BUILT_IN_TYPES
from tests.project.doc_pages import PAGES, for_each_page
from tests.support.repository import ROOT

GOLDEN = "\n".join(path.read_text() for path in sorted(ROOT.glob("tests/**/golden/*.txt")))
BLOCK = re.compile(r"^```console\n(.*?)^```", re.MULTILINE | re.DOTALL)
OMITTED = r"(?:(?![$] ).*\n)*?"
END = r"(?:\[exit code \d+\]\n)?\n*(?:[$#] |\Z)"

GUIDES = [page for page in PAGES if page.parent.name != "reference"]  # the reference has examples of many clusters
NODE_SCHEMES = (r"alpha|beta|gamma|delta", r"node\d+", r"n\d+", r"pve\d+")
"""The ways in which examples name their nodes."""
SERVICE = rf"(?:{'|'.join((*BUILT_IN_TYPES, 'group', 'vm', 'ct', 'mirror'))}):\w[\w-]*"
LINK_TARGET = re.compile(r"]\(.*?\)")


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


def find_names(pattern: str, text: str) -> set[str]:
    return set(re.findall(rf"\b(?:{pattern})\b", text))


def find_foreign_names(page: str) -> set[str]:
    """Return the names in the output that the text lacks, and those of nodes that it mixes with another scheme."""
    output = "".join(BLOCK.findall(page))
    text = LINK_TARGET.sub("", BLOCK.sub("", page))
    foreign = find_names(SERVICE, output) - find_names(SERVICE, text)
    schemes_of_text = {scheme for scheme in NODE_SCHEMES if find_names(scheme, text)}
    for scheme in NODE_SCHEMES:
        foreign |= find_names(scheme, output)
        if schemes_of_text == {scheme}:
            foreign -= find_names(scheme, text)
    return foreign


@pytest.mark.parametrize(
    ("text", "foreign"),
    [
        ("Move `proc:web` to node1.", set()),
        ("Move `unit:postgresql` to beta.", {"proc:web", "node1"}),
        ("Move `proc:web2` to node2, as [above](#node1).", {"proc:web", "node1"}),
        ("Move `proc:web` to beta, which this output calls node1.", {"node1"}),
    ],
)
def test_foreign_names_are_found(text: str, foreign: set[str]) -> None:
    block = "```console\n$ hacore move proc:web node1\nproc:web is running on node1.\n```"
    assert find_foreign_names(f"{text}\n\n{block}") == foreign


@pytest.mark.parametrize("page", GUIDES, ids=lambda page: page.name)
def test_output_has_the_names_of_its_guide(page: Path) -> None:
    assert find_foreign_names(page.read_text()) == set(), "see tests/unit/admin/cli/test_guide_output.py"
