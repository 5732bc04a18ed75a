"""Sphinx: the searchable site that `make docs` builds from the Markdown files, which are written for GitHub."""

import inspect
import re
import shutil
from pathlib import Path
from textwrap import indent
from typing import Any

import click

ROOT = Path(__file__).parents[1]

project = "hacore"
extensions = ["myst_parser", "sphinx_click"]
include_patterns = ["README.md", "CONTRIBUTING.md", "CHANGELOG.md", "SECURITY.md", "docs/**", "diagrams/**", "spec/**"]
root_doc = "README"
html_theme = "furo"
html_title = "hacore"
myst_heading_anchors = 4
default_role = "code"  # for `commands` in help texts
smartquotes = False  # they would turn --option into a dash
suppress_warnings = ["toc.not_included"]


def add_navigation(_app: Any, page: str, text: list[str]) -> None:
    """Give the root page the pages of docs/README.md as its table of contents, by section."""
    if page != root_doc:
        return
    for section in re.split(r"\n(?:## |\*\*)", (ROOT / "docs/README.md").read_text())[1:]:
        heading, _, links = section.partition("\n")
        title = heading.removesuffix("**")
        pages = re.findall(r"\]\(([^):]+)\.md\)", links)
        if not pages:  # a part that only has sections
            continue
        entries = "\n".join(f"/docs/{page}" if not page.startswith("../") else page[2:] for page in pages)
        text[0] += f"\n\n```{{toctree}}\n:hidden:\n:caption: {title}\n\n{entries}\n```\n"


def keep_columns(_: Any, context: click.Context, lines: list[str]) -> None:
    """Show the preformatted paragraphs of a help text as code, because sphinx-click would lose their alignment."""
    lines.clear()
    for paragraph in inspect.cleandoc(context.command.help or "").split("\n\n"):
        code = ".. code-block:: text\n" + indent(paragraph[1:], "   ")
        lines += [*(code if paragraph.startswith("\b") else paragraph).splitlines(), ""]


def add_index(app: Any, error: Exception | None) -> None:
    """Let a web server find the root page."""
    if app.builder.name == "html" and not error:
        shutil.copy(Path(app.outdir, f"{root_doc}.html"), Path(app.outdir, "index.html"))


def setup(app: Any) -> None:
    app.connect("build-finished", add_index)
    app.connect("source-read", add_navigation)
    app.connect("sphinx-click-process-description", keep_columns)
