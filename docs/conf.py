"""Sphinx: the searchable site that `make docs` builds from the Markdown files, which are written for GitHub."""

import inspect
import posixpath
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
include_patterns += ["hacore/README.md", "hacore_lab/README.md", "model_check/README.md", "tests/README.md"]
root_doc = "README"
html_theme = "furo"
html_title = "hacore"
myst_heading_anchors = 4
default_role = "code"  # for `commands` in help texts
smartquotes = False  # they would turn --option into a dash


def list_sections() -> dict[str, list[str]]:
    """Return the pages that docs/README.md lists, by the heading that they get in the sidebar."""
    sections: dict[str, list[str]] = {"Overview": ["/docs/README"]}
    part = heading = "Overview"
    index = (ROOT / "docs/README.md").read_text()
    for line in index[index.index("## ") :].splitlines():
        if line.startswith("### "):
            heading = f"{part}: {line.removeprefix('### ')}"
        elif line.startswith("## "):
            part = heading = line.removeprefix("## ")
        for page in re.findall(r"\]\(([^):]+)\.md\)", line):
            sections.setdefault(heading, []).append(posixpath.normpath(f"/docs/{page}"))
    return sections


def add_navigation(_app: Any, page: str, text: list[str]) -> None:
    """Add the tables of contents that make up the sidebar. Sphinx warns of a page that is in none of them."""
    if page == root_doc:
        for heading, pages in list_sections().items():
            text[0] += "\n".join(["", "```{toctree}", ":hidden:", f':caption: "{heading}"', "", *pages, "```", ""])
    elif page == "diagrams/README":
        text[0] += "\n".join(["", "```{toctree}", ":hidden:", ":glob:", "", "*/README", "```", ""])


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
