"""Each property has one name, one sentence and one meaning, in every tool that checks it."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

from hacore.core.protocol import properties
from hacore.core.protocol.properties import PropertyDeclaration
from model_check.models.properties import NO_NEEDLESS_RESET, REACHABILITY_PROPERTIES, SAFETY_PROPERTIES
from model_check.proof.invariants import INVARIANTS
from model_check.pve.deviations import DEVIATIONS
from tests.simulation.past_bugs.bugs import BUGS
from tests.support.repository import ROOT

DECLARED = [value for value in vars(properties).values() if isinstance(value, PropertyDeclaration)]
SENTENCES = dict(DECLARED)
SPEC_ONLY = {"TypeOK", "CoreInit", "CoreNext", "Safety", "Inductive"}
"""Properties of the specification itself: its types, its inductive invariant, and that it refines the core."""


def test_no_two_properties_share_a_name_or_a_sentence() -> None:
    assert len({declared.name for declared in DECLARED}) == len(DECLARED)
    assert len({declared.sentence for declared in DECLARED}) == len(DECLARED)


def test_proof_does_not_use_a_name_for_something_else() -> None:
    """Its auxiliary invariants have names of their own, which must not be those of other properties."""
    formulas = (*SAFETY_PROPERTIES, *INVARIANTS, NO_NEEDLESS_RESET)
    assert {
        formula.name: formula.sentence
        for formula in formulas
        if SENTENCES.get(formula.name, formula.sentence) != formula.sentence
    } == {}


def test_all_checked_properties_are_declared() -> None:
    checked = {formula.name for formula in (*SAFETY_PROPERTIES, *REACHABILITY_PROPERTIES.values())}
    broken = {getattr(deviation, "broken_property", properties.SINGLE_OWNER.name) for deviation in DEVIATIONS}
    names = (
        checked | {getattr(violated, "name", violated) for violated in broken} | {bug.broken_property for bug in BUGS}
    )
    assert names - SENTENCES.keys() == set()


def test_specification_uses_the_same_names() -> None:
    names = set[str]()
    for config in (ROOT / "spec").glob("*/*.cfg"):
        for words in re.findall(r"^(?:INVARIANTS?|PROPERTY|PROPERTIES) ([\w ]*)", config.read_text(), re.MULTILINE):
            names |= set(words.split())
    assert names - SENTENCES.keys() == SPEC_ONLY


def find_declarations(path: Path) -> Iterator[int]:
    """The lines in which a property is declared."""
    source = path.read_text()
    for node in ast.walk(ast.parse(source)) if PropertyDeclaration.__name__ in source else ():
        if isinstance(node, ast.Call) and getattr(node.func, "id", "") == PropertyDeclaration.__name__:
            yield node.lineno


def test_properties_are_declared_in_one_module() -> None:
    files = [path for package in ("hacore", "hacore_lab", "model_check") for path in (ROOT / package).rglob("*.py")]
    assert [path for path in files if any(find_declarations(path))] == [Path(properties.__file__)]
