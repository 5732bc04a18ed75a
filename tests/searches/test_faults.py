"""Simulated days with random faults. Each lap has new seeds."""

import sys

import pytest

from tests.support.processes import run_command

pytestmark = pytest.mark.search

CASES = 50


@pytest.mark.parametrize("number", range(CASES))
def test_day_with_faults(number: int, lap: int) -> None:
    seed = lap * CASES + number
    run_command(sys.executable, "-m", "hacore", "sim", "faults", f"--seed={seed}", "--minutes=1440")
