"""The part table keeps its properties, and needs each of its precautions."""

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import ALWAYS
from hacore.core.protocol.tables import part_table as protocol
from model_check.checks.table_models import PART_MODEL
from model_check.explore import explore
from model_check.language.ground import GroundModel
from tests.model_check.changed_tables import change_row
from tests.model_check.passed_checks import assert_passed_with_every_row

PART, ENDED, ORDER = protocol.PART, "EndedOnlyIfAllParts", "PartsKeepOrder"
pytestmark = pytest.mark.thorough


def test_properties_hold_and_every_row_fires() -> None:
    assert_passed_with_every_row(PART_MODEL.explore(TABLES), PART)


@pytest.mark.parametrize(
    ("row", "change", "broken"),
    [
        ("part.running.absent", {"guard": protocol.SEEN_ABSENT}, ENDED),
        ("part.unknown.absent", {"guard": ~protocol.RECORDED}, ENDED),
        ("part.unknown.up", {"do": ()}, ENDED),
        ("part.stopped.pending", {"do": ()}, ENDED),
        ("part.stuck.pending", {"do": ()}, ENDED),
        ("part.launching.refused", {"guard": protocol.ACTION_FAILED}, ENDED),
        ("part.stopping.failed", {"target": "stopped"}, ENDED),
        ("part.stuck.absent", {"guard": protocol.SEEN_ABSENT}, ENDED),
        ("part.running.stop", {"guard": protocol.END_REQUESTED}, ORDER),
        ("part.failed.stop", {"guard": protocol.LATER_ENDED}, ORDER),
        ("part.stopped.start", {"guard": protocol.RUN_REQUESTED & protocol.LATER_ENDED}, ORDER),
        ("part.stopped.start", {"guard": protocol.RUN_REQUESTED & protocol.EARLIER_READY}, ORDER),
        ("part.stopped.restore", {"guard": protocol.RUN_REQUESTED & protocol.RESTORABLE}, ORDER),
        ("part.stopped.restore", {"guard": protocol.EARLIER_READY & protocol.RESTORABLE}, ORDER),
        ("part.failed.clear", {"guard": protocol.RESTORABLE}, ORDER),
        ("part.stopping.wait", {"guard": ALWAYS, "target": "stopped"}, ENDED),
    ],
)
def test_each_precaution_is_needed(row: str, change: dict[str, object], broken: str) -> None:
    model = PART_MODEL.build(change_row(row, **change))
    assert explore(GroundModel(model), invariants=[broken]).violated
