"""State what the proof of the cluster's model has shown of some tables, and what a variant assumes for that."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from hacore.core.protocol.table import Table
from model_check.models import declare_cluster
from model_check.models.configs import PROOF_CONFIG
from model_check.models.properties import NO_NEEDLESS_RESET, SAFETY_PROPERTIES
from model_check.variant import Variant, as_variant

LIVE_MOVE_ASSUMPTION = "A service is not moved live to a node that has a leftover of it."


def describe_proved(tables: Mapping[str, Table]) -> Iterator[str]:
    """Yield lines with the properties that a successful proof has shown, and with the variant's assumptions."""
    variant = as_variant(tables)
    weakened = _list_weakened(variant)
    yield "Proved, for any number of nodes, services and masters:"
    for prop in SAFETY_PROPERTIES:
        if prop.name in variant.replaces:
            yield f"  - {_describe_replacement(variant, prop.name)}"
        elif prop.name in weakened:
            yield f"  - {prop.name}, except for leftovers: {prop.sentence}"
        else:
            yield f"  - {prop.sentence}"
    yield from (f"  - {invariant.sentence}" for invariant in variant.invariants)
    properties = {prop.name for prop in (*SAFETY_PROPERTIES, NO_NEEDLESS_RESET)}
    yield from (f"  - {_describe_replacement(variant, name)}" for name in variant.replaces if name not in properties)
    if NO_NEEDLESS_RESET.name in variant.replaces:
        yield f"Left to the explorations: {_describe_replacement(variant, NO_NEEDLESS_RESET.name)}"
    for meaning in variant.meanings:
        for leftover in meaning.leftovers:
            yield f"A copy of a service, or its start, is a leftover in this case: {leftover.sentence}"
    if variant.meanings:
        yield "The variant assumes:"
        yield from (f"  - {meaning.sentence}" for meaning in variant.meanings)
        yield from (f"  - {premise}" for premise in _list_own_premises(variant))
    if weakened:
        yield f"  - {LIVE_MOVE_ASSUMPTION}"


def _describe_replacement(variant: Variant, name: str) -> str:
    return f"{variant.replaces[name].name}, in place of {name}: {variant.replaces[name].sentence}"


def _list_weakened(variant: Variant) -> set[str]:
    """Return the names of hacore's properties whose formulas disregard the variant's leftovers."""
    if not variant.meanings:
        return set()
    with_meanings = declare_cluster(PROOF_CONFIG, variant)
    without = declare_cluster(PROOF_CONFIG, dict(variant))
    return {prop.name for prop in SAFETY_PROPERTIES if prop.formula(with_meanings) is not prop.formula(without)}


def _list_own_premises(variant: Variant) -> list[str]:
    own = declare_cluster(PROOF_CONFIG).premises
    return [str(premise) for premise in declare_cluster(PROOF_CONFIG, variant).premises if premise not in own]
