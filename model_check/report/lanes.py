"""The lanes of a sequence diagram: which daemon takes a step of a counterexample, and what it sends to whom."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from hacore.core.protocol.table import Action, Scope, Table
from model_check.report.outcome import Step

ENVIRONMENT = "environment"
"""The lane of faults, of time, and of operators."""
ON_NODE = ", node "
"""Separates the name of a lane from the number of its node."""

DAEMONS = {
    "lrm": "LRM, node {n}",
    "crm": "CRM {m}",
    "worker": "workers, node {n}",
    "part": "supervisor of part {p}",
    "service": "service record",
    "node": "node record",
    "power": "power record",
    "gate": "LRM",
    "copy": "LRM",
    "replica": "run {p}",
    "takeover": "takeover, node {n}",
    "watchdog": "multiplexer",
    "lease": "interlock, node {n}",
    "lock": "lock, node {n}",
    "owner": "owner record",
    "hold": "hold record, node {n}",
}
"""By table, which is also the name of the model's field with the daemon's state."""
DOCUMENT_TABLES = {"lock", "owner", "hold"}
"""Their lanes stand for documents, which any interlock may step, and which no event interrupts."""

RECEIVERS = {Scope.STORE: "store", Scope.DEVICE: "devices", Scope.SERVICE: "services"}
"""The lane that receives an effect, unless one of the next two names another."""
DEVICES = {"lrm": "watchdog", "lease": "watchdog", "crm": "fence device", "watchdog": "hardware"}
"""By table."""
RECEIVERS_BY_ACTION = {
    "SPAWN_WORKER": "workers",
    "END_ORPHANS": "workers",
    "ASK_PEERS": "other nodes",
    "AGREE": "other nodes",
    "ACCEPT": "clients",
    "REFUSE": "clients",
}
SHARED_RECEIVERS = {"store", "other nodes", "fence device"}
"""All other receivers are on the node of the daemon."""


def assign_lanes(step: Step, binding: Mapping[str, int], tables: Mapping[str, Table]) -> Step:
    """Return the step with its lane and its messages. ``binding``: the values of the step's parameters."""
    table = step.row.partition(".")[0]
    if table not in tables:
        is_client = "k" in binding and "n" not in binding  # next to a node, k is another one
        return replace(step, lane="clients" if is_client else ENVIRONMENT, messages=_find_interruptions(step))
    effect = tables[table].by_id[step.row].effect
    is_answer = "(done)" in step.name  # the multiplexer's model takes a second step when a call returns
    messages = {_find_receiver(table, effect, binding): effect.name} if effect and not is_answer else {}
    return replace(step, lane=DAEMONS[table].format_map(binding), messages=messages)


def _find_receiver(table: str, effect: Action, binding: Mapping[str, int]) -> str:
    receiver = RECEIVERS[effect.scope]
    if effect.scope is Scope.DEVICE:
        receiver = DEVICES.get(table, receiver)
    receiver = RECEIVERS_BY_ACTION.get(effect.name, receiver)
    return f"{receiver}{ON_NODE}{binding['n']}" if "n" in binding and receiver not in SHARED_RECEIVERS else receiver


def _find_interruptions(event: Step) -> dict[str, str]:
    """Return a message to each daemon whose state an event of the environment changes."""
    label = event.name.partition("(")[0].removeprefix("world.").replace("_", " ")
    messages = {}
    for place in event.changes:
        field, _, indices = place.removesuffix("]").partition("[")
        if field in DAEMONS and field not in DOCUMENT_TABLES:
            number = indices.partition(",")[0]
            messages[DAEMONS[field].format(n=number, m=number, p=number)] = label
    return messages
