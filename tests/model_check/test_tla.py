"""TLC finds exactly the states of the ground model in the generated module, and the text is readable."""

import ast
import random
import re
import subprocess
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import cache
from pathlib import Path

import pytest

from model_check.language.expr import BOOL, Count, Domain, Duration, Enum, Expr, LangError, Ref, Timer, lift
from model_check.language.ground import GroundModel, evaluate
from model_check.language.model import (
    TIMER_OFF,
    TRUE,
    Context,
    Field,
    Model,
    all_of,
    every,
    has_passed,
    implies,
    is_ahead,
    is_no_later,
    ite,
    now_plus,
    outlasts,
    postpone,
    some,
)
from model_check.tla.cross_check import Counts, compare_with_tlc
from model_check.tla.module_writer import config_text, module_text
from model_check.tla.tlc import TlcError, TlcResult, TlcVerdict, find_jar, find_java, run_tlc

NODE, SERVICE = Domain("Node", 2), Domain("Service", 3)
SHORT, LONG = Duration("Short", 1), Duration("Long", 3)
MODE = Enum("Mode", ("wait", "active", "lost", "never"))

# --------------------------------------------------------------------------------------- a plain search, and TLC's


def states(ground: GroundModel, **chosen: object) -> dict[tuple[int, ...], int]:
    """Return every reachable state with its level."""
    level = [ground.initial_state(**chosen)]
    found = dict.fromkeys(level, 1)
    while level:
        depth = found[level[0]] + 1
        reached = dict.fromkeys(after for state in level for _, after in ground.successors(state))
        level = [state for state in reached if state not in found]
        found.update(dict.fromkeys(level, depth))
    return found


def check(folder: Path, name: str, text: str, settings: str) -> TlcResult:
    """Run TLC on a module."""
    (folder / f"{name}.tla").write_text(text)
    return run_tlc(folder / f"{name}.tla", settings, workers=1, deadlock=False, short_run=True)


def enumerate_states(folder: Path, name: str, text: str, settings: str) -> tuple[str, str]:
    """Return TLC's output, and all states that it found."""
    (folder / f"{name}.tla").write_text(text)
    (folder / f"{name}.cfg").write_text(settings)
    options = ["-XX:+UseParallelGC", "-XX:TieredStopAtLevel=1", f"-Djava.io.tmpdir={folder}", "-cp", str(find_jar())]
    command = [str(find_java()), *options, "tlc2.TLC", "-deadlock", "-metadir", "meta", "-dump", "all", name]
    output = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False).stdout
    return output, (folder / "all.dump").read_text()


RENAMED = {"vars_2": "vars", "xWF_x": "WF_x"}
"""Fields of :func:`odd_names_model` whose names are reserved, by their names in TLA+."""


def parse_dump(text: str) -> Iterator[dict[str, object]]:
    """Parse the states dumped by TLC, as :meth:`GroundModel.decode` returns them."""
    for state in re.split(r"State \d+:\n", text)[1:]:
        shown: dict[str, object] = {}
        for name, value in re.findall(r"/\\ (\w+) = ((?:.|\n)*?)(?=\n/\\|\n\n)", state):
            shown.update(places(RENAMED.get(name, name), to_python(value)))
        yield shown


@cache
def to_python(value: str) -> object:
    for pattern, ours in ((r"\b(?:node|service)(\d)\b", r"\1"), (r"\(", "{"), (r"\)", "}"), (":>", ":"), ("@@", ",")):
        value = re.sub(pattern, ours, value)
    return ast.literal_eval(value.replace("TRUE", "True").replace("FALSE", "False"))


def places(name: str, value: object, index: tuple[int, ...] = ()) -> Iterator[tuple[str, object]]:
    if isinstance(value, dict):
        for at, inner in value.items():
            yield from places(name, inner, (*index, at))
    else:
        yield (f"{name}[{','.join(map(str, index))}]" if index else name), value


