"""The rows with which version 0.2.0 ran a guest twice are refuted by a run of the model."""

from collections.abc import Mapping

import pytest

from hacore.core.protocol.table import Table
from hacore.core.protocol.tables.service_table import KEEP_TARGET, RECORD_RELEASE, SERVICE
from model_check.checks.safety import explore_config
from model_check.mutants.configs import CONFIGS_BY_NAME
from model_check.report.outcome import Verdict
from tests.model_check.changed_tables import change_row


def release_source(row: str) -> Mapping[str, Table]:
    return change_row(row, do=(*SERVICE.by_id[row].do, RECORD_RELEASE))


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("tables", "config", "events", "broken"),
    [
        (change_row("service.migrate.wrong_node", target="error", do=(KEEP_TARGET,)), "removed", "stop", "OnePlace"),
        (change_row("service.recovery.registered", target="started"), "followed", "", "NodeGuarded"),
        (release_source("service.relocate.registered"), "moved outside", "", "SingleOwner"),
        (release_source("service.migrate.done"), "moved outside", "live_migration", "SingleOwner"),
        (release_source("service.new.lost"), "followed", "", "SingleOwner"),
    ],
)
def test_old_row_is_refuted(tables: Mapping[str, Table], config: str, events: str, broken: str) -> None:
    check = explore_config(CONFIGS_BY_NAME[config].model.adding(events), tables)
    assert check.verdict is Verdict.SAFETY
    assert broken in check.problem
