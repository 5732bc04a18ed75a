"""Each kind of finding occurs on a table broken on purpose; solver and truth tables agree on every table."""

import sys
from collections.abc import Iterable
from itertools import product

import pytest
from click.testing import CliRunner
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from hacore.admin.cli import main
from hacore.core.protocol.catalog import TABLES, declared_names
from hacore.core.protocol.table import ALWAYS, Action, Fact, FactSource, Guard, Row, Scope, State, Table
from model_check.checks.runner import lint_tables
from model_check.proof.lint import FindingKind, LintFinding, lint, reachable_states, redundant_facts, shadowed_rows
from model_check.report.outcome import Verdict
from tests.model_check.truth_tables import MAX_FACTS, analyse_table, fact_columns, satisfying_cases
from tests.pve.pve_variant import PVE_TABLES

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


def single_finding(findings: list[LintFinding]) -> tuple[str, FindingKind, str]:
    (finding,) = findings
    return finding.where, finding.kind, finding.sentence


SOUND = table(("off", A & B, "on"), ("off", A, "gone"), ("on", ~A, "off"))


def test_sound_table_has_no_findings() -> None:
    assert lint([SOUND], FACTS[:2]) == []


@pytest.mark.parametrize("name", TABLES)
def test_tables_have_no_findings(name: str) -> None:
    assert lint([TABLES[name]]) == []


@pytest.mark.thorough
def test_declared_names_are_used_and_have_one_meaning() -> None:
    assert [finding for finding in lint(TABLES.values(), declared_names()) if finding.table == ""] == []


# ------------------------------------------------------------------------------------------------- kinds of findings


def test_row_below_a_weaker_guard_is_shadowed() -> None:
    broken = table(("off", A, "gone"), ("off", A & B, "on"), ("on", C, "gone"), ("off", D, "on"))
    where, kind, sentence = single_finding(lint([broken]))
    assert (where, kind) == ("t.2", FindingKind.SHADOWED)
    assert sentence == "whenever 'A & B' holds, a row above fires: t.1"


def test_row_may_be_shadowed_by_several_rows() -> None:
    broken = table(("off", C, "gone"), ("off", A & B, "gone"), ("off", A & ~B, "gone"), ("off", A, "gone"))
    where, kind, sentence = single_finding(lint([broken]))
    assert (where, kind) == ("t.4", FindingKind.SHADOWED)
    assert sentence.endswith(": t.2, t.3")


def test_contradictory_guard_never_holds() -> None:
    where, kind, sentence = single_finding(lint([table(("off", A & ~A, "gone"), ("off", B, "gone"))]))
    assert (where, kind, sentence) == ("t.1", FindingKind.SHADOWED, "its guard 'A & ~A' can never hold")


def test_assumptions_are_used() -> None:
    sound = table(("off", A & B, "on"), ("off", B, "gone"), ("on", C, "gone"))
    assert lint([sound]) == []
    where, kind, sentence = single_finding(lint([replace(sound, assumptions=(~(A & B), ~C | A))])[:1])
    assert (where, kind, sentence) == ("t.1", FindingKind.SHADOWED, "its guard 'A & B' can never hold")


def test_contradictory_assumptions_are_the_only_finding() -> None:
    where, kind, sentence = single_finding(lint([replace(SOUND, assumptions=(A | B, ~A, ~B))]))
    assert (where, kind) == ("t", FindingKind.CONTRADICTION)
    assert sentence == "these cannot hold together: A | B, ~A, ~B"


@pytest.mark.parametrize("guard", [A & (B | ~B), A | B & ~B, (A | B) & (A | ~B)], ids=str)
def test_fact_without_effect_is_redundant(guard: Guard) -> None:
    where, kind, sentence = single_finding(lint([table(("off", guard, "gone"))]))
    assert (where, kind) == ("t.1", FindingKind.REDUNDANT_FACT)
    assert "the value of B makes no difference" in sentence


def test_fact_may_be_redundant_because_of_rows_above() -> None:
    broken = table(("off", A & B, "gone"), ("off", ~A & B | C, "gone"))
    assert lint([broken]) == []
    assert single_finding(lint([replace(broken, assumptions=(A | ~B,))])) == (
        "t.2",
        FindingKind.REDUNDANT_FACT,
        "the value of A makes no difference to '~A & B | C' in the cases that the rows above leave",
    )