def rows_of(shown: Iterable[Mapping[str, object]]) -> list[str]:
    return sorted(str(sorted(state.items())) for state in shown)


# ------------------------------------------------------------------------------------------------- small models


def leases() -> Model:
    """A timer that expires, and is renewed before that."""
    model = Model("leases", [Field("lock", Ref(NODE, none=True), initial=None), Field("lease", Timer(3))])

    @model.action(n=NODE)
    def take(c: Context, n: Expr) -> None:
        c.when((c.lock == None) | has_passed(c.lease))  # noqa: E711 - symbolic
        c.lock, c.lease = n, now_plus(LONG)

    @model.action()
    def shorten(c: Context) -> None:
        c.when(is_ahead(c.lease, SHORT), ~is_ahead(c.lease, LONG))
        c.lease = TIMER_OFF

    @model.action()
    def give(c: Context) -> None:
        c.when(~has_passed(c.lease))
        c.lock = None

    def tick(c: Context) -> None:
        c.lock = ite(outlasts(c.lease), c.lock, None)

    model.add_action("world.tick", tick, {}, row="w.t", passes_time=True)
    return model


def deadlines() -> Model:
    """A timer per element, set from another timer, and limited to its maximum."""
    model = Model(
        "deadlines", [Field("reset_at", Timer(4), (NODE,)), Field("limit", Timer(2)), Field("idle", Timer(2))]
    )

    @model.action(n=NODE)
    def arm(c: Context, n: Expr) -> None:
        c.when(
            has_passed(c.reset_at[n]) | is_no_later(c.reset_at[n], c.limit),
            has_passed(c.idle),
            ~is_ahead(c.idle),
            ~is_ahead(c.idle, SHORT),
        )
        c.reset_at[n] = postpone(c.limit, LONG)

    @model.action()
    def extend(c: Context) -> None:
        c.limit = postpone(c.limit, SHORT)

    model.add_action("pass", lambda c: c.when(every(NODE, lambda n: outlasts(c.reset_at[n]))), {}, passes_time=True)
    return model


def counts() -> Model:
    """Counters that grow to their maximum."""
    model = Model("counts", [Field("gen", Count(3), (NODE,)), Field("ack", Count(2), initial=1)])

    @model.action(n=NODE)
    def ask(c: Context, n: Expr) -> None:
        c.when(~(c.gen[n] > c.ack.next()))
        c.gen[n] = c.gen[n].next()

    @model.action(n=NODE)
    def answer(c: Context, n: Expr) -> None:
        c.when(c.ack < c.gen[n], ~(c.gen[n] == 1))
        c.ack = c.ack.next()

    return model


def rows() -> Model:
    """Writes to whole rows and columns, and a quantifier over two domains."""
    model = Model("rows", [Field("runs", BOOL, (NODE, SERVICE)), Field("seen", Ref(SERVICE, none=True), (NODE,), None)])

    @model.action(n=NODE, s=SERVICE)
    def start(c: Context, n: Expr, s: Expr) -> None:
        c.when(every(NODE, lambda m: (m == n) | ~c.runs[m, s]))
        c.runs[n, s] = True

    @model.action(n=NODE)
    def crash(c: Context, n: Expr) -> None:
        c.when(some(NODE, lambda m: some(SERVICE, lambda s: c.runs[m, s] & ~(m == n))))
        c.runs[n, :] = False
        c.seen[:] = lambda m: ite(m == n, None, c.seen[m])

    @model.action(s=SERVICE)
    def swap(c: Context, s: Expr) -> None:
        c.runs[:, s] = lambda m: some(NODE, lambda o: ~(o == m) & c.runs[o, s])
        c.seen[0] = s

    return model


