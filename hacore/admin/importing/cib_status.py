"""Reads from the status section of a CIB what runs where."""

from __future__ import annotations

from math import inf

from hacore.admin.importing.cib_document import CibElement
from hacore.admin.importing.cib_model import (
    Cib,
    Primitive,
)

NOT_RUNNING, NOT_INSTALLED, PENDING = 7, 5, 193
RUNNING_CODES, PROMOTED_CODES = {0, 190}, {8, 191}
"""The exit codes of an OCF agent's monitor, each with its variant for a degraded resource."""


def read_status(cib: Cib, root: CibElement) -> list[tuple[str, CibElement]]:
    """Give each primitive the result of its history, and return each node's name with its element ``node_state``.

    Without any, the CIB does not show what runs.
    """
    for status in root.find("status"):
        status.is_judged = True
    by_id = {each.id: each for each in cib.primitives}
    unames = {each.id: each.get("uname") for each in cib.configuration.follow("nodes", "node")}
    states = [(it.get("uname") or unames.get(it.id, it.id), it) for it in root.follow("status", "node_state")]
    for node, state in states:
        is_lost = state.get("in_ccm") in {"false", "0"}
        if is_lost and state.get("expected") == "down":
            continue
        for history in state.follow("lrm", "lrm_resources", "lrm_resource"):
            if primitive := by_id.get(history.id) or by_id.get(history.id.rpartition(":")[0]):
                _read_history(primitive, node, history, is_lost)
    return states


def _read_history(primitive: Primitive, node: str, history: CibElement, is_lost: bool) -> None:
    primitive.is_probed = True
    is_active, failure, is_plain = False, "", primitive.kind != "drbd"
    for operation in sorted(history.find("lrm_rsc_op"), key=_rank):
        name, code = operation.get("operation"), operation.parse("rc-code", int, PENDING)
        if name in {"stop", "migrate_to", "demote"}:
            is_active = code != 0
        elif name == "monitor" and code in {NOT_RUNNING, *RUNNING_CODES, *PROMOTED_CODES}:
            is_active = code in PROMOTED_CODES or (code in RUNNING_CODES and is_plain)
        elif name == "promote" or (name in {"start", "migrate_from"} and is_plain):
            is_active = True
        harmless = {PENDING, *RUNNING_CODES, *PROMOTED_CODES}
        if name == "monitor" and not operation.parse("interval", int, 0):  # a probe
            harmless |= {NOT_RUNNING, NOT_INSTALLED}
        failure = "" if code in harmless else f"{name} on {node}"
        primitive.failure = failure or primitive.failure
    if not is_active:
        return
    primitive.running_on.add(node)
    if is_lost:
        primitive.doubt = f"{primitive.id} was last seen on {node}, which is offline"
    elif failure:
        primitive.doubt = f"{primitive.id} may still run after its failed {failure}"


def _rank(operation: CibElement) -> tuple[float, int]:
    """Order operations by time. A pending one has the call id -1, and all results of one monitor share their id."""
    call = operation.parse("call-id", int, 0)
    return inf if call < 0 else call, operation.parse("last-rc-change", int, 0)
