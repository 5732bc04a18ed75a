"""Each kind of finding occurs on a table broken on purpose; solver and truth tables agree on every table."""

import sys
from collections.abc import Iterable
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from hacore.core.protocol.catalog import TABLES, declared_names
from hacore.core.protocol.table import ALWAYS, Action, Fact, FactSource, Guard, Row, Scope, State, Table
from model_check.checks.runner import lint_tables
from model_check.proof.lint import lint, reachable_states, redundant_facts, shadowed_rows
from model_check.report.outcome import Verdict
from tests.model_check.truth_tables import MAX_FACTS, analyse_table, fact_columns, satisfying_cases
from tests.pve.pve_variant import PVE_TABLES
from tests.support.protocol_command import run_protocol
from tests.support.random_guards import make_guards

FACTS = A, B, C, D = tuple(Fact(name, FactSource.LOCAL, f"{name} is the case.") for name in "ABCD")
ALL_ROWS = (1 << 16) - 1
"""All valuations of four facts."""
RING = Action("RING", Scope.DEVICE, "Ring the bell.")


def table(*rows: tuple[str, Guard, str], assumptions: Iterable[Guard] = (), final: str = "gone") -> Table:
    """Make a table from rows ``state guard target`` with ids t.1, t.2 ...; each state ends with row t.STATE, which
    stays."""
    names = dict.fromkeys(name for state, _, target in rows for name in (state, target))
    stay = (Row(f"t.{name}", name, ALWAYS, name) for name in names if name != final)
    made = (Row(f"t.{number}", *row) for number, row in enumerate(rows, 1))
    states = tuple(State(name, "", final=name == final) for name in names)
    return Table("t", "", states, (*made, *stay), tuple(assumptions))


SOUND = table(("off", A & B, "on"), ("off", A, "gone"), ("on", ~A, "off"))


def test_sound_table_has_no_findings() -> None:
    assert lint([SOUND], FACTS[:2]) == []


@pytest.mark.parametrize("name", TABLES)
def test_tables_have_no_findings(name: str) -> None:
    assert lint([TABLES[name]]) == []


@pytest.mark.thorough
def test_declared_names_are_used_and_have_one_meaning() -> None:
    assert [finding for finding in lint(TABLES.values(), declared_names()) if finding.startswith("tables: ")] == []


# ------------------------------------------------------------------------------------------------- kinds of findings


NO_ROW = "no rows that can fire lead here from off, so these never fire:"
REDUNDANT = "redundant fact: the value of {} makes no difference to '{}' in the cases that the rows above leave"
EXCLUSIVE = table(("off", A & B, "gone"), ("off", ~A & B | C, "gone"))
RESTATED = table(("off", A, "gone"), ("off", ~A & B, "gone"))
FINDINGS = {
    "weaker guard above": (
        table(("off", A, "gone"), ("off", A & B, "on"), ("on", C, "gone"), ("off", D, "on")),
        ["t.2: shadowed: whenever 'A & B' holds, a row above fires: t.1"],
    ),
    "several rows above": (
        table(("off", C, "gone"), ("off", A & B, "gone"), ("off", A & ~B, "gone"), ("off", A, "gone")),
        ["t.4: shadowed: whenever 'A' holds, a row above fires: t.2, t.3"],
    ),
    "contradictory guard": (
        table(("off", A & ~A, "gone"), ("off", B, "gone")),
        ["t.1: shadowed: its guard 'A & ~A' can never hold"],
    ),
    "without assumptions": (EXCLUSIVE, []),
    "excluded by an assumption": (
        replace(EXCLUSIVE, assumptions=(~(A & B), ~C | D)),
        ["t.1: shadowed: its guard 'A & B' can never hold"],
    ),
    "contradictory assumptions": (
        replace(SOUND, assumptions=(A | B, ~A, ~B)),
        ["t: contradiction: these cannot hold together: A | B, ~A, ~B"],
    ),
    **{
        str(guard): (table(("off", guard, "gone")), [f"t.1: {REDUNDANT.format(B, guard)}"])
        for guard in (A & (B | ~B), A | B & ~B, (A | B) & (A | ~B))
    },
    "redundant below a row": (replace(EXCLUSIVE, assumptions=(A | ~B,)), [f"t.2: {REDUNDANT.format(A, ~A & B | C)}"]),
    "decided by a row above": (RESTATED, []),
    "behind a shadowed row": (
        table(("off", A, "gone"), ("off", A, "on"), ("on", B, "gone")),
        ["t.2: shadowed: whenever 'A' holds, a row above fires: t.1", f"on: unreachable: {NO_ROW} t.3, t.on"],
    ),
    "island": (
        table(("off", A, "gone"), ("one", A, "two"), ("two", A, "one")),
        [f"one: unreachable: {NO_ROW} t.2, t.one", f"two: unreachable: {NO_ROW} t.3, t.two"],
    ),
    "no way in": (
        table(("off", A, "gone"), ("on", B, "gone")),
        ["on: never entered: no row of another state leads here, so these never fire: t.2, t.on"],
    ),
    "no way out": (
        table(("off", A, "on"), ("on", B, "on")),
        ["on: never left: no row leads out: declare the state final, or add a row"],
    ),
}