def chain() -> Model:
    """References read through references; as an index, None is the last."""
    fields = [Field("at", Ref(NODE), (SERVICE,), 1), Field("boss", Ref(NODE, none=True), (NODE,), None)]
    model = Model("chain", [*fields, Field("chief", Ref(NODE, none=True), (), None), Field("up", BOOL, (NODE,))])

    @model.action(s=SERVICE)
    def follow(c: Context, s: Expr) -> None:
        c.when(c.boss[c.at[s]] != None)  # noqa: E711 - symbolic
        c.at[s] = ite(c.boss[c.at[s]] == None, 0, c.boss[c.at[s]])  # noqa: E711 - symbolic

    @model.action(n=NODE, m=NODE)
    def rise(c: Context, n: Expr, m: Expr) -> None:
        c.when(c.chief == c.boss[n], ~c.up[c.boss[c.boss[n]]] | ~(n == m))
        c.boss[n] = m
        c.up[c.chief] = ~c.up[n]

    @model.action(n=NODE)
    def elect(c: Context, n: Expr) -> None:
        c.when(~(c.chief == None) | ~c.up[c.chief])  # noqa: E711 - symbolic
        c.chief = ite(c.up[n], c.boss[n], n)

    return model


def modes() -> Model:
    """Choices; a field that never changes, an action that never fires."""
    fields = [Field("mode", MODE, (NODE,), "wait"), Field("last", MODE, (), "lost"), Field("fixed", BOOL)]
    model = Model("modes", fields)

    @model.action(n=NODE)
    def step(c: Context, n: Expr) -> None:
        c.when(c.mode[n].isin("wait", "active"), implies(c.fixed, c.last == "wait"))
        c.when(((c.mode[n] == "wait") & ~(c.last == "active")) | ((c.last == "lost") & ~(c.mode[n] == "wait")))
        c.mode[n] = ite(c.mode[n] == "wait", "active", c.last)
        c.last = c.mode[n]
        c.fixed = c.fixed & (c.mode[n] == "lost")

    @model.action(n=NODE)
    def reset(c: Context, n: Expr) -> None:
        c.when(
            ~c.mode[n].isin("wait", "active", "never"),
            ~(c.last == "never"),
            ite(c.last == "wait", c.mode[n] == "lost", ~c.fixed),
        )
        c.mode[n] = "wait"

    @model.action()
    def never(c: Context) -> None:
        c.when(c.fixed)
        c.last = "wait"

    return model


def truths() -> Model:
    """Compound formulas as values: without parentheses, ``x' = a /\\ b`` would mean ``(x' = a) /\\ b``."""
    model = Model("truths", [Field(name, BOOL) for name in "abcd"] + [Field("named", Ref(NODE, none=True), (), None)])

    def mix(c: Context, n: Expr) -> None:
        c.a = c.b & (c.c | ~c.d)
        c.b = c.named == n
        c.c = ~c.c

    model.add_action("mix", mix, {"n": NODE})
    model.add_action("flip", lambda c: setattr(c, "d", ~c.d), {})
    model.add_action("name", lambda c, n: setattr(c, "named", n), {"n": NODE})
    return model


class Formulas:
    """Generates random formulas over the fields of :func:`formula_model`."""

    def __init__(self, context: Context, seed: int) -> None:
        self.c, self.random = context, random.Random(seed)

    def truth(self, depth: int, *nodes: Expr) -> Expr:
        c, below = self.c, depth - 1

        def one_of(*makes: Callable[[], Expr]) -> Expr:
            return self.random.choice(makes)()

        def truth(*more: Expr) -> Expr:
            return self.truth(below, *more, *nodes)

        def node() -> Expr:
            return self.node(below, *nodes)

        if not depth:
            moments = (
                is_ahead(c.t, SHORT),
                is_ahead(c.t),
                has_passed(c.u),
                outlasts(c.t),
                is_no_later(c.t, c.u),
                c.u == TIMER_OFF,
            )
            return self.random.choice(moments)
        return one_of(
            lambda: truth() & truth(),
            lambda: truth() | truth(),
            lambda: ~truth(),
            lambda: implies(truth(), truth()),
            lambda: ite(truth(), truth(), truth()),
            lambda: some(NODE, truth),
            lambda: every(NODE, truth),
            lambda: lift(c.on[node()], BOOL),
            lambda: node() == node(),
            lambda: node() == self.random.choice([0, 1, None]),
            lambda: ite(truth(), c.n, c.n.next()) < c.n.next(),
            lambda: is_no_later(postpone(ite(truth(), c.t, c.u), SHORT), ite(truth(), c.t, now_plus(LONG))),
        )

    def node(self, depth: int, *nodes: Expr) -> Expr:
        if depth <= 0:
            return lift(self.random.choice([self.c.one, *nodes]), Ref(NODE, none=True))
        inner = self.node(depth - 1, *nodes)
        chosen = ite(self.truth(depth - 1, *nodes), inner, self.random.choice([0, 1, None]))
        return lift(self.random.choice([inner, self.c.two[inner], chosen]), inner.type)


