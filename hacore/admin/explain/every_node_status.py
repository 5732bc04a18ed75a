"""Where each entry of ``every_node`` works, and which services cannot work without it."""

from __future__ import annotations

from collections.abc import Collection

from msgspec import Struct

from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.names import join_names


class EveryNodeStatus(Struct, frozen=True):
    """A daemon, a mount or a gateway that the nodes watch."""

    unit: str | None
    works_on: list[str]
    fails_on: list[str]
    unknown_on: list[str]
    """The other nodes that should have it: these are offline, are being updated, or have no result."""
    needed_by: list[str]


def list_every_node(view: ClusterView) -> dict[str, EveryNodeStatus]:
    """Return the enabled entries by name."""
    entries = {}
    for name, rule in view.rules.checks.items():
        states = {}
        for node_name, node in view.nodes.items():
            if node.member and rule.is_expected_on(node_name):
                states[node_name] = node.checks[name].state if name in node.checks else "unknown"
        entries[name] = EveryNodeStatus(
            unit=rule.check.unit or None,
            works_on=[node for node, state in states.items() if state == "passing"],
            fails_on=[node for node, state in states.items() if state == "failing"],
            unknown_on=[node for node, state in states.items() if state not in {"passing", "failing"}],
            needed_by=sorted(rule.resources),
        )
    return entries


def explain_unmet_need(view: ClusterView, wanted: Collection[str]) -> str:
    """Return a sentence about the ``wanted`` services that lack an entry of every_node; "" if none does."""
    for name, entry in list_every_node(view).items():
        users = [sid for sid in wanted if entry.fails_on and name in view.rules.checks_of(sid)]
        # A service that no node can take has the name of its last node.
        homeless = [sid for sid in users if view.services[sid].state == "recovery" and not entry.works_on]
        lacking = [sid for sid in users if view.services[sid].node in entry.fails_on or sid in homeless]
        if lacking:
            subject = lacking[0] if len(lacking) == 1 else f"{len(lacking)} services"
            place = join_names(entry.fails_on) if entry.works_on or entry.unknown_on else "every node"
            return f"{subject} cannot work, because {name} fails on {place}."
    return ""
