"""Guards hold as written, and a table that breaks a rule is rejected."""

from itertools import product
from operator import not_

import pytest
from hypothesis import given

from hacore.core.protocol.table import ALWAYS, Action, Fact, FactSource, Guard, Row, Scope, State, Table, TableError
from tests.unit.core.protocol.example_guards import GONE, OFF, ON, A, B, C, guards

READ = Fact("READ", FactSource.READ, "A document contains it.")
KEPT = Fact("KEPT", FactSource.STORE, "The document has not been written since.")
NOTE = Action("NOTE", Scope.LOCAL, "Remember.")
FEED = Action("FEED", Scope.DEVICE, "Feed the watchdog.")
WRITE = Action("WRITE", Scope.STORE, "Write the document.")

STAY = Row("t.off.stay", "off", ALWAYS, "off", ends_round=True)
LEAVE = Row("t.on.leave", "on", ALWAYS, "gone")

VALUATIONS: list[dict[Fact, bool]] = [
    dict(zip((A, B, C), values, strict=True)) for values in product((False, True), repeat=3)
]


def table(*rows: Row, states: tuple[State, ...] = (OFF, ON, GONE)) -> Table:
    return Table("t", "A theory.", states, rows)


# ---------------------------------------------------------------------------------------------------------- guards


@pytest.mark.parametrize(
    ("guard", "holds_with"),
    [
        (A & B, "AB ABC"),
        (A | B, "B A BC AC AB ABC"),
        (~A, "- C B BC"),
        (~(A | B) & C, "C"),
        (A & B | C, "C BC AC AB ABC"),
        (A & (B | C), "AC AB ABC"),
        (ALWAYS, "- C B BC A AC AB ABC"),
    ],
    ids=str,
)
def test_guard_holds_as_written(guard: Guard, holds_with: str) -> None:
    """``holds_with`` names the facts that are true together when the guard holds."""
    held = [facts for facts in VALUATIONS if guard.holds(facts.__getitem__)]
    true = ["".join(fact.name for fact in facts if facts[fact]) or "-" for facts in held]
    assert sorted(true) == sorted(holds_with.split())


@given(guards)
def test_guard_can_be_parsed_from_its_text(guard: Guard) -> None:
    names: dict[str, Guard] = {"A": A, "B": B, "C": C, "always": ALWAYS}
    again: Guard = eval(str(guard), names)
    for facts in VALUATIONS:
        assert again.holds(facts.__getitem__) == guard.holds(facts.__getitem__)
    assert list(again.facts()) == list(guard.facts())


def test_text_has_only_necessary_parentheses() -> None:
    assert str(A & B & C) == "A & B & C"
    assert str(A & (B | ~C)) == "A & (B | ~C)"
    assert str(A & B | C) == "A & B | C"
    assert str(~(A & B)) == "~(A & B)"


def test_guard_names_its_facts_in_the_order_of_the_text() -> None:
    assert list((C & ~(A | C)).facts()) == [C, A, C]
    assert list(ALWAYS.facts()) == []


@pytest.mark.parametrize("guard", [A, ~A, A & B, A | B, ALWAYS], ids=str)
def test_guard_has_no_truth_value(guard: Guard) -> None:
    """So ``A and B``, ``not A`` and ``if A`` fail at once, instead of giving a wrong guard."""
    for misuse in (bool, not_):
        with pytest.raises(TypeError, match=r"combine guards with & \| ~ .* ask Guard.holds"):
            misuse(guard)


@pytest.mark.parametrize("other", [True, "B", None])
def test_guard_combines_with_guards_only(other: object) -> None:
    with pytest.raises(TypeError, match="is not a guard"):
        A & other  # type: ignore[operator]
    with pytest.raises(TypeError, match="is not a guard"):
        A | other  # type: ignore[operator]


def test_facts_of_one_name_are_one_fact() -> None:
    assert Fact("A", FactSource.READ, "Another sentence.") == A
    assert A != B
    assert A & B == A & B != B & A


# ---------------------------------------------------------------------------------------------------------- tables


def row(guard: Guard, *do: Action, given: tuple[Fact, ...] = (), id: str = "t.off.go", target: str = "on") -> Row:
    return Row(id, "off", guard, target, do=do, given=given)


def test_first_row_that_holds_fires() -> None:
    first, second = row(A & B), Row("t.off.other", "off", A, "gone", do=(NOTE, FEED))
    made = table(first, second, STAY, LEAVE)
    assert made.find_row("off", {A, B}.__contains__) is first
    assert made.find_row("off", {A}.__contains__) is second
    assert made.find_row("off", {B}.__contains__) is STAY
    assert made.facts_of("off") == (A, B)
    assert made.facts_of("on") == ()
    assert (made.initial, second.effect, first.effect) == ("off", FEED, None)
    with pytest.raises(TableError, match="gone is final"):
        made.find_row("gone", {A}.__contains__)


