"""The replica table keeps its properties, and needs each of its precautions."""

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.properties import NO_OUTDATED_PROMOTION, NO_SPLIT_BRAIN
from hacore.core.protocol.table import ALWAYS, Row, State, Table
from hacore.core.protocol.tables import QUORATE
from hacore.core.protocol.tables.replica_table import (
    ASSIGNMENT_UNCHANGED,
    FOR_CLAIM,
    FOR_START,
    RECORD_ACCURATE,
    RECORDED_CURRENT,
    REMEMBER_RECORD,
    REPLICA,
)
from model_check.checks.table_models import REPLICA_MODEL
from model_check.report.outcome import Verdict


def weaken(row: str, **change: object) -> Table:
    return REPLICA.replace_rows({row: REPLICA.copy_row(row, **change)})


def exempt(purpose: str) -> Table:
    """Return the table in which an outdated node is not refused for this purpose."""
    guards = {"start": FOR_START, "claim": FOR_CLAIM, "check": ~FOR_START & ~FOR_CLAIM}
    return weaken("replica.begin.outdated", guard=~RECORDED_CURRENT & ~guards[purpose])


NO_REWRITE = Row("replica.claiming.skip", "claiming", RECORD_ACCURATE, "done")
READ_AGAIN = (
    Row("replica.reading.outdated", "reading", ~QUORATE | ~RECORDED_CURRENT, "refused"),
    Row("replica.reading.current", "reading", ALWAYS, "recording", do=(REMEMBER_RECORD,)),
)
WEAKENED = {
    "outdated node starts": exempt("start"),
    "outdated node claims": exempt("claim"),
    "outdated node trusts its view": exempt("check"),
    "failed read allows": weaken("replica.begin.unread", target="done"),
    "claim is unconditional": weaken("replica.claiming.write", given=(ASSIGNMENT_UNCHANGED,)),
    "check is unconditional": weaken("replica.recording.write", given=()),
    "record is read after the device": REPLICA.replace_rows(
        {
            "replica.inspecting.connected": REPLICA.copy_row("replica.inspecting.connected", target="reading"),
            "replica.recording.write": (*READ_AGAIN, REPLICA.by_id["replica.recording.write"]),
        },
        State("reading", "The device was inspected, and the record is read."),
    ),
    "peer is not inspected": weaken("replica.inspecting.connected", guard=ALWAYS).replace_rows(
        {"replica.inspecting.accurate": ()}
    ),
    "node without its disk trusts its view": REPLICA.replace_rows({"replica.inspecting.diskless": ()}),
    "repeated claim writes nothing": REPLICA.replace_rows(
        {"replica.claiming.foreign": (NO_REWRITE, REPLICA.by_id["replica.claiming.foreign"])}
    ),
    "lost answer counts as a grant": weaken("replica.answered.unconfirmed", target="done"),
}


@pytest.mark.slow
def test_properties_hold_and_every_row_fires() -> None:
    check = REPLICA_MODEL.explore(TABLES)
    assert check.verdict is Verdict.PASSED
    assert {row for row, count in check.fired.items() if count} >= REPLICA.by_id.keys()


def test_properties_are_proved() -> None:
    assert REPLICA_MODEL.prove(TABLES).verdict is Verdict.PASSED


@pytest.mark.slow
@pytest.mark.parametrize("name", WEAKENED)
def test_each_precaution_is_needed(name: str) -> None:
    tables = {**TABLES, "replica": WEAKENED[name]}
    (violation,) = REPLICA_MODEL.explore(tables).violations
    assert violation.property in {NO_OUTDATED_PROMOTION.name, NO_SPLIT_BRAIN.name}
    assert REPLICA_MODEL.prove(tables).verdict is Verdict.NOT_PROVED
