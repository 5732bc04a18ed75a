"""The commands of a page in docs/: each section's heading, and below it the blocks that are indented by four spaces."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path


def read_sections(page: Path) -> Iterator[tuple[str, list[str]]]:
    """The headings of a page, each with its blocks."""
    for section in re.split(r"^## ", page.read_text(), flags=re.MULTILINE)[1:]:
        heading, _, text = section.partition("\n")
        blocks = re.findall(r"(?:^    .*\n|^\n(?=    ))+", text, re.MULTILINE)
        yield heading, [re.sub(r"^    ", "", block, flags=re.MULTILINE).strip() for block in blocks]


def read_steps(guide: str, names: Mapping[str, str], skipped: Collection[str] = ()) -> Iterator[tuple[str, str]]:
    """Yield the place, such as "on each machine", and the script of each numbered section, with ``names`` replaced.

    Sections whose heading has one of the words ``skipped`` are left out.
    """
    for heading, blocks in read_sections(Path(__file__).parents[2] / "docs/howto" / guide):
        if heading[0].isdigit() and not any(word in heading for word in skipped):
            script = "\n".join(blocks)
            for name, own in names.items():
                script = script.replace(name, own)
            yield heading.rpartition(", ")[2], script


def accept_import_differences(script: str) -> str:
    """Return a script that continues if ``hacore import`` lists things to do, but not if a service lacks protection."""
    return re.sub(r"^hacore import .*", r"\g<0> || [ $? = 3 ]", script, flags=re.MULTILINE)
