"""The largest inductive subset of an invariant with broken conjuncts."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from model_check.language.model import BOOL, Context, Field, Model
from model_check.mutants.houdini import InductiveSubset
from model_check.proof.induction import Prover

STONES = ("first", "second", "last", "apart")


def dominoes() -> Prover:
    """Make a prover for a row of dominoes: each falls after the one before it. The invariants: each one stands."""
    model = Model("dominoes", [Field(stone, BOOL, (), False) for stone in STONES])

    def falls(stone: str, after: Sequence[str] = ()) -> None:
        def fall(c: Context) -> None:
            c.when(*(getattr(c, before) for before in after))
            setattr(c, stone, True)

        model.add_action(stone, fall, {})

    falls("second", ["first"])
    falls("last", ["second"])
    falls("first")
    falls("apart")
    model.invariants |= {stone: ~getattr(model.state(), stone) for stone in STONES}
    return Prover(model)


CHAIN, FIRST, APART = (1, 2), 3, 4


@pytest.mark.parametrize(
    ("steps", "kept"),
    [
        (CHAIN, {"first", "second", "last", "apart"}),
        ((*CHAIN, APART), {"first", "second", "last"}),
        ((*CHAIN, FIRST), set()),
        ((2, FIRST), {"second", "last", "apart"}),
    ],
    ids=["all preserved", "unneeded one broken", "needed one broken", "chain interrupted"],
)
def test_conjuncts_that_depend_on_a_broken_one_are_removed(steps: tuple[int, ...], kept: set[str]) -> None:
    assert InductiveSubset(["last"]).preserved_by(dominoes(), steps) == kept


def test_proofs_are_reused_for_the_next_mutant() -> None:
    subset, prover = InductiveSubset(["last"]), dominoes()
    assert subset.preserved_by(prover, (*CHAIN, APART))
    assert not subset.preserved_by(prover, (*CHAIN, FIRST))
    assert subset.preserved_by(prover, CHAIN) == set(STONES)
