"""Marks that control the check of traces in conftest.py, which takes twice as long as the simulation itself.

The simulator checks the safety properties in any case.
"""

import pytest

_FIXTURE = "traces_of_simulated_runs"

traced_in_long_tests = pytest.mark.parametrize(
    _FIXTURE,
    [
        pytest.param(False, id="untraced", marks=pytest.mark.retraced),
        pytest.param(True, id="traced", marks=pytest.mark.search),
    ],
    indirect=True,
)
"""The test runs without traces, and ``make search`` runs it again with them."""
untraced = pytest.mark.parametrize(_FIXTURE, [pytest.param(False, id="untraced")], indirect=True)
"""For tests that check their traces themselves, or that repeat the runs of other tests."""
