"""The specification's configurations cover all safeguards and steps. ``hacore protocol check --long`` runs them all."""

import re
from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest

from hacore.protocol.catalog import TABLES
from hacore.protocol.table import ALWAYS, Action, Fact, FactSource, Row, Scope, State, Table
from model_check.checks.tla_spec import (
    CLAIM_PATTERN,
    SLOW_CONFIGS,
    check_spec,
    list_variants,
    read_config,
    spec_configs,
)
from model_check.report.outcome import Verdict
from model_check.tla import tables_module
from model_check.tla.spec import SPEC_DIR, run_spec
from model_check.tla.tlc import TlcVerdict, run_tlc

OUTAGE_CONFIG = SPEC_DIR / "models/MCOutage.cfg"
COVERING_CONFIGS = OUTAGE_CONFIG, SPEC_DIR / "models/MCWrites.cfg", SPEC_DIR / "models/MCPowerFencing.cfg"
"""Each step of the specification is taken in one of these runs."""
WELL_FORMED = {"TypeOK", "LrmStepsAreRows", "ServiceStepsAreRows"}
"""Checks of the specification's own text. They constrain every step, so no configuration passes them vacuously."""
WEAKENED = set(re.findall(r"^(\w+)(?:\(.*\))? ==", (SPEC_DIR / "Weakened.tla").read_text(), re.MULTILINE))
PASSING_CONFIGS = sorted(SPEC_DIR.glob("models/*.cfg"))
FAILING_CONFIGS = sorted(SPEC_DIR.glob("must_fail/*.cfg"))


def test_each_missing_safeguard_must_violate_a_property() -> None:
    """The first line names it; without that line, ``hacore protocol check`` would expect no violation."""
    configs = sorted((*PASSING_CONFIGS, *FAILING_CONFIGS))
    assert [config for config in configs if config.read_text().startswith("\\* Must fail: ")] == FAILING_CONFIGS
    assert {config.stem for config in PASSING_CONFIGS} >= SLOW_CONFIGS


def find_weakenings(text: str) -> list[str]:
    """Return the definitions of module Weakened that a configuration uses."""
    return [name for name in re.findall(r"^[^\\\n]*<- (\w+)$", text, re.MULTILINE) if name in WEAKENED]


def test_configurations_that_must_fail_lack_one_safeguard_and_the_others_none() -> None:
    used = set[str]()
    for config in spec_configs(slow=True):
        weakenings = find_weakenings(config.text)
        assert len(weakenings) == (1 if config.must_fail else 0), config.name
        used.update(weakenings)
    assert used == WEAKENED


@pytest.mark.parametrize("path", PASSING_CONFIGS, ids=lambda path: path.stem)
def test_each_claimed_property_has_a_variant_that_must_violate_it(path: Path) -> None:
    config = read_config(path)
    settings, claimed = split_claims(config.text)
    variants = list(list_variants(config))
    assert {variant.must_fail for variant in variants} == claimed - WELL_FORMED != set()
    for variant, (_, _, override) in zip(variants, CLAIM_PATTERN.findall(config.text), strict=True):
        assert split_claims(variant.text) == ([*settings, "CONSTANT", *override.split()], {variant.must_fail})
        assert variant in spec_configs(slow=True)


def split_claims(text: str) -> tuple[list[str], set[str]]:
    """Return the words of a configuration other than its properties, and the properties."""
    settings, claimed, is_claim = list[str](), set[str](), False
    for word in re.sub(r"\\\*.*", "", text).split():
        if re.fullmatch(r"[A-Z_]{4,}", word) and word not in {"TRUE", "FALSE"}:
            is_claim = word.startswith(("INVARIANT", "PROPERT"))
        elif is_claim:
            claimed.add(word)
        if not is_claim:
            settings.append(word)
    return settings, claimed


@pytest.mark.parametrize(
    ("name", "needed"),
    [
        ("SingleOwner", r"Node = \{\w+, "),
        ("OneMaster", r"Crm = \{\w+, "),
        ("FrozenUntouched", r"Updated = \{\w"),
        ("FrozenIsThawed", r"Updated = \{\w"),
        ("NoLateWrite", r'"writes"'),
    ],
)
def test_no_configuration_is_too_small_for_its_properties(name: str, needed: str) -> None:
    claiming = [config for config in spec_configs(slow=True) if name in split_claims(config.text)[1]]
    assert claiming
    assert [config.name for config in claiming if not re.search(needed, config.text)] == []


@pytest.mark.slow
def test_vacuous_claim_fails_the_check() -> None:
    config = read_config(SPEC_DIR / "models/MCMasters.cfg")
    one_node = replace(config, text=config.text.replace("{n1, n2}", "{n1}"))
    (variant,) = (variant for variant in list_variants(one_node) if variant.must_fail == "SingleOwner")
    assert check_spec(variant).verdict is Verdict.BROKEN


@pytest.mark.slow
def test_short_lock_contradicts_the_assumptions() -> None:
    config = read_config(SPEC_DIR / "must_fail/MCShortLock.cfg")
    check = check_spec(replace(config, text=config.text.replace("LockOutlastsNode <- AnyTiming", "")))
    assert "Assumption" in check.problem


@pytest.mark.slow
def test_every_step_is_taken_and_keeps_the_properties() -> None:
    taken = Counter[str]()
    for config in COVERING_CONFIGS:
        answer = run_tlc(SPEC_DIR / "MC.tla", config, coverage=True)
        assert (answer.verdict, answer.violated_property) == (TlcVerdict.OK, "")
        taken.update(answer.action_counts)
    assert {"Tick", "Feed", "TakeAgentLock"} < set(taken)
    assert [action for action, times in taken.items() if not times] == []


# ---------------------------------------------------------------------------------------------------- the tables


def test_tables_module_is_up_to_date() -> None:
    assert (SPEC_DIR / "Tables.tla").read_text() == tables_module.module_text(TABLES.values()), "run make pages"


def test_rows_named_by_the_specification_exist() -> None:
    named = re.findall(
        r"\b(?:lrm|crm|service|node|worker)\.[a-z_]+\.[a-z_]+\b", (SPEC_DIR / "HACluster.tla").read_text()
    )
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
