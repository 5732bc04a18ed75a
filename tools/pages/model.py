"""The pages of the reference about the model: what a variant may use, and what the checks cover."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from hacore.core.protocol.tables.crm_table import WRITE_CHANGES
from hacore_lab.diagrams.render import markdown_table
from model_check.checks.variant_problems import OUTCOMES
from model_check.declarations import DECLARATIONS, Declaration, Irrelevant, Safeguard
from model_check.language.expr import Enum
from model_check.language.model import Action
from model_check.models import build_semantics, declare_cluster
from model_check.models.configs import EVENTS, PROOF_CONFIG, SHUTDOWN_POLICIES
from model_check.models.properties import REACHABILITY_PROPERTIES
from model_check.proof.theorem import build_model

MAX_VALUES_SHOWN = 12


def _format_signature(step: Action) -> str:
    return f"{step.name.removeprefix('world.')}({', '.join(['c', *(param.args[0] for param in step.params)])})"


def _list_outcomes() -> Iterator[tuple[str, str]]:
    c = declare_cluster(replace(PROOF_CONFIG, policy=SHUTDOWN_POLICIES[0])).state()
    for semantics in build_semantics(c).values():
        for action in sorted(semantics.effects.keys() - {WRITE_CHANGES}, key=str):
            if outcomes := [f"`{name}`" for name in semantics.list_outcomes(action) if name in OUTCOMES]:
                yield f"`{action}`", ", ".join(outcomes)


def model_page() -> Iterator[str]:
    yield "The invariants and configurations of [a variant](../../model_check/README.md#variants) are made of these."
    yield from ("", "## Events", "")
    yield from markdown_table(("event", "what may happen"), ((f"`{name}`", text) for name, text in EVENTS.items()))
    yield from ("## What a configuration can reach", "")
    reachable = ((f"`{name}`", prop.sentence) for name, prop in REACHABILITY_PROPERTIES.items())
    yield from markdown_table(("name", "meaning"), reachable)
    yield from ("## Occasions", "")
    yield "A [meaning](../../model_check/README.md#meanings) can extend these steps of the environment, by their names:"
    steps = [action for action in build_model().actions if not action.row]
    yield from ("", ", ".join(f"`{_format_signature(step)}`" for step in steps) + ".", "")
    yield from ("It can extend each action of a table, too. These have further outcomes than their success:", "")
    yield from markdown_table(("action", "outcomes"), _list_outcomes())
    yield from ("## Fields", "")
    rows = []
    for field in declare_cluster(PROOF_CONFIG).fields.values():
        index = ", ".join(domain.name[0].lower() for domain in field.domains)
        meaning = field.sentence
        if isinstance(field.type, Enum) and len(field.type.values) <= MAX_VALUES_SHOWN:
            meaning += f" One of: {', '.join(field.type.values)}."
        rows.append((f"`c.{field.name}[{index}]`" if index else f"`c.{field.name}`", meaning))
    yield from markdown_table(("field", "meaning"), rows)


def declarations_page() -> Iterator[str]:
    yield "There are [three kinds](../../model_check/README.md#what-a-check-covers) of facts and actions."
    yield "`hacore protocol tables NAME` defines the facts and actions of a table."
    for table, declarations in DECLARATIONS.items():
        yield from ("", f"## {table}", "")
        rows = ((_format_kind(group), ", ".join(group.names.split()), group.reason) for group in declarations)
        yield from markdown_table(("kind", "facts and actions", "reason"), rows)


def _format_kind(declaration: Declaration) -> str:
    if isinstance(declaration, Safeguard):
        anchor = declaration.assumption.lower().replace(" ", "-")
        return f"safeguard of [{declaration.assumption}](assumptions.md#{anchor})"
    return "irrelevant" if isinstance(declaration, Irrelevant) else "modelled"
