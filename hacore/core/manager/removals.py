"""Keeps a new service or node from inheriting the reports about a removed one with the same name.

An idle or offline node does not update its reports. No other writer may do that for it, because the revision of a
report shows whether it is from the node's present boot. So the master marks the obsolete entries in its own status.
All readers leave them out, including the node itself, whose next report therefore lacks them. That ends the mark.

The master does remember where a removed or unmanaged service was left running. No watchdog guards it, so the end of
that node's lock shows nothing. A new service that may be the same waits for the node's answer, or for its power-off.
To find those, the master keeps digests of what the service has used.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from hacore.core.documents.document_catalog import NODE_REPORTS
from hacore.core.documents.document_keys import lrm_key, machine_key
from hacore.core.documents.manager_status import (
    NOT_RUNNING_STATES,
    UNREADABLE,
    LeftService,
    ObsoleteEntries,
    drop_entries,
)
from hacore.core.manager.round_state import RoundState

_REPORTS_BY_SERVICE = [report for report in NODE_REPORTS if report.is_by_service]


def mark_obsolete_entries(round_state: RoundState) -> None:
    """Update ``Status.obsolete_entries``."""
    snapshot = round_state.snapshot
    earlier = round_state.status.obsolete_entries
    marks = {key: mark for key, mark in earlier.items() if mark.revision == snapshot[key].revision}
    for key, sids in _find_obsolete(round_state):
        if sids:
            marked = marks[key].sids if key in marks else []
            marks[key] = ObsoleteEntries(snapshot[key].revision, sorted(sids.union(marked)))
    round_state.status.obsolete_entries = marks


def _find_obsolete(round_state: RoundState) -> Iterator[tuple[str, set[str]]]:
    """Yield the key of each report about services, and the services whose entries have become obsolete."""
    known = round_state.resources.keys() | round_state.records.keys()
    for node in sorted(round_state.lrms):
        lrm = round_state.lrms[node]
        sids = {sid for sid, report in lrm.services.items() if report.exits or report.problem}
        if node not in round_state.node_names:  # its other reports are deleted
            yield lrm_key(node), sids
            continue
        yield lrm_key(node), _select_removed(round_state, sids)
        for report in _REPORTS_BY_SERVICE:
            key = report.key(node)
            yield key, round_state.cache.list_reported(round_state.snapshot, key) - known


def _select_removed(round_state: RoundState, sids: Iterable[str]) -> set[str]:
    # A service with an invalid configuration has only a record.
    return {sid for sid in sids if sid not in round_state.resources and sid not in round_state.records}


def note_left_running(round_state: RoundState, sid: str) -> None:
    """Remember the node of a service whose record is about to be dropped, if hacore has run it there."""
    record = round_state.records[sid]
    is_unseen = record.state == "new" and not record.arrived
    if is_unseen or record.state in NOT_RUNNING_STATES or record.state == "fence":  # a marked node is always reset
        return
    left = round_state.status.left_running
    boot = round_state.snapshot[machine_key(record.node)].revision
    digests = round_state.find_use_digests(sid)
    service = LeftService(boot, None if digests is None else sorted(digests))
    round_state.status.left_running = left | {record.node: left.get(record.node, {}) | {sid: service}}


def note_declared_holds(round_state: RoundState) -> None:
    """Update ``Status.declared_holds``. A removed service keeps its entry for as long as its record."""
    resources = round_state.resources
    kept = {sid: names for sid, names in round_state.status.declared_holds.items() if sid not in resources}
    declared = kept | {sid: resource.holds for sid, resource in resources.items() if resource.holds}
    round_state.status.declared_holds = {sid: names for sid, names in declared.items() if sid in round_state.records}


def forget_left_running(round_state: RoundState) -> None:
    """Forget the services that are managed again, or that have ended with their machine."""
    left = {}
    for node, services in round_state.status.left_running.items():
        if node in round_state.powered_off or node not in round_state.node_names:
            continue
        boot = round_state.snapshot[machine_key(node)].revision
        of_this_boot = (sid for sid, service in services.items() if service.boot == boot)
        if kept := {sid: services[sid] for sid in of_this_boot if not _is_managed_again(round_state, sid)}:
            left[node] = kept
    round_state.status.left_running = left


def _is_managed_again(round_state: RoundState, sid: str) -> bool:
    record = round_state.records.get(sid)
    return record is not None and record.state not in {"new", UNREADABLE}


def forget_failures(round_state: RoundState, sids: Iterable[str]) -> None:
    """Drop the failed starts and moves of those of the services that are removed."""
    if removed := _select_removed(round_state, sids):
        failures = {node: drop_entries(counts, removed) for node, counts in round_state.status.failures.items()}
        round_state.status.failures = {node: counts for node, counts in failures.items() if counts}
        round_state.status.failed_starts = drop_entries(round_state.status.failed_starts, removed)
