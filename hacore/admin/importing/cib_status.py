"""Reads from the status section of a CIB what runs where."""

from __future__ import annotations

from collections import defaultdict
from math import inf

from hacore.admin.importing.cib_document import Cib, CibElement
from hacore.admin.importing.cib_resources import Primitive

NOT_RUNNING, NOT_INSTALLED, PENDING = 7, 5, 193
RUNNING_CODES, PROMOTED_CODES = {0, 190}, {8, 191}
"""The exit codes of an OCF agent's monitor, each with its variant for a degraded resource."""


class CibStatus:
    """The result of each primitive's history of operations. Nodes have Pacemaker's names."""

    def __init__(self, cib: Cib, primitives: list[Primitive]) -> None:
        self.running: dict[Primitive, set[str]] = defaultdict(set)
        """The nodes on which each primitive may be active, or for DRBD promoted."""
        self.probed: set[Primitive] = set()
        """The primitives that have a history. Pacemaker has not looked for the others yet, so they may run."""
        self.doubts: dict[Primitive, str] = {}
        """Why a primitive that may be active is perhaps not, so that hacore might start or restart it."""
        self.failures: dict[Primitive, str] = {}
        """A failed operation in the history of a primitive, such as ``start on n1``."""
        self.states: list[tuple[str, CibElement]] = []
        """The element ``node_state`` of each node. Without any, the CIB does not show what runs."""
        for status in cib.root.find("status"):
            status.is_judged = True
        by_id = {each.id: each for each in primitives}
        unames = {each.id: each.get("uname") for each in cib.configuration.follow("nodes", "node")}
        for state in cib.root.follow("status", "node_state"):
            node = state.get("uname") or unames.get(state.id, state.id)
            self.states.append((node, state))
            is_lost = state.get("in_ccm") in {"false", "0"}
            if is_lost and state.get("expected") == "down":
                continue
            for history in state.follow("lrm", "lrm_resources", "lrm_resource"):
                if primitive := by_id.get(history.id) or by_id.get(history.id.rpartition(":")[0]):
                    self._read_history(primitive, node, history, is_lost=is_lost)

    def _read_history(self, primitive: Primitive, node: str, history: CibElement, *, is_lost: bool) -> None:
        self.probed.add(primitive)
        is_active, failure = False, ""
        for operation in sorted(history.find("lrm_rsc_op"), key=_rank):
            name, code = operation.get("operation"), operation.parse("rc-code", int, -1)
            if name in {"stop", "migrate_to", "demote"}:
                is_active = code != 0
            elif name == "monitor" and code in {NOT_RUNNING, *RUNNING_CODES, *PROMOTED_CODES}:
                is_active = code in PROMOTED_CODES or (code in RUNNING_CODES and primitive.kind != "drbd")
            elif name == "promote" or (name in {"start", "migrate_from"} and primitive.kind != "drbd"):
                is_active = True
            failure = f"{name} on {node}" if _has_failed(operation) else ""
            if failure:
                self.failures[primitive] = failure
        if not is_active:
            return
        self.running[primitive].add(node)
        if is_lost:
            self.doubts[primitive] = f"{primitive.id} was last seen on {node}, which is offline"
        elif failure:
            self.doubts[primitive] = f"{primitive.id} may still run after its failed {failure}"


def _rank(operation: CibElement) -> tuple[float, int]:
    """Order operations by time. A pending one has the call id -1, and all results of one monitor share their id."""
    call = operation.parse("call-id", int, 0)
    return inf if call < 0 else call, operation.parse("last-rc-change", int, 0)


def _has_failed(operation: CibElement) -> bool:
    code = operation.parse("rc-code", int, PENDING)
    is_probe = operation.get("operation") == "monitor" and not operation.parse("interval", int, 0)
    if is_probe and code in {NOT_RUNNING, NOT_INSTALLED}:
        return False
    return code not in {PENDING, *RUNNING_CODES, *PROMOTED_CODES}
