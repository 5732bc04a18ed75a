"""The interlock acts only on request."""

from __future__ import annotations

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.notation import state_row
from hacore.core.protocol.table import Row
from hacore.interlock import lease_table, lock_table
from model_check.checks.requests import REQUESTS, check_requests
from model_check.report.outcome import Verdict
from tests.model_check.changed_tables import replace_rows
from tests.model_check.passed_checks import assert_passed


def test_each_action_of_hacore_has_its_request() -> None:
    assert_passed(check_requests(TABLES))
    assert REQUESTS.keys() == {*TABLES["lease"].actions, *TABLES["lock"].actions}


@pytest.mark.parametrize(
    ("row", "before"),
    [
        (
            state_row("lease.unknown.new", ~lease_table.CLOSE_ASKED, "unknown", lease_table.SEND_OPEN),
            "lease.unknown.resume",
        ),
        (
            state_row("lease.guarding.new", lease_table.NOTHING_AT_RISK, "guarding", lease_table.SEND_FEED),
            "lease.guarding.fed",
        ),
        (state_row("lock.held.new", lock_table.LEASE_EXPIRED, "fencing", lock_table.WRITE_FENCING), "lock.held.stay"),
    ],
)
def test_row_that_acts_unasked_ends_the_run(row: Row, before: str) -> None:
    check = check_requests(replace_rows({before: (row, TABLES[row.id.partition(".")[0]].by_id[before])}))
    assert check.verdict is Verdict.SAFETY
    assert check.violations[0].steps[-1].row == row.id
