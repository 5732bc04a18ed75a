"""`make table-edits`, one table at a time."""

import sys
from pathlib import Path

import pytest

from hacore.core.protocol.catalog import TABLES
from tests.support.processes import run_command
from tests.support.repository import ROOT

pytestmark = pytest.mark.search


@pytest.mark.parametrize("table", TABLES)
def test_check_passes_no_harmful_edit(table: str, tmp_path: Path) -> None:
    options = ("--only-harmful", f"--directory={tmp_path}")
    run_command(sys.executable, "-m", "tools.table_edits", *options, f"{table}.", cwd=ROOT)
