"""Sphinx reads all pages without a warning. tests/project/test_docs_links.py checks their links without Sphinx."""

import sys
from pathlib import Path

import pytest

from tests.support.processes import try_command

ROOT = Path(__file__).parents[2]


def test_website_is_built_without_warnings(tmp_path: Path) -> None:
    pytest.importorskip("furo", reason="the documentation is built with hacore[docs]")
    sphinx = [sys.executable, "-m", "sphinx", "-q", "-b", "dummy", "-c", "docs", ".", str(tmp_path)]
    committed_only = ["-D", "exclude_patterns=docs/generated,.*,build"]  # as readers of the repository see it
    result = try_command(*sphinx, *committed_only, cwd=ROOT)
    assert result.stderr == ""