@pytest.mark.parametrize("name", FINDINGS)
def test_check_lists_the_findings(name: str) -> None:
    checked, findings = FINDINGS[name]
    check = lint_tables({"t": checked})
    assert check.problem.splitlines() == [f"t: {finding}" for finding in findings]
    assert check.verdict is (Verdict.BROKEN if findings else Verdict.PASSED)


def test_one_constant_may_replace_a_fact_that_rows_above_have_decided() -> None:
    assert [(row.id, fact, value) for row, fact, value in redundant_facts(RESTATED)] == [("t.2", A, False)]


def test_declared_name_without_use_is_reported() -> None:
    assert lint([SOUND], [A, C, RING]) == [
        "tables: C: unused: no row of any table uses this fact",
        "tables: RING: unused: no row of any table uses this action",
    ]


def test_fact_checked_only_by_the_store_is_used() -> None:
    kept = Fact("KEPT", FactSource.STORE, "The document has not been written since.")
    write = Action("WRITE", Scope.STORE, "Write.")
    used = replace(SOUND, rows=(Row("t.0", "off", D, "on", do=(write,), given=(kept,)), *SOUND.rows))
    assert lint([used], [kept, write, D]) == []


@pytest.mark.parametrize(
    ("declared", "other"),
    [
        (A, Fact("A", FactSource.LOCAL, "Something else.")),
        (A, Fact("A", FactSource.READ, A.sentence)),
        (RING, Action("RING", Scope.STORE, RING.sentence)),
    ],
)
def test_name_with_two_meanings_is_reported(declared: Fact | Action, other: Fact | Action) -> None:
    (finding,) = (each for each in lint([SOUND], [declared, other, declared]) if ": unused: " not in each)
    assert finding.startswith(f"tables: {declared}: two meanings: ")


def test_name_with_two_meanings_in_rows_is_reported() -> None:
    other = Fact("A", FactSource.LOCAL, "Something else.")
    twin = Table("u", "", SOUND.states[:1], (Row("u.1", "off", other, "off"), Row("u.2", "off", ALWAYS, "off")))
    assert lint([SOUND, twin])[-1].startswith("tables: A: two meanings: ")


# ------------------------------------------------------------------------------------------------- the command


def test_check_reports_success() -> None:
    check = lint_tables({"t": SOUND})
    assert (check.verdict, check.problem, check.figures) == (Verdict.PASSED, "", {"rows": 5, "tables": 1})


def test_command_names_the_missing_solver(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "z3", None)
    monkeypatch.delitem(sys.modules, "model_check.proof.lint")
    monkeypatch.delitem(sys.modules, "model_check.checks.runner")
    result = run_protocol("check", "--only", "lint")
    assert result.exit_code == 1
    assert result.output == "hacore: z3 is not installed: pip install '.[check]' in hacore's sources\n"


# --------------------------------------------------------------------------------------------------------- truth tables

guards = make_guards(FACTS, max_leaves=6)
names = st.sampled_from(["off", "on", "up", "gone"])


@st.composite
def tables(draw: st.DrawFn) -> Table:
    rows = draw(st.lists(st.tuples(names.filter(lambda name: name != "gone"), guards, names), min_size=1, max_size=8))
    return table(*rows, assumptions=draw(st.lists(guards, max_size=2)))


def assert_agreement(checked: Table) -> None:
    dead = [row for row, _ in shadowed_rows(checked)]
    opinion = analyse_table(checked)
    assert {row.id for row in dead} == opinion.shadowed
    assert {(row.id, fact.name, value) for row, fact, value in redundant_facts(checked)} == opinion.redundant_facts
    assert set(checked.by_state) - reachable_states(checked, dead) == opinion.unreachable


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=pytest.mark.slow) if name in ("lrm", "service") else name for name in TABLES]
)
def test_truth_tables_agree_about_the_tables(name: str) -> None:
    assert_agreement(TABLES[name])


@pytest.mark.thorough
@given(tables())
def test_truth_tables_agree_about_any_table(checked: Table) -> None:
    truth = fact_columns(FACTS)
    possible = ALL_ROWS
    for guard in checked.assumptions:
        possible &= satisfying_cases(guard, truth, ALL_ROWS)
    assert any(": contradiction: " in finding for finding in lint([checked])) == (possible == 0)
    if possible:
        assert_agreement(checked)


@given(guards)
def test_truth_table_agrees_with_the_guard(guard: Guard) -> None:
    truth = satisfying_cases(guard, fact_columns(FACTS), ALL_ROWS)
    for number, values in enumerate(product((False, True), repeat=4)):
        facts = dict(zip(reversed(FACTS), values, strict=True))  # the first fact is the lowest bit
        assert bool(truth >> number & 1) == guard.holds(facts.__getitem__)


def test_too_many_facts_are_refused() -> None:
    many: Guard = ALWAYS
    for number in range(MAX_FACTS + 1):
        many = many & Fact(f"F{number}", FactSource.LOCAL, "")
    with pytest.raises(ValueError, match=f"depends on {MAX_FACTS + 1} facts, over {MAX_FACTS}"):
        analyse_table(table(("off", many, "gone")))


@pytest.mark.thorough
def test_pve_tables_have_no_findings() -> None:
    assert not lint(PVE_TABLES.values(), ())
