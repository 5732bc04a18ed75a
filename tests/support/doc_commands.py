"""The commands of a page in docs/: each section's heading, and below it the blocks that are indented by four spaces."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

DOCS = Path(__file__).parents[2] / "docs"


def split_at_headings(text: str, marker: str) -> dict[str, str]:
    """Return the text below each heading of one level."""
    sections = re.split(f"^{marker} ", text, flags=re.MULTILINE)[1:]
    return {heading: body for heading, _, body in (section.partition("\n") for section in sections)}


def read_sections(guide: str | Path) -> Iterator[tuple[str, list[str]]]:
    """Yield the headings of a guide, each with its blocks.

    ``guide`` is a page in docs/, such as "recipes/files.md", or its chapter, such as "recipes/postgresql.md#On DRBD".
    Steps that only a test needs are in its directory, and ``guide`` is then their absolute path.
    """
    page, _, chapter = (guide, "", "") if isinstance(guide, Path) else guide.partition("#")
    sections = split_at_headings((DOCS / page).read_text(), "##")
    if chapter:
        sections = split_at_headings(sections[chapter], "###")
    for heading, text in sections.items():
        blocks = re.findall(r"(?:^    .*\n|^\n(?=    ))+", text, re.MULTILINE)
        yield heading, [re.sub(r"^    ", "", block, flags=re.MULTILINE).strip() for block in blocks]


def read_steps(guide: str | Path, names: Mapping[str, str], skipped: Collection[str] = ()) -> Iterator[tuple[str, str]]:
    """Yield the place, such as "on each machine", and the script of each numbered section, with ``names`` replaced.

    Sections whose heading has one of the words ``skipped`` are left out.
    """
    for heading, blocks in read_sections(guide):
        if heading[0].isdigit() and not any(word in heading for word in skipped):
            script = "\n".join(blocks)
            for name, own in names.items():
                script = script.replace(name, own)
            yield heading.rpartition(", ")[2], script


def accept_import_differences(script: str) -> str:
    """Return a script that continues if ``hacore import`` lists things to do, but not if a service lacks protection."""
    return re.sub(r"^hacore import .*", r"\g<0> || [ $? = 3 ]", script, flags=re.MULTILINE)
