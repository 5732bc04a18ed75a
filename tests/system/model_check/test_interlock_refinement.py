"""The interlock refines spec/Core.tla, and wrong tables do not. ``hacore protocol check`` has more configurations."""

import pytest

from hacore.core.protocol.catalog import TABLES
from model_check.checks.interlock import check_interlock_refinement
from model_check.models.interlock.config import ADOPTION, LIVE_MOVE, UPDATE, InterlockConfig
from model_check.report.outcome import Verdict
from tests.model_check.changed_tables import build_wrong_tables
from tests.model_check.passed_checks import assert_passed

pytestmark = pytest.mark.timeout(600)


def test_interlock_refines_the_core() -> None:
    assert_passed(check_interlock_refinement(UPDATE, lambda: TABLES))


@pytest.mark.parametrize(
    ("name", "config"),
    [
        ("close_at_risk", UPDATE),
        ("feed_without_lock", UPDATE),
        ("fence_frozen", UPDATE),
        ("guarded_adoption", ADOPTION),
        pytest.param("guarded_arrival", LIVE_MOVE, marks=pytest.mark.slow),
    ],
)
def test_wrong_table_takes_a_step_outside_the_core(name: str, config: InterlockConfig) -> None:
    check = check_interlock_refinement(config, lambda: build_wrong_tables(f"interlock.{name}"))
    assert check.verdict is Verdict.NOT_PROVED, check.problem
    assert check.violations[0].property == "RefinesNext"
