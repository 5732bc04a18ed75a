"""What a newcomer sees first stays short and true: the README, CONTRIBUTING.md, and the list that `make` prints."""

import re
import subprocess

from tests.support.repository import ROOT


def test_contributing_is_read_in_five_minutes() -> None:
    assert len((ROOT / "CONTRIBUTING.md").read_text().split()) <= 1000, "move the details to docs/contributing/"


def test_make_lists_few_targets() -> None:
    listing = subprocess.check_output(["make"], cwd=ROOT, text=True)
    listed = re.findall(r"^  make (\S+)", listing, re.MULTILINE)
    assert {"run", "test"} <= set(listed)
    assert len(listed) <= 8


def test_one_page_describes_all_targets() -> None:
    targets = re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE)
    described = re.findall(r"`make ([a-z-]+)`", (ROOT / "docs/contributing/make-targets.md").read_text())
    assert set(described) == set(targets), "update docs/contributing/make-targets.md"