def formula_model() -> Model:
    """Make a model with random formulas: wherever one holds, a step leads to a state that records its number."""
    formula_count = 40
    recorded = Enum("Recorded", ("none", *(f"f{number}" for number in range(formula_count))))
    fields = [
        Field("one", Ref(NODE, none=True), (), None),
        Field("two", Ref(NODE), (NODE,)),
        Field("on", BOOL, (NODE,)),
        Field("n", Count(1)),
        Field("t", Timer(2)),
        Field("u", Timer(1)),
        Field("recorded", recorded, (), "none"),
    ]
    model = Model("formulas", fields)
    context = model.state()
    unrecorded = context.recorded == "none"

    @model.action(n=NODE)
    def change(c: Context, n: Expr) -> None:
        c.when(unrecorded)
        c.on[n], c.one = ~c.on[n], ite(c.on[n], None, n)

    @model.action(n=NODE)
    def turn(c: Context, n: Expr) -> None:
        c.when(unrecorded)
        c.two[n], c.n = ite(c.two[n] == 0, ite(has_passed(c.t), 1, c.two[0]), 0), c.n.next()

    @model.action()
    def arm(c: Context) -> None:
        c.when(unrecorded)
        c.t, c.u = postpone(c.t, SHORT), now_plus(SHORT)

    model.add_action("tick", lambda c: c.when(unrecorded), {}, passes_time=True)
    for number in range(formula_count):
        formula = Formulas(context, number).truth(4)

        def record(c: Context, formula: Expr = formula, number: int = number) -> None:
            c.when(unrecorded, formula)
            c.recorded = f"f{number}"

        model.add_action(f"record.{number}", record, {})
    return model


def combine(*makes: Callable[[], Model]) -> Model:
    """Combine small models: the first step selects one of them. So TLC starts only once for all."""
    parts = [make() for make in makes]
    names = Enum("Part", ("none", *(part.name for part in parts)))
    model = Model(
        "together", [Field("part", names, (), "none"), *(field for part in parts for field in part.fields.values())]
    )
    for part in parts:

        def begin(c: Context, name: str = part.name) -> None:
            c.when(c.part == "none")
            c.part = name

        model.add_action(f"begin.{part.name}", begin, {})
        begun = model.state().part == part.name
        model.actions += [
            replace(action, name=f"{part.name}.{action.name}", guards=(begun, *action.guards))
            for action in part.actions
        ]
    return model


def odd_names_model() -> Model:
    """Make a model with names that are reserved in TLA+, and with two writes to one field."""
    fields = [Field("vars", BOOL, (NODE,)), Field("WF_x", Enum("Next", ("one", "two")), (), "one"), Field("Spec", BOOL)]
    model = Model("odd", fields)
    for name in ("a.b", "a_b", "a.b (lost)", "WF_vars", "TRUE", "n"):

        def write(c: Context, n: Expr, m: Expr) -> None:
            c.when(~(n == m))
            c.vars[n] = ~c.vars[m]
            c.WF_x = ite(c.vars[n], c.WF_x, "two")

        model.add_action(name, write, {"n": NODE, "m": NODE})
    last = model.actions[-1]
    swapped = [replace(update, index=last.params[1:], value=TRUE) for update in last.updates if update.field.domains]
    model.actions[-1] = replace(last, updates=(*last.updates, *swapped))
    model.invariants["always.on"] = model.state().Spec | TRUE
    return model


