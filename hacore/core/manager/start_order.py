"""Start order: which services a requested start still waits for.

The LRM delays the job of such a start. The protocol allows any job to be late, so only the gate table has such a row.

The master's record is no evidence that a service runs: after a power failure it is still "running" until the node has
booted and checked, or is fenced. So the LRM of the earlier service checks that service for each start that waits, and
publishes the request ids of these starts in ``ServiceReport.cleared``.

In the same way, the LRM delays the planned stop of a service that others require: see
:mod:`hacore.core.manager.dependencies`. That wait has a time limit, because the service is not monitored meanwhile.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import inf

from msgspec import Struct

from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.manager_status import Status, status_of
from hacore.core.documents.names import join_names
from hacore.core.documents.rule_conflicts import find_cycles
from hacore.core.documents.rule_index import close_transitively, group_pairs, list_successions, select_rules
from hacore.core.documents.rules import StartOrder, rules_of
from hacore.core.manager.node_lifecycle import HEALTHY_NODE_STATES
from hacore.core.protocol.store_requests import Snapshot

STOPPING_STATES = frozenset({"request_stop", "relocate"})
_AWAITED_STATES = STOPPING_STATES | {"started", "migrate", "new"}


class OrderedStarts(Struct, frozen=True):
    """The requested starts to which a start-order rule applies."""

    waits_s: dict[str, dict[str, float]] = {}
    """By service to start: the services that it still waits for, each with the longest wait."""
    requests: dict[str, list[str]] = {}
    """By service that must run first: the request ids of the starts after it."""


def start_orders_of(snapshot: Snapshot) -> list[StartOrder]:
    """The start-order rules in force. Raises DocumentError."""
    orders = select_rules(rules_of(snapshot), StartOrder)
    cyclic = {id_ for ids, _ in find_cycles(orders) for id_ in ids}
    return [rule for id_, rule in orders.items() if id_ not in cyclic]


def find_dependents(rules: Sequence[StartOrder]) -> dict[str, set[str]]:
    """Return for each service those that start after it, also indirectly. A shutdown stops these first."""
    return close_transitively(group_pairs((earlier, later) for later, earlier in list_successions(rules)))


def find_ordered_starts(snapshot: Snapshot, status: Status, rules: Sequence[StartOrder]) -> OrderedStarts:
    """Apply the rules to the services that should run and are not recorded as running. Raises DocumentError."""
    starts = OrderedStarts()
    for rule in rules:
        for sid in rule.resources:
            record = status.services.get(sid)
            if record is None or record.state != "started" or record.running:
                continue
            waits_s = starts.waits_s.setdefault(sid, {})
            for earlier in rule.after:
                starts.requests.setdefault(earlier, []).append(record.request_id)
                if not _has_cleared(snapshot, status, earlier, record.request_id):
                    waits_s[earlier] = max(waits_s.get(earlier, 0.0), inf if rule.strict else rule.timeout_s)
    return starts


def _has_cleared(snapshot: Snapshot, status: Status, sid: str, request_id: str) -> bool:
    record = status.services.get(sid)
    if record is None or record.state != "started":
        return False
    lrm = lrm_of(snapshot, record.node)
    return lrm.get_answer(record.request_id).result == "success" and request_id in lrm.get_report(sid).cleared


def find_awaited_stops(status: Status, sid: str, required_by: Mapping[str, Mapping[str, float]]) -> dict[str, float]:
    """Return the dependents for which a planned stop of the service waits, each with the longest wait in seconds.

    It does not wait for one that is frozen, in error, or on an offline node.
    """
    is_unnoticed = sid in status.required_runs  # the master has not noted the dependents yet
    awaited = {}
    for dependent, wait_s in required_by.get(sid, {}).items():
        record = status.services.get(dependent)
        if record is None or not (is_unnoticed or dependent in status.dependent_stops):
            continue
        if record.state in _AWAITED_STATES and status.nodes.get(record.node) in HEALTHY_NODE_STATES:
            awaited[dependent] = wait_s
    return awaited


def describe_waits(snapshot: Snapshot) -> dict[str, str]:
    """Return for each service whose start is delayed what it waits for. Raises DocumentError."""
    texts = {}
    rules = start_orders_of(snapshot)
    for sid, waits_s in find_ordered_starts(snapshot, status_of(snapshot), rules).waits_s.items():
        required = {earlier for rule in rules if rule.restart and sid in rule.resources for earlier in rule.after}
        if awaited := sorted(required & waits_s.keys()):
            texts[sid] = describe_requirement(sid, join_names(awaited))
        elif waits_s:
            limit = "" if inf in waits_s.values() else f", or after a wait of {max(waits_s.values()):g} s"
            texts[sid] = f"{sid} starts after {join_names(waits_s)}{limit}"
    return texts


def describe_requirement(sid: str, required: str) -> str:
    """Return that a service is down until one that it requires runs."""
    return f"{sid} waits for {required}, which it requires"
