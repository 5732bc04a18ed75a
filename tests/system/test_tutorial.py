"""Types docs/tutorial.md on a local cluster, and compares the output with that on the page."""

import re
from difflib import unified_diff
from pathlib import Path

import pytest

from tests.support.needs import needs
from tools import tutorial

pytestmark = [needs("bash", "curl"), pytest.mark.slow, pytest.mark.timed, pytest.mark.timeout(600)]


def normalise(lines: list[str]) -> list[str]:
    """Return the words without their numbers, because times and the choice among equal nodes differ between runs."""
    text = re.sub(r"\d[\d.]*", "N", " ".join(" ".join(lines).split()))
    return text.replace("attempt follows", "attempt in N s").split()


def test_output_is_that_on_the_page(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """After a wanted change, run `python -m tools.tutorial`."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(tutorial, "DIRECTORY", tmp_path / "hacore-cluster")
    lines = tutorial.PAGE.read_text().splitlines()
    seen = tutorial.follow(lines, tmp_path / "log")
    assert normalise(seen) == normalise(lines), "\n".join(unified_diff(lines, seen, lineterm=""))