def choice_model() -> Model:
    """Make a model with fields that each run chooses. A chosen field has the same value for all indices."""
    policy = Enum("Policy", ("keep", "change"))
    chosen = [Field("policy", policy, (), "keep", chosen=True), Field("home", Ref(NODE), (SERVICE,), chosen=True)]
    model = Model("choosing", [*chosen, Field("at", Ref(NODE, none=True), (SERVICE,), None), Field("moves", Count(2))])

    @model.action(s=SERVICE)
    def place(c: Context, s: Expr) -> None:
        c.at[s] = c.home[s]

    @model.action(s=SERVICE, n=NODE)
    def move(c: Context, s: Expr, n: Expr) -> None:
        c.when(c.policy == "change", c.at[s] == c.home[s], ~(n == c.home[s]))
        c.at[s], c.moves = n, c.moves.next()

    c = model.state()
    model.invariants["Few moves"] = ~(c.moves == 2) | some(SERVICE, lambda s: c.at[s] == c.home[s])
    return model


def door_model() -> Model:
    """Make a model of a door that opens and closes, and of nodes that enter."""
    place = Enum("Place", ("outside", "inside"))
    model = Model(
        "door", [Field("open", BOOL, (), False, "It opens and closes."), Field("at", place, (NODE,), "outside")]
    )

    def swing(c: Context) -> None:
        c.open = ~c.open

    @model.action(n=NODE)
    def enter(c: Context, n: Expr) -> None:
        c.when(c.open, c.at[n] == "outside")
        c.at[n] = "inside"

    model.add_action("door.swing", swing, {}, row="d.s")
    return model


# ---------------------------------------------------------------------------------------------------------- tests


@pytest.mark.slow
def test_tlc_finds_the_same_states(tmp_path: Path) -> None:
    model = combine(leases, deadlines, counts, rows, chain, modes, truths, odd_names_model, formula_model)
    ground = GroundModel(model)
    found = states(ground)
    text, settings = module_text(model, "Together", ground), config_text(model, ground, ["TypeOK"])
    output, dump = enumerate_states(tmp_path, "Together", text, settings)
    assert "No error has been found" in output, output
    assert rows_of(parse_dump(dump)) == rows_of(map(ground.decode, found))


@pytest.mark.slow
def test_fields_are_chosen_for_a_run(tmp_path: Path) -> None:
    model, chosen = choice_model(), {"policy": "change", "home": 0}
    ground = GroundModel(model)
    broken = [
        depth
        for state, depth in states(ground, **chosen).items()
        if not evaluate(ground.invariants["Few moves"], state)
    ]
    settings = config_text(model, ground, ["TypeOK", "Few moves"], chosen=chosen)
    answer = check(tmp_path, "Chosen", module_text(model, "Chosen", ground), settings)
    assert (answer.verdict, answer.violated_property, len(answer.trace)) == (
        TlcVerdict.SAFETY,
        "Few_moves",
        min(broken),
    )
    with pytest.raises(LangError, match="moves cannot be chosen"):
        config_text(model, ground, [], chosen={"moves": 1})


@pytest.mark.thorough
def test_explorer_agrees_with_tlc() -> None:
    model, chosen = choice_model(), {"policy": "keep", "home": 1}
    ground = GroundModel(model)
    found = states(ground, **chosen)
    steps = sum(1 for state in found for _ in ground.successors(state))
    explored = Counts(len(found), 1 + steps, max(found.values()))
    conformance = compare_with_tlc(model, ground, explored, chosen=chosen, short_run=True)
    assert conformance.is_equal
    assert not replace(conformance, explorer=replace(explored, distinct=1)).is_equal


