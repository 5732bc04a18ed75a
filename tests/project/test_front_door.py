"""What a newcomer sees first stays short and true: the README, CONTRIBUTING.md, the index, and `make`."""

import re
import subprocess

from tests.project.doc_pages import CODE_READMES
from tests.support.repository import ROOT


def test_readme_begins_with_both_commands_and_the_cluster_file_of_a_site() -> None:
    """`make sites` runs that file. The README leaves out only the comment at its top."""
    site = (ROOT / "docs/examples/sites/postgresql.toml").read_text().partition("\n\n")[2]
    first_screen = "".join((ROOT / "README.md").read_text().splitlines(keepends=True)[:36])
    assert f"```toml\n{site}```" in first_screen
    assert re.findall(r"^    make (\w+)", first_screen, re.MULTILINE) == ["run", "test"]


def test_contributing_is_read_in_five_minutes() -> None:
    assert len((ROOT / "CONTRIBUTING.md").read_text().split()) <= 1000, "move the details to docs/contributing/"


def test_index_lists_each_page_once() -> None:
    """docs/conf.py makes the website's sidebar of that list."""
    index = ROOT / "docs/README.md"
    listed = [(index.parent / link).resolve() for link in re.findall(r"]\(([^):]+\.md)\)", index.read_text())]
    pages = {*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), ROOT / "diagrams/README.md", ROOT / "spec/README.md"}
    pages |= set(CODE_READMES)
    assert sorted(listed) == sorted(pages - {ROOT / "README.md", index})


def test_make_lists_few_targets() -> None:
    listing = subprocess.check_output(["make"], cwd=ROOT, text=True)
    listed = re.findall(r"^  make (\S+)", listing, re.MULTILINE)
    assert {"run", "test"} <= set(listed)
    assert len(listed) <= 8


def test_one_page_describes_all_targets() -> None:
    targets = re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE)
    described = re.findall(r"`make ([a-z-]+)`", (ROOT / "docs/contributing/make-targets.md").read_text())
    assert set(described) == set(targets), "update docs/contributing/make-targets.md"
