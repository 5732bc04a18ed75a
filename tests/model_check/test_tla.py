"""TLC finds exactly the states of the ground model in the generated module."""

import re
from functools import partial
from pathlib import Path
from random import Random

import pytest

from model_check.explore import explore
from model_check.language.expr import BOOL, Enum, Timer
from model_check.language.ground import GroundModel
from model_check.language.model import Context, Field, Model
from model_check.tla import cross_check
from model_check.tla.module_writer import module_text
from model_check.tla.tlc import TlcError, TlcVerdict, run_tlc
from tests.model_check.prover_models import move_model
from tests.model_check.random_models import THING, TYPES, ModelGenerator, reachable_states

PROGRAMS = Enum("Program", ("none", *(f"p{number}" for number in range(200))))


@pytest.fixture(scope="module")
def ground() -> GroundModel:
    """Many random models over the same fields. The first step selects one of them, so TLC starts only once."""
    generator = ModelGenerator(Random(1))
    generator.fields = [Field(f"f{number}", type_) for number, type_ in enumerate(TYPES)]
    generator.fields += [Field("g", BOOL, (THING, THING)), Field("h", Timer(2), (THING,))]
    model = Model("together", [*generator.fields, Field("program", PROGRAMS)])

    def begin(name: str, c: Context) -> None:
        c.when(c.program == "none")
        c.program = name

    for name in PROGRAMS.values[1:]:
        model.add_action(f"begin {name}", partial(begin, name))
        model.actions += [action.restrict(model.state().program == name) for action in generator.model().actions]
    return GroundModel(model)


def parse_state(text: str) -> tuple[str, ...]:
    """Return the values in a state that TLC has dumped, in the order of their places."""
    variables = sorted(re.sub(r'"|thing', "", text.lower()).split("/\\ "))
    return tuple(re.findall(r"[=>]\s+(\w+)", " ".join(variables)))


@pytest.mark.slow
def test_tlc_finds_the_same_states(ground: GroundModel, tmp_path: Path) -> None:
    settings = f"SPECIFICATION Spec INVARIANT TypeOK\n\\* Options: -dump {tmp_path}/all"
    assert run_tlc("Model", settings, {"Model": module_text(ground)}).verdict is TlcVerdict.OK
    dumped = re.split(r"State \d+:\n", (tmp_path / "all.dump").read_text())[1:]
    found = (sorted(ground.decode(state).items()) for state in reachable_states(ground))
    assert {*map(parse_state, dumped)} == {tuple(str(value).lower() for _, value in state) for state in found}


@pytest.mark.thorough
def test_explorer_agrees_with_tlc() -> None:
    ground = GroundModel(move_model())
    assert cross_check.count_with_tlc(ground) == explore(ground).counts


@pytest.mark.thorough
def test_value_outside_its_type_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    ground = GroundModel(move_model())
    monkeypatch.setattr(cross_check, "module_text", lambda _: module_text(ground).replace("{0, 1, 2, 3}", "{1}"))
    with pytest.raises(TlcError, match="TypeOK does not hold in"):
        cross_check.count_with_tlc(ground)
