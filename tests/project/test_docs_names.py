"""The commands, options and files that the pages name exist, and the overviews name every package."""

import re
from collections.abc import Iterator
from pathlib import Path
from textwrap import dedent, indent

import click
import pytest

import hacore
from hacore.admin.cli import main
from tests.project.doc_pages import for_each_page
from tests.support.repository import ROOT

COMMAND = re.compile(r"(?:`|^    (?:\$ )?)hacore (?:-C \S+ )?([a-z][^`\n]*)", re.MULTILINE)
END_OF_COMMAND = re.compile(r" -- | #|[|;&>]")
QUOTED = re.compile(r"\".*?\"|'.*?'")
PATH = re.compile(r"`((?:hacore|hacore_lab|model_check|tests|tools|benchmarks|packaging|spec)/[\w./-]*)(?:`|::)")


def find_unknown_words(line: str) -> Iterator[str]:
    """Yield the subcommands and options of a command line that do not exist."""
    command: click.Command = main
    own_words = END_OF_COMMAND.split(QUOTED.sub("TEXT", line))[0]
    for word in own_words.split():
        ctx = click.Context(command)
        if word.startswith("--"):
            options = {name for option in command.get_params(ctx) for name in (*option.opts, *option.secondary_opts)}
            if word not in options:
                yield word
        elif isinstance(command, click.Group) and word.islower():
            subcommand = command.get_command(ctx, word)
            if subcommand is None:
                yield word
                return
            command = subcommand


def test_unknown_words_are_found() -> None:
    assert list(find_unknown_words("cluster rule x --apart --apert # --comment")) == ["--apert"]
    assert list(find_unknown_words("node ad x")) == ["ad"]


@for_each_page
def test_commands_and_options_exist(page: Path) -> None:
    lines = COMMAND.findall(page.read_text().replace("\\\n", " "))
    unknown = [(word, line) for line in lines for word in find_unknown_words(line)]
    assert unknown == []


@for_each_page
def test_files_exist(page: Path) -> None:
    assert [path for path in PATH.findall(page.read_text()) if not (ROOT / path).exists()] == []


def test_overview_names_every_package() -> None:
    packages = {path.parent.name for path in ROOT.glob("hacore/*/__init__.py")}
    assert set(re.findall(r"^    (\w+)  ", hacore.__doc__ or "", re.MULTILINE)) == packages


def test_architecture_shows_the_size_of_each_part() -> None:
    """The sizes may be off by a tenth, so that the page need not change with each commit."""
    rows = re.findall(r"^\| \**`([\w/]+)`\** \| ([\d,]+) \|", (ROOT / "hacore/README.md").read_text(), re.MULTILINE)
    parents = ("hacore", "hacore/core", "hacore/node", "hacore/admin", "hacore_lab")
    packages = [file.parent for parent in parents for file in ROOT.glob(f"{parent}/*/__init__.py")]
    lines = {
        str(part.relative_to(ROOT)): sum(file.read_text().count("\n") for file in part.rglob("*.py"))
        for part in (*packages, ROOT / "hacore_lab", ROOT / "model_check")
    }
    assert {part: int(size.replace(",", "")) for part, size in rows} == pytest.approx(lines, rel=0.1, abs=100)


def test_example_of_a_new_warning_is_real_code() -> None:
    """Each block of code stands, with any indentation, in a file that the section names."""
    section = (ROOT / "hacore/README.md").read_text().partition("\n## A new warning\n")[2].partition("\n## ")[0]
    sources = [(ROOT / path).read_text() for path in PATH.findall(section) if path.endswith(".py")]
    blocks = re.findall(r"```python\n(.*?\n) *```", section, re.DOTALL)
    assert blocks
    for block in blocks:
        forms = ["\n" + indent(dedent(block), " " * width) for width in range(0, 20, 4)]
        assert any(form in source for form in forms for source in sources), block
