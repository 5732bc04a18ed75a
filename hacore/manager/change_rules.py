"""Refuse an operator's change before it is written, and explain changes that the master holds back.

The daemons do not depend on these refusals: see :mod:`hacore.manager.admission`.
"""

from __future__ import annotations

from collections.abc import Collection

from hacore.documents.presence_reports import collect_reports
from hacore.documents.schema import (
    RESOURCES,
    UNREADABLE,
    Resource,
    admitted_of,
    dump,
    members_of,
    resources_of,
    status_of,
)
from hacore.documents.service_facts import Describer, collect_named_facts
from hacore.errors import RefusedError
from hacore.manager.admission import Holdings
from hacore.manager.dry_run import with_documents
from hacore.protocol.locks import Lock, agent_lock_key
from hacore.protocol.requests import Snapshot

UNSTABLE_STATES = frozenset(
    {"fence", "recovery", "freeze", "migrate", "relocate", "request_start_balance", "request_stop"}
)
"""States in which a service is moved or stopped, or in which it is unknown where it runs."""


def check_change(before: Snapshot, after: Snapshot, describe: Describer) -> None:
    """Raise RefusedError if a rule forbids replacing the documents. Both are without invalid parts."""
    old, new = _list_managed(before), _list_managed(after)
    for node in sorted({*members_of(before)} - {*members_of(after)}):
        check_node_can_leave(before, node)
    for sid in sorted(old.keys() - new.keys()):
        check_stable(before, sid)
    for sid in sorted(old.keys() & new.keys()):
        if old[sid].node != new[sid].node:
            _check_node_can_change(before, sid, new[sid].node)
    conflicts = find_conflicts(after, describe)
    for sid, resource in sorted(new.items()):
        if sid in old and old[sid].config == resource.config:
            continue
        instances = describe(sid, resource.config).instances
        if twice := next((instance for instance in instances if instances.count(instance) > 1), ""):
            raise RefusedError(f"two members of {sid} manage {twice}; remove one of them")
        if sid in conflicts:
            raise RefusedError(conflicts[sid])


def check_resources(snapshot: Snapshot, resources: dict[str, Resource], describe: Describer) -> dict[str, Resource]:
    """Return ``resources`` if they may replace the document. Raises RefusedError."""
    check_change(snapshot, with_documents(snapshot, {RESOURCES: dump(resources)}), describe)
    return resources


def find_conflicts(snapshot: Snapshot, describe: Describer) -> dict[str, str]:
    """Return the services that are configured to use what another one holds, and what to do about each.

    A configuration that no master has examined yet counts as admitted.
    """
    facts, names = collect_named_facts(snapshot, describe)
    managed, status = _list_managed(snapshot), status_of(snapshot)
    holders = (sid for sid, record in status.services.items() if sid in managed or record.state == UNREADABLE)
    holdings = Holdings(facts, holders)
    for sid in managed.keys() - status.held_back.keys():
        holdings.add(sid, facts[sid].wanted_uses)

    def explain(holder: str, use: int) -> str:
        if use in facts[holder].wanted_uses or holder in status.held_back:
            advice = f"change that service with `hacore set {holder}`, or remove it first"
            return f"{holder} manages {names[use]} already; {advice}"
        return f"{holder} manages {names[use]} until its next stop; run `hacore restart {holder}` first"

    return {sid: explain(*conflict) for sid in managed if (conflict := holdings.find_conflict(sid))}


def explain_admissions(snapshot: Snapshot, describe: Describer) -> dict[str, str]:
    """Return why services or their changes are held back. Includes conflicts that an earlier version has allowed."""
    status, conflicts = status_of(snapshot), find_conflicts(snapshot, describe)
    return {sid: f"{sid} is in conflict: {reason}" for sid, reason in conflicts.items()} | {
        sid: f"{'the change of ' * (sid in status.services)}{sid} is held back: {conflicts.get(sid, reason)}"
        for sid, reason in status.held_back.items()
    }


def _list_managed(snapshot: Snapshot) -> dict[str, Resource]:
    return {sid: resource for sid, resource in resources_of(snapshot).items() if resource.state != "ignored"}


def check_stable(snapshot: Snapshot, sid: str, unstable_states: Collection[str] = UNSTABLE_STATES) -> None:
    """Raise RefusedError while it is unknown where the service runs, or whether its node guards it."""
    record = status_of(snapshot).services.get(sid)
    if record and record.state in unstable_states:
        raise RefusedError(f"{sid} is in state {record.state}; wait until that has changed (see `hacore status`)")


def _check_node_can_change(snapshot: Snapshot, sid: str, node: str) -> None:
    status = status_of(snapshot)
    record = status.services.get(sid)
    is_moved_by_hand = status.disarm is not None and status.disarm.mode == "ignore"
    if record and record.state != "stopped" and record.node != node and not is_moved_by_hand:
        raise RefusedError(f"{sid} may be running on {record.node}; run `hacore relocate {sid} {node}`")


def check_node_can_leave(snapshot: Snapshot, node: str) -> None:
    """Raise RefusedError while the node has services, or hacore runs there."""
    status = status_of(snapshot)
    records, state = status.services, status.nodes.get(node)
    here = {sid for sid, resource in resources_of(snapshot).items() if resource.node == node}
    here |= {sid for sid, record in records.items() if node in {record.node, record.target}}
    if here:
        states = {records[sid].state for sid in here & records.keys()}
        if state == "online" and "started" in states:  # a maintenance moves no other services
            advice = f"node-maintenance enable {node}"
        else:
            advice = f"relocate {min(here)} NODE" if states == {"stopped"} else "status"
        raise RefusedError(f"{node} still has services: {', '.join(sorted(here))}; run `hacore {advice}`")
    if Lock.from_document(snapshot[agent_lock_key(node)]).owner or state in {"online", "maintenance"}:
        raise RefusedError(f"{node} is online; stop hacore on it and wait until `hacore status` shows that")


def is_search_needed(snapshot: Snapshot, sid: str, new: Resource, describe: Describer) -> bool:
    """Whether the other nodes must search for a changed configuration. A new service is searched for anyway."""
    old = resources_of(snapshot)[sid]
    if new.state == "ignored" or sid not in status_of(snapshot).services or new.config == old.config:
        return False
    in_effect = admitted_of(snapshot).get(sid) or old
    return not describe(sid, in_effect.config).includes(describe(sid, new.config))


def collect_proposal_reports(snapshot: Snapshot, resource: Resource) -> dict[str, str]:
    """Return by other node whether the proposed configuration runs there; "" if the node has not reported yet."""
    return collect_reports(snapshot, status_of(snapshot), resource.proposal_id, resource.node)


def check_absent_elsewhere(snapshot: Snapshot, sid: str, new: Resource) -> None:
    """Raise RefusedError unless every other node in operation has reported ``new`` as absent."""
    stored = resources_of(snapshot)[sid]
    if not stored.proposal_id or stored.proposed_config != new.config:
        raise RefusedError(f"{sid} was changed by another command meanwhile; run this one again")
    reports = collect_proposal_reports(snapshot, stored)
    override = "if you are sure that it does not run there, add --no-check"
    for answer, problem in (
        ("running", f"already runs on {{}}; stop it there, or {override}"),
        ("unknown", f"could not be checked on {{}}; see the log of hacore there, or {override}"),
        ("", f"was not checked in time on {{}}; see `hacore status`, or {override}"),
    ):
        if nodes := ", ".join(node for node, report in reports.items() if report == answer):
            raise RefusedError(f"{sid} was not changed, because its new configuration {problem.format(nodes)}")
