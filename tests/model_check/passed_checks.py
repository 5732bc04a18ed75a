"""Assertions about checks that must pass."""

from hacore.core.protocol.table import Table
from model_check.report.outcome import Check, Verdict


def assert_passed(check: Check) -> None:
    assert (check.verdict, check.problem) == (Verdict.PASSED, ""), check.problem


def assert_passed_with_every_row(check: Check, table: Table) -> None:
    assert check.verdict is Verdict.PASSED, check.problem
    assert [row for row in table.by_id if not check.fired.get(row)] == []
