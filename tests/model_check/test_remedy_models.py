"""Properties judge when a node is fenced or switched on, and what a worker does after a failure."""

from __future__ import annotations

from collections.abc import Mapping

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.notation import local_fact, state_row
from hacore.core.protocol.table import ALWAYS, Guard, State, Table
from hacore.core.protocol.tables import node_table as node
from hacore.core.protocol.tables import power_table as power
from hacore.core.protocol.tables import service_table as service
from hacore.core.protocol.tables import takeover_table as takeover
from hacore.core.protocol.tables import worker_table as worker
from model_check.checks.safeguards import check_safeguards
from model_check.checks.table_models import FENCING_MODEL, POWER_MODEL, TURN_MODEL, WORKER_MODEL, SeparateModel
from model_check.pve_rows.substitution import insert_before
from model_check.report.outcome import Verdict
from model_check.wrong_protocols.remedies import REMEDIES
from model_check.wrong_protocols.wrong_protocol import WrongProtocol
from tests.model_check.changed_tables import add_waiting_state, change_row, remove_rows, replace_rows
from tests.model_check.passed_checks import assert_passed, assert_passed_with_every_row

pytestmark = pytest.mark.thorough

APPROVED = local_fact("APPROVED", "An operator has agreed.")
STILL_STUCK = service.STOP_FAILED & service.FENCE_IF_STUCK


@pytest.mark.parametrize(
    ("model", "table"),
    [
        (POWER_MODEL, "power"),
        (FENCING_MODEL, "service"),
        (FENCING_MODEL, "node"),
        (TURN_MODEL, "takeover"),
        (WORKER_MODEL, "worker"),
    ],
    ids=lambda value: getattr(value, "name", value),
)
def test_properties_hold_and_every_row_fires(model: SeparateModel, table: str) -> None:
    assert_passed_with_every_row(model.explore(TABLES), TABLES[table])


@pytest.mark.parametrize("wrong", REMEDIES, ids=lambda wrong: wrong.name)
def test_wrong_protocol_has_a_run_that_names_its_harm(wrong: WrongProtocol) -> None:
    violation = wrong.find_violation()
    assert violation
    assert violation.property == wrong.violates
    assert violation.consequence


def fence_from_new_state(guard: Guard) -> Mapping[str, Table]:
    """Return tables in which a service waits after a failed stop, and then has its node fenced if the guard holds."""
    rows = (
        state_row("service.request_stop.doubt", STILL_STUCK, "doubting"),
        state_row("service.doubting.fence", guard, "fence"),
        state_row("service.doubting.wait", ALWAYS, "doubting"),
    )
    changed = service.SERVICE.replace_rows({"service.request_stop.fence": rows}, State("doubting", "Waits."))
    return TABLES | {"service": changed}


def reconsider(guard: Guard) -> Mapping[str, Table]:
    return replace_rows(insert_before("power.kept_off.stay", state_row("power.kept_off.retry", guard, "off")))


HARMFUL = {
    "a fencing on an old count of votes": (FENCING_MODEL, fence_from_new_state(APPROVED), "FencingKeepsQuorum"),
    "a fencing for a new fact": (
        FENCING_MODEL,
        replace_rows(insert_before("service.error.stay", state_row("service.error.fence", APPROVED, "fence"))),
        "NoNeedlessFencing",
    ),
    "a fencing of a node that has returned": (
        FENCING_MODEL,
        add_waiting_state("service.started.lost", until=APPROVED),
        "NoNeedlessFencing",
    ),
    "a state that forgets the operator": (POWER_MODEL, reconsider(power.POWER_ON_WANTED), "OperatorKeepsOff"),
    "a power-on in a new state": (
        POWER_MODEL,
        add_waiting_state("power.off.wait", do=(power.RECORD_POWER_ON,)),
        "NoRiskyPowerOn",
    ),
    "a wait beyond the turn": (
        TURN_MODEL,
        add_waiting_state("takeover.suspecting.hold", until=APPROVED),
        "NoMutualPowerOff",
    ),
    "a cleanup that needs an approval": (
        WORKER_MODEL,
        change_row("worker.begin.clean_up", guard=worker.BROKEN & APPROVED),
        "BrokenIsStopped",
    ),
}


@pytest.mark.parametrize(("model", "tables", "violated"), HARMFUL.values(), ids=HARMFUL)
def test_harmful_variant_is_refused_with_a_run(
    model: SeparateModel, tables: Mapping[str, Table], violated: str
) -> None:
    check = model.explore(tables)
    assert check.verdict is Verdict.SAFETY
    assert [violation.property for violation in check.violations] == [violated]


def test_run_names_no_cause_from_the_model_of_the_cluster() -> None:
    (violation,) = POWER_MODEL.explore(remove_rows("power.off.starter")).violations
    assert violation.steps[-1].sentence == "The machine's power record enters state switched_on."


HARMLESS = {
    "a fencing on a new count of votes": (FENCING_MODEL, fence_from_new_state(APPROVED & STILL_STUCK)),
    "a power-on that needs an approval": (
        POWER_MODEL,
        change_row("power.off.switch_on", guard=power.FAILOVER_DONE & ~node.ONLINE & APPROVED),
    ),
    "a power-on once the setting allows it": (POWER_MODEL, change_row("power.off.unwanted", target="off", do=())),
    "a takeover that needs an approval": (
        TURN_MODEL,
        change_row("takeover.suspecting.hold", guard=takeover.PEER_OVERDUE & APPROVED),
    ),
    "a cleanup with a flush": (WORKER_MODEL, change_row("worker.starting.undo", do=(worker.STOP_SERVICE,))),
}


@pytest.mark.parametrize(("model", "tables"), HARMLESS.values(), ids=HARMLESS)
def test_harmless_variant_passes(model: SeparateModel, tables: Mapping[str, Table]) -> None:
    assert_passed(model.explore(tables))
    assert_passed(check_safeguards(tables))


@pytest.mark.parametrize(
    ("model", "row"),
    [(POWER_MODEL, "power.off.switch_on"), (TURN_MODEL, "takeover.watching.suspect")],
    ids=["on", "off"],
)
def test_table_that_never_switches_a_machine_fails(model: SeparateModel, row: str) -> None:
    tables = change_row(row, guard=~ALWAYS)
    check = model.explore(tables)
    assert check.verdict is Verdict.LIVENESS
    assert check.problem.startswith("never happens: ")
