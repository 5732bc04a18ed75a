"""A release has its notes, and its tables as the baseline for upgrades."""

import re

from hacore import __version__
from model_check.checks.table_loader import load_tables
from tests.support.repository import ROOT


def test_last_release_has_notes_and_tables() -> None:
    headings = re.findall(r"^## \[(.*?)\]", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    releases = [heading for heading in headings if heading != "Unreleased"]
    assert headings[0] == ("Unreleased" if ".dev" in __version__ else __version__.partition("+")[0])
    assert {path.stem for path in (ROOT / "spec" / "releases").iterdir()} == {releases[0]}
    assert load_tables(ROOT / "spec" / "releases" / f"{releases[0]}.json")