def test_chosen_fields_cannot_be_written() -> None:
    model = choice_model()

    @model.action()
    def choose(c: Context) -> None:
        c.policy = "keep"

    with pytest.raises(LangError, match="choose writes a field that is chosen"):
        module_text(model, "Choosing")


@pytest.mark.slow
def test_model_without_steps_has_one_state() -> None:
    model = Model("still", [Field("lock", Ref(NODE, none=True), initial=None)])
    assert compare_with_tlc(model, GroundModel(model), Counts(1, 1, 1), short_run=True).is_equal


@pytest.mark.thorough
def test_tlc_error_is_raised(monkeypatch: pytest.MonkeyPatch) -> None:
    model = choice_model()
    ground = GroundModel(model)
    settings = config_text(model, ground, ["Few moves"], chosen={"policy": "change"})
    monkeypatch.setattr("model_check.tla.module_writer.config_text", lambda *_, **__: settings)
    with pytest.raises(TlcError, match="Few_moves does not hold in"):
        compare_with_tlc(model, ground, Counts(1, 1, 1), short_run=True)


def test_module_text_is_readable() -> None:
    model = door_model()
    ground = GroundModel(model)
    assert module_text(model, "Door", ground) == DOOR
    assert config_text(model, ground, ["TypeOK"]) == DOOR_SETTINGS


DOOR = r"""---- MODULE Door ----
\* Made from the model door by model_check.tla, not written by hand.
EXTENDS Naturals, TLC

CONSTANTS
  Node  \* a domain

VARIABLES
  open,  \* It opens and closes.
  at

vars == <<open, at>>

Place == {"outside", "inside"}

TypeOK ==
  /\ open \in BOOLEAN
  /\ at \in [Node -> Place]

Init ==
  /\ open = FALSE
  /\ at = [n \in Node |-> "outside"]

enter(n) ==
  /\ open
  /\ at[n] = "outside"
  /\ at' = [at EXCEPT ![n] = "inside"]
  /\ UNCHANGED <<open>>

door_swing ==  \* d.s
  /\ open' = ~open
  /\ UNCHANGED <<at>>

Next ==
  \/ \E n \in Node : enter(n)
  \/ door_swing

Spec ==
  /\ Init
  /\ [][Next]_vars

====
"""

DOOR_SETTINGS = """\
CONSTANTS
  Node = {node0, node1}
SPECIFICATION
  Spec
INVARIANTS
  TypeOK
"""


def test_long_formulas_become_lists() -> None:
    fields = [Field(f"a_field_with_a_long_name_{number}", BOOL, (NODE,)) for number in range(4)]
    model = Model("long", fields)
    c = model.state()

    def on(n: Expr, *numbers: int) -> Expr:
        return all_of(getattr(c, fields[number].name)[n] for number in numbers)

    model.invariants["Long"] = every(
        NODE, lambda n: implies(on(n, 0, 1) | ite(on(n, 1), on(n, 2, 3, 1), on(n, 0)), ~on(n, 0, 1, 2, 3))
    ) | some(NODE, lambda n: on(n, 2))
    assert LISTS in module_text(model, "Long")


LISTS = r"""Long ==
  \/ \A n \in Node :
       \/ (a_field_with_a_long_name_0[n] /\ a_field_with_a_long_name_1[n])
       \/ (IF a_field_with_a_long_name_1[n]
           THEN /\ a_field_with_a_long_name_2[n]
                /\ a_field_with_a_long_name_3[n]
                /\ a_field_with_a_long_name_1[n]
           ELSE a_field_with_a_long_name_0[n])
       => ~/\ a_field_with_a_long_name_0[n]
           /\ a_field_with_a_long_name_1[n]
           /\ a_field_with_a_long_name_2[n]
           /\ a_field_with_a_long_name_3[n]
  \/ (\E n \in Node : a_field_with_a_long_name_2[n])
"""
