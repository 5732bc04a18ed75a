"""Generate docs/reference/assumptions.md from the proof's assumptions and from tests/assumptions.toml.

``python -m tools.pages.assumptions`` writes the page.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import msgspec

from hacore_lab.diagrams.render import markdown_table
from model_check.proof.theorem import ASSUMPTIONS

ROOT = Path(__file__).parents[2]
SECTIONS_PATH = ROOT / "tests/assumptions.toml"
PAGE_PATH = ROOT / "docs/reference/assumptions.md"
HEADER = """\
<!-- Generated from tests/assumptions.toml and the proof by `make pages`; do not edit. -->
# Assumptions and their tests

[The proof](../protocol.md#what-is-proved) rests on assumptions, which can fail on real machines. This page quotes each
assumption as `hacore protocol prove` prints it, and lists the known ways in which it fails. hacore has a *guard* where
it detects or prevents such a failure. [Risks](../risks.md) explains what to do about the cases without one.

To run one of the tests, use `pytest -m "" -k NAME`. `hacore cluster timing --verbose` explains the names that end in
`_s`, and the [glossary](../concepts.md#glossary) has the other terms.
"""


class Case(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One way in which an assumption fails, what hacore does then, and the tests or mutants that show it."""

    fault: str
    response: str
    tests: tuple[str, ...] = ()
    mutants: tuple[str, ...] = ()


class Section(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The explanation of one assumption, in Markdown, and its cases."""

    explanation: str
    cases: tuple[Case, ...]


def read_sections() -> dict[str, Section]:
    """Return the declared sections by their headings, in the order of the page."""
    return msgspec.toml.decode(SECTIONS_PATH.read_bytes(), type=dict[str, Section])


def render_page() -> str:
    lines = [HEADER]
    for heading, section in read_sections().items():
        lines.extend(_render_section(heading, section))
    return "\n".join(lines)


def _render_section(heading: str, section: Section) -> Iterator[str]:
    yield f"## {heading}\n"
    if heading in ASSUMPTIONS:
        yield f"> {ASSUMPTIONS[heading]}\n"
    yield f"{section.explanation.strip()}\n"
    rows = [(_join_lines(case.fault), _join_lines(case.response), _format_tests(case)) for case in section.cases]
    yield from markdown_table(("in practice", "what hacore does", "tests"), rows)


def _join_lines(text: str) -> str:
    return " ".join(text.split())


def _format_tests(case: Case) -> str:
    tests = [f"`{name}`" for name in case.tests]
    mutants = [f"in the model: `hacore protocol mutants {name}`" for name in case.mutants]
    return ", ".join(tests + mutants) or "none"


if __name__ == "__main__":
    PAGE_PATH.write_text(render_page(), encoding="utf8")
