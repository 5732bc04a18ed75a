"""Bugs of other HA systems occur in a variant of hacore's protocol with the same fault, but not in hacore's own."""

from __future__ import annotations

from pathlib import Path

import pytest

from hacore.core.protocol.durations import Timing, TimingError
from hacore_lab.sim.interlock_bypass import without_interlock
from hacore_lab.sim.state_checker import ConvergenceError, ViolationError
from tests.simulation.daemons.interlock_protection import protected_by_interlock
from tests.simulation.past_bugs.bugs import BUGS, PastBug
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
PAGE = (Path(__file__).parents[3] / "hacore_lab" / "README.md").read_text().partition("\n## Past bugs\n")[2]
each_bug = pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.name.replace(" ", "-"))


@each_bug
def test_hacore_does_not_have_the_bug(bug: PastBug) -> None:
    bug.reproduce()


@pytest.mark.thorough
@each_bug
def test_faulty_variant_fails(bug: PastBug) -> None:
    with without_interlock(), pytest.raises((ViolationError, ConvergenceError), match=f"^{bug.broken_property}: "):
        bug.reproduce(**bug.faulty_options())


@pytest.mark.thorough
@pytest.mark.parametrize(
    "bug", [bug for bug in BUGS if not bug.is_in_trusted_part], ids=lambda bug: bug.name.replace(" ", "-")
)
def test_interlock_keeps_the_faulty_variant_safe(bug: PastBug) -> None:
    with protected_by_interlock():
        bug.reproduce(**bug.faulty_options())


@each_bug
def test_bug_is_documented(bug: PastBug) -> None:
    assert bug.project in PAGE
    assert f"has {len(BUGS)} bugs" in PAGE
    assert bug.summary
    assert bug.describe(), "the scenario needs a docstring"
    assert bug.reports
    assert all(report.startswith("https://") for report in bug.reports), "each bug has a public report"


def test_lock_that_expires_before_the_watchdog_is_refused() -> None:
    with pytest.raises(TimingError, match="unsafe"):
        Timing(lock_ttl_s=0.9 * Timing().watchdog_s)
