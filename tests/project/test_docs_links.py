"""Each link in a Markdown file leads somewhere, and so does each page that a message, help text or comment names."""

import re
from collections import Counter
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

from tests.project.doc_pages import PAGE_NAME
from tests.support.processes import read_output
from tests.support.repository import ROOT

FENCED_BLOCK = re.compile(r"^ *```.*?^ *```", re.MULTILINE | re.DOTALL)
CODE_SPAN = re.compile(r"`[^`\n]*`")
LINK_TARGET = re.compile(r'(?:]\(|^\[[^]\n]+]: +|\b(?:src|href)=")(?![a-z]+:)([^\s)"]+)', re.MULTILINE)

MENTION = re.compile(
    rf"""(?:["'](?P<heading>[A-Z][^"'\n]*)\\?["'][\s#]+(?:in|of)[\s#]+)?
    (?P<page>{PAGE_NAME})
    (?:\#(?P<anchor>[a-z0-9][\w-]*(?=[^\w-]|$)) | \#(?P<chapter>[A-Z][^"\n]*)(?="))?""",
    re.VERBOSE,
)
"""A page, with a quoted heading before it, or with an anchor or a chapter after it, as doc_commands takes that."""
GAP_BETWEEN_LITERALS = re.compile(r"""["']\n +f?["']""")
WRITTEN_BY_PROGRAMS = re.compile(r"build/|tla/|TABLE/|diagrams-")
INSTALLED_DIRECTORY = re.compile(r"^(?:usr/share/doc|share)/hacore/")
HAVE_INVENTED_PAGES = {"test_docs_links.py", "test_diagrams.py"}


@cache
def list_files() -> list[Path]:
    """Return the files of the checkout, including new ones."""
    names = read_output("git", "-C", ROOT, "ls-files", "--cached", "--others", "--exclude-standard").splitlines()
    return [ROOT / name for name in names if (ROOT / name).is_file()]


@cache
def list_pages() -> list[Path]:
    return [file for file in list_files() if file.suffix == ".md"]


@cache
def list_headings(page: Path) -> list[str]:
    return re.findall(r"^#+ (.*)", FENCED_BLOCK.sub("", page.read_text()), re.MULTILINE)


def list_anchors(page: Path) -> Iterator[str]:
    """Yield the anchors that GitHub gives to the headings. It numbers those that repeat an earlier one."""
    counts: Counter[str] = Counter()
    for heading in list_headings(page):
        anchor = re.sub(r"]\(.*?\)|[^\w -]", "", heading.lower()).replace(" ", "-")
        yield f"{anchor}-{counts[anchor]}" if counts[anchor] else anchor
        counts[anchor] += 1


def find_dead_links(page: Path) -> Iterator[str]:
    prose = CODE_SPAN.sub("", FENCED_BLOCK.sub("", page.read_text()))
    for link in LINK_TARGET.findall(prose):
        path, _, anchor = link.partition("#")
        target = page.parent / (path or page.name)
        if not target.exists() or (anchor and anchor not in list_anchors(target)):
            yield link


def has_section(page: Path, mention: re.Match[str]) -> bool:
    """Whether the page has the section that is mentioned, if any. A quotation may omit the last words of a heading."""
    headings = list_headings(page)
    if mention["anchor"] and mention["anchor"] not in list_anchors(page):
        return False
    if mention["chapter"] and mention["chapter"] not in headings:
        return False
    return not mention["heading"] or any(re.match(rf"{re.escape(mention['heading'])}\b", text) for text in headings)


def find_dead_mentions(text: str) -> Iterator[str]:
    """Yield the mentions that fit no page. A mention may omit the first directories of the page's path."""
    for mention in MENTION.finditer(GAP_BETWEEN_LITERALS.sub("", text)):
        if WRITTEN_BY_PROGRAMS.match(mention["page"]):
            continue
        name = INSTALLED_DIRECTORY.sub("", mention["page"])
        pages = [page for page in list_pages() if page.as_posix().endswith(f"/{name}")]
        if not any(has_section(page, mention) for page in pages):
            yield mention[0]


def test_links_lead_to_files_and_headings() -> None:
    dead = [f"{page.relative_to(ROOT)}: {link}" for page in list_pages() for link in find_dead_links(page)]
    assert not dead, "\n".join(dead)


def test_pages_and_headings_that_other_files_name_exist() -> None:
    dead = [
        f"{file.relative_to(ROOT)}: {mention}"
        for file in list_files()
        if file.suffix != ".md" and file.name not in HAVE_INVENTED_PAGES
        for mention in find_dead_mentions(file.read_text(errors="replace"))
    ]
    assert not dead, "\n".join(dead)


def test_dead_links_are_found(tmp_path: Path) -> None:
    page = tmp_path / "page.md"
    alive = "[a](page.md) [b](#1-a-step) [c](page.md#1-a-step-1) [d](https://example.org) `[e](code)`"
    dead = "[f](gone.md) [g](#1-a-step-2) [h](page.md#comment) ![i](gone.svg)\n\n[j]: lost.md"
    page.write_text(f"## 1. A `step`\n## 1. A step\n```\n# comment\n```\n{alive}\n{dead}\n")
    assert list(find_dead_links(page)) == ["gone.md", "#1-a-step-2", "page.md#comment", "gone.svg", "lost.md"]


@pytest.mark.parametrize(
    ("text", "is_dead"),
    [
        ("see docs/install.md#etcd.", False),
        ('see "Removal" in docs/install.md', False),
        ('read("install.md#Three nodes")', False),
        ("see docs/gone.md", True),
        ("see docs/howto/install.md", True),
        ("see docs/install.md#etc.", True),
        ('see "Remov" in docs/install.md', True),
        ("""'see "Gone" in '\n    f"docs/install.md\"""", True),
        ('read("install.md#Three")', True),
    ],
)
def test_dead_mentions_are_found(text: str, is_dead: bool) -> None:
    assert bool(list(find_dead_mentions(text))) == is_dead
