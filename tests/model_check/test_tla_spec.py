"""The specification's configurations cover all safeguards and steps. ``hacore protocol check --long`` runs them all."""

import re
from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest

from hacore.protocol.table import ALWAYS, Action, Fact, FactSource, Row, Scope, State, Table
from hacore.protocol.tables import TABLES
from model_check.checks.tla_spec import SLOW_CONFIGS
from model_check.tla import tables_module
from model_check.tla.spec import SPEC_DIR, run_spec
from model_check.tla.tlc import TlcVerdict, run_tlc

OUTAGE_CONFIG, WRITES_CONFIG = SPEC_DIR / "models/MCOutage.cfg", SPEC_DIR / "models/MCWrites.cfg"
"""Each step of the specification is taken in one of these runs."""


def constants(config: Path) -> dict[str, str]:
    return dict(re.findall(r"^  (\w+) = (.*)$", config.read_text(), re.MULTILINE))


PASSING_CONFIGS = sorted(SPEC_DIR.glob("models/*.cfg"))
FAILING_CONFIGS = sorted(SPEC_DIR.glob("must_fail/*.cfg"))


def test_each_missing_safeguard_must_violate_a_property() -> None:
    """The first line names it; without that line, ``hacore protocol check`` would expect no violation."""
    configs = sorted((*PASSING_CONFIGS, *FAILING_CONFIGS))
    assert [config for config in configs if config.read_text().startswith("\\* Must fail: ")] == FAILING_CONFIGS
    assert {config.stem for config in PASSING_CONFIGS} >= SLOW_CONFIGS


def test_each_safeguard_is_removed_once() -> None:
    missing = [name for config in FAILING_CONFIGS for name, value in constants(config).items() if value == "FALSE"]
    short = [config.stem for config in FAILING_CONFIGS if not is_safe(config)]
    declared = (SPEC_DIR / "HACluster.tla").read_text().partition("Each of these is TRUE")[2].partition("VARIABLES")[0]
    safeguards = re.findall(r"^(\w+) +== TRUE", declared, re.MULTILINE)
    assert len(safeguards) == 16
    assert sorted(name for name in missing if name != "OperatorsAct") == sorted(safeguards)
    assert short == ["MCShortLock"]
    assert [config.stem for config in PASSING_CONFIGS if not is_safe(config)] == []
    assert [config.stem for config in PASSING_CONFIGS if constants(config).keys() & safeguards] == []


def is_safe(config: Path) -> bool:
    watchdog, reset, lock = (int(constants(config)[name]) for name in "WRL")
    return lock >= watchdog + reset


@pytest.mark.slow
def test_every_step_is_taken_and_keeps_the_properties() -> None:
    taken = Counter[str]()
    for config in OUTAGE_CONFIG, WRITES_CONFIG:
        answer = run_tlc(SPEC_DIR / "MC.tla", config, coverage=True)
        assert (answer.verdict, answer.violated_property) == (TlcVerdict.OK, "")
        taken.update(answer.action_counts)
    assert {"Tick", "Feed", "TakeAgentLock"} < set(taken)
    assert [action for action, times in taken.items() if not times] == []


# ---------------------------------------------------------------------------------------------------- the tables


def test_tables_module_is_up_to_date() -> None:
    assert (SPEC_DIR / "Tables.tla").read_text() == tables_module.module_text(TABLES.values()), "run make pages"


def test_rows_named_by_the_specification_exist() -> None:
    named = re.findall(r"\b(?:lrm|crm|service|node)\.[a-z_]+\.[a-z_]+\b", (SPEC_DIR / "HACluster.tla").read_text())
    assert len(named) > 50
    assert set(named) - {row.id for table in TABLES.values() for row in table.rows} == set()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("row", "violated"),
    [("service.fence.fenced", "ServiceStepsAreRows"), ("lrm.wait.granted", "LrmStepsAreRows")],
)
def test_step_without_a_row_is_reported(row: str, violated: str) -> None:
    answer = run_spec("MC", OUTAGE_CONFIG.read_text(), without_row(row), {})
    assert answer.violated_property == violated


def without_row(row_id: str) -> list[Table]:
    """Return the tables with a row that stays in its state instead of leaving it."""
    (name, *_) = row_id.split(".")
    row = TABLES[name].by_id[row_id]
    rows = tuple(replace(row, target=row.state) if each is row else each for each in TABLES[name].rows)
    return [*(table for table in TABLES.values() if table.name != name), replace(TABLES[name], rows=rows)]


HOT = Fact("HOT", FactSource.DEVICE, "It is hot.")
OPEN = Action("OPEN", Scope.DEVICE, "Open the window.")
COUNT = Action("COUNT", Scope.LOCAL, "Count once more.")
ROOM = Table(
    "room",
    "A room with a window.",
    (State("shut", "Shut."), State("shut.opening", "About to open.", "shut"), State("open", "Open.", final=True)),
    (
        Row("room.shut.hot", "shut", HOT, "shut.opening", do=(COUNT,)),
        Row("room.shut.stay", "shut", ALWAYS, "shut", ends_round=True),
        Row("room.opening.open", "shut.opening", ALWAYS, "open", do=(COUNT, OPEN)),
    ),
)


def test_table_is_written_as_tla_data() -> None:
    _, body = tables_module.module_text([ROOM]).split("*)\n\n")
    assert (
        body
        == """\
RoomWithin == [
  shut |-> {"shut", "shut.opening"},
  open |-> {"open"}]
RoomStates == UNION {RoomWithin[shown] : shown \\in DOMAIN RoomWithin}
RoomRows == {
  <<"room.shut.hot", "shut", "shut.opening", "">>,
  <<"room.shut.stay", "shut", "shut", "">>,
  <<"room.opening.open", "shut.opening", "open", "OPEN">>}

"""
        + "=" * tables_module.WIDTH
        + "\n"
    )