def test_table_lists_each_fact_and_action_once() -> None:
    made = table(row(A | B | A, WRITE, NOTE, given=(KEPT,)), STAY, LEAVE)
    assert made.facts == (A, B, KEPT)
    assert made.actions == (WRITE, NOTE)
    assert made.by_id["t.on.leave"] is LEAVE
    assert made.states_by_name["gone"] is GONE


def test_phase_has_the_public_name_of_its_parent() -> None:
    assert State("on.warming", "Warms up.", parent="on").public_name == "on"
    assert ON.public_name == "on"


NOT_TOTAL_MESSAGE = "state off is not total: end it with a row guarded by ALWAYS"


def check_rejected(message: str, *rows: Row, states: tuple[State, ...] = (OFF, ON, GONE)) -> None:
    with pytest.raises(TableError, match=r"^table t: ") as raised:
        table(*rows, states=states)
    assert message in str(raised.value)


def test_broken_table_is_rejected() -> None:
    check_rejected("state off is declared twice", STAY, LEAVE, states=(OFF, ON, GONE, OFF))
    orphan = State("on", "", "nowhere")
    check_rejected("state on lies within nowhere, which is not declared", STAY, LEAVE, states=(OFF, orphan, GONE))
    check_rejected("row id t.off.stay is used twice", STAY, STAY, LEAVE)
    check_rejected("state gone is final, yet row t.back leaves it", STAY, LEAVE, Row("t.back", "gone", ALWAYS, "off"))
    check_rejected("state on is not total", STAY)
    check_rejected(NOT_TOTAL_MESSAGE, row(A), LEAVE)
    check_rejected(NOT_TOTAL_MESSAGE, row(A | ~A), LEAVE)
    check_rejected(NOT_TOTAL_MESSAGE, STAY, row(A), LEAVE)
    check_rejected("row t.lost names the state nowhere", STAY, LEAVE, Row("t.lost", "nowhere", A, "off"))


@pytest.mark.parametrize(
    ("message", "broken"),
    [
        ("row id off.go does not begin with 't.'", row(A, id="off.go")),
        ("row id table.off.go does not begin with 't.'", row(A, id="table.off.go")),
        ("row t.off.go names the state nowhere", row(A, target="nowhere")),
        ("row t.off.go has two effects", row(A, FEED, NOTE, WRITE)),
        ("row t.off.go has two effects", row(A, FEED, FEED)),
        ("only the store can check a fact whose source is 'store'", row(A & ~KEPT, WRITE)),
        ("'given' is for facts that the store checks", row(A, WRITE, given=(KEPT, B))),
        ("'given' needs an effect on the store", row(A, given=(KEPT,))),
        ("'given' needs an effect on the store", row(A, FEED, given=(KEPT,))),
        ("has an effect, yet READ was merely read", row(A & ~READ, FEED)),
    ],
)
def test_broken_row_is_rejected(message: str, broken: Row) -> None:
    check_rejected(message, broken, STAY, LEAVE)


def test_fact_that_was_read_may_guard_a_row_without_effect() -> None:
    """The same two rows as the broken one above, with a state between them."""
    decide = Row("t.off.go", "off", A & ~READ, "on")
    act = Row("t.on.act", "on", ALWAYS, "gone", do=(FEED,))
    assert table(decide, STAY, act).find_row("off", {A}.__contains__).target == "on"


def test_replaced_rows_keep_their_places() -> None:
    table = Table(
        "t",
        "",
        (State("one", ""), State("two", ""), State("gone", "", final=True)),
        (
            Row("t.go", "one", A, "two"),
            Row("t.stay", "one", ALWAYS, "one"),
            Row("t.end", "two", A, "gone"),
            Row("t.wait", "two", ALWAYS, "two"),
        ),
    )
    leap = table.copy_row("t.go", target="gone")
    variant = table.replace_rows({"t.go": (leap, Row("t.back", "one", B, "one")), "t.end": (), "t.wait": ()})
    assert [row.id for row in variant.rows] == ["t.go", "t.back", "t.stay"]
    assert [state.name for state in variant.states] == ["one", "gone"], "a state that no row leaves any more is gone"
    assert table.by_id["t.go"].target == "two"
    extended = table.replace_rows({"t.end": Row("t.end", "two", A, "three")}, State("three", "", final=True))
    assert "three" in extended.by_state
    with pytest.raises(TableError, match="there is no row t"):
        table.replace_rows({"t.nothing": ()})
    with pytest.raises(TableError, match="is not total"):
        table.replace_rows({"t.stay": ()})