def test_fact_decided_by_rows_above_is_no_finding() -> None:
    restated = table(("off", A, "gone"), ("off", ~A & B, "gone"))
    assert lint([restated]) == []
    assert [(row.id, fact, value) for row, fact, value in redundant_facts(restated)] == [("t.2", A, False)]


def test_state_behind_shadowed_rows_is_unreachable() -> None:
    broken = table(("off", A, "gone"), ("off", A, "on"), ("on", B, "gone"))
    shadow, island = lint([broken])
    assert (shadow.where, shadow.kind) == ("t.2", FindingKind.SHADOWED)
    assert (island.where, island.kind) == ("on", FindingKind.UNREACHABLE)
    assert island.sentence == "no rows that can fire lead here from off, so these never fire: t.3, t.on"


def test_states_that_only_lead_to_each_other_are_unreachable() -> None:
    broken = table(("off", A, "gone"), ("one", A, "two"), ("two", A, "one"))
    assert [(each.where, each.kind) for each in lint([broken])] == [
        ("one", FindingKind.UNREACHABLE),
        ("two", FindingKind.UNREACHABLE),
    ]


def test_state_without_entering_rows_is_reported() -> None:
    where, kind, sentence = single_finding(lint([table(("off", A, "gone"), ("on", B, "gone"))]))
    assert (where, kind) == ("on", FindingKind.NEVER_ENTERED)
    assert sentence == "no row of another state leads here, so these never fire: t.2, t.on"


def test_state_without_leaving_rows_is_reported() -> None:
    assert single_finding(lint([table(("off", A, "on"), ("on", B, "on"))]))[:2] == ("on", FindingKind.NEVER_LEFT)


def test_declared_name_without_use_is_reported() -> None:
    fact, action = lint([SOUND], [A, C, RING])
    assert (fact.where, fact.kind, fact.sentence) == ("C", FindingKind.UNUSED, "no row of any table uses this fact")
    assert (action.where, action.kind) == ("RING", FindingKind.UNUSED)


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
    findings = [each for each in lint([SOUND], [declared, other, declared]) if each.kind is not FindingKind.UNUSED]
    assert single_finding(findings)[:2] == (declared.name, FindingKind.TWO_MEANINGS)


def test_name_with_two_meanings_in_rows_is_reported() -> None:
    other = Fact("A", FactSource.LOCAL, "Something else.")
    twin = Table("u", "", SOUND.states[:1], (Row("u.1", "off", other, "off"), Row("u.2", "off", ALWAYS, "off")))
    assert ("A", FindingKind.TWO_MEANINGS) in {(each.where, each.kind) for each in lint([SOUND, twin])}


def test_finding_is_formatted_as_one_line() -> None:
    assert str(LintFinding("t", "on", FindingKind.NEVER_LEFT, "no way")) == "t: on: never left: no way"
    assert str(LintFinding("", "A", FindingKind.UNUSED, "not used")) == "tables: A: unused: not used"


# ------------------------------------------------------------------------------------------------- the command


def test_check_lists_the_findings() -> None:
    check = lint_tables({"t": table(("off", A, "gone"), ("off", A, "on"), ("on", C, "gone"))})
    assert check.verdict is Verdict.BROKEN
    shadowed, unreachable = check.problem.splitlines()
    assert shadowed == "t: t.2: shadowed: whenever 'A' holds, a row above fires: t.1"
    assert ": unreachable: " in unreachable


def test_check_reports_success() -> None:
    check = lint_tables({"t": SOUND})
    assert (check.verdict, check.problem, check.figures) == (Verdict.PASSED, "", {"rows": 5, "tables": 1})


def test_command_names_the_missing_solver(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "z3", None)
    monkeypatch.delitem(sys.modules, "model_check.proof.lint")
    monkeypatch.delitem(sys.modules, "model_check.checks.runner")
    result = CliRunner().invoke(main, ["protocol", "check", "--only", "lint"])
    assert result.exit_code == 1
    assert result.output == "hacore: z3 is not installed: pip install '.[check]' in hacore's sources\n"


# --------------------------------------------------------------------------------------------------------- truth tables

guards = st.recursive(
    st.sampled_from([*FACTS, ALWAYS]),
    lambda inner: st.one_of(
        inner.map(lambda guard: ~guard),
        st.tuples(inner, inner).map(lambda pair: pair[0] & pair[1]),
        st.tuples(inner, inner).map(lambda pair: pair[0] | pair[1]),
    ),
    max_leaves=6,
)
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
    assert any(finding.kind is FindingKind.CONTRADICTION for finding in lint([checked])) == (possible == 0)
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
