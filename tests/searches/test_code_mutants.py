"""`make code-mutants`, one module at a time."""

import sys
import tomllib

import pytest

from tests.support.processes import run_command
from tests.support.repository import ROOT

pytestmark = pytest.mark.search


@pytest.mark.parametrize("module", tomllib.loads((ROOT / "tests/code_mutants.toml").read_text()))
def test_each_mutant_is_caught_or_explained(module: str) -> None:
    run_command("env", "PYTHONHASHSEED=0", sys.executable, "-m", "tools.mutation", module, cwd=ROOT)
