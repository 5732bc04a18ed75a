"""A release has its notes, and its tables as the baseline for upgrades."""

import re
from pathlib import Path

from hacore import __version__
from hacore.core.protocol.catalog import declared_names
from hacore.core.protocol.table import Action, Fact
from model_check.checks.table_loader import load_tables
from tests.support.repository import ROOT


def test_last_release_has_notes_and_tables() -> None:
    headings = re.findall(r"^## \[(.*?)\]", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    releases = [heading for heading in headings if heading != "Unreleased"]
    assert headings[0] == ("Unreleased" if ".dev" in __version__ else __version__.partition("+")[0])
    assert {path.stem for path in (ROOT / "spec" / "releases").iterdir()} == {releases[0]}
    assert load_tables(ROOT / "spec" / "releases" / f"{releases[0]}.json")


def test_export_with_an_older_wording_has_the_present_sentences(tmp_path: Path) -> None:
    """Otherwise the lint would reject each variant that was exported before a release has reworded a fact."""
    (baseline,) = (ROOT / "spec" / "releases").iterdir()
    older = tmp_path / "mine.json"
    older.write_text(baseline.read_text().replace('"sentence": "', '"sentence": "Formerly: '))
    sentences = {name: name.sentence for name in declared_names()}
    for table in load_tables(older).values():
        names: list[Fact | Action] = [*table.facts, *table.actions]
        assert {name: name.sentence for name in names if name in sentences}.items() <= sentences.items()
