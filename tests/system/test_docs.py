"""All links between pages, to their sections and to files lead somewhere."""

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


def test_links_in_the_documentation_are_valid(tmp_path: Path) -> None:
    pytest.importorskip("furo", reason="the documentation is built with hacore[docs]")
    sphinx = [sys.executable, "-m", "sphinx", "-q", "-b", "dummy", "-c", "docs", ".", str(tmp_path)]
    committed_only = ["-D", "exclude_patterns=docs/generated,.*,build"]  # as readers of the repository see it
    result = subprocess.run([*sphinx, *committed_only], cwd=ROOT, capture_output=True, text=True, check=False)
    assert result.stderr == ""
