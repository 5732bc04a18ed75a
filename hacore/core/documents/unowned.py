"""The side effects that no service owns, and the services that they keep on their node.

A side effect is a container, guest, unit, mount or address that outlives the processes which have created it. Each LRM
publishes those that appeared while a service was starting, as long as they exist. The kernel does not record who has
asked for one, so only an operator can decide: by declaring that a service holds it, or by dismissing it.

Until then, a stop would not show that all of the service has ended. So the service leaves its node only after a reset
or a power-off, which ends the side effect, too. :mod:`hacore.core.evidence.side_effects` lists who enforces that.
The same holds for a running service with a declared hold that was never seen. The real thing may have another name.

A container or guest that starts at boot is unowned, too, until it is declared or dismissed: the script of any command
or unit may have created it. That is only a warning, and keeps no service on its node.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from shlex import join

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.document_keys import lrm_key
from hacore.core.documents.findings_report import has_inspection_failed
from hacore.core.documents.lrm_status import LrmStatus, ServiceReport, is_from_this_boot, lrm_of
from hacore.core.documents.manager_status import NOT_RUNNING_STATES, ServiceRecord, status_of
from hacore.core.documents.node_reports import (
    AUTOSTART_REPORT,
    BOOT_STARTERS_REPORT,
    COPIES_REPORT,
    COPY_WARNING_S,
    PREREQUISITES_REPORT,
    Autostart,
    Lack,
)
from hacore.core.documents.resources import Resource, resources_of
from hacore.core.protocol.reasons import Cause
from hacore.core.protocol.service_results import NO_HOLDS
from hacore.core.protocol.store_requests import Snapshot

FENCED_STATES = frozenset({"fence", "recovery"})
"""The states in which a service leaves its node whatever has appeared there."""


class Unowned(Struct, frozen=True):
    """Why a stop on a node would not show that all of a service has ended."""

    node: str
    names: tuple[str, ...]
    """What has appeared during its start, and is neither declared nor dismissed."""
    missing: tuple[str, ...] = ()
    """What it has declared, but was never seen to have."""

    def describe(self, sid: str) -> str:
        """Return the problem as a clause."""
        if not self.names:
            return describe_missing(sid, self.missing, self.node)
        return f"{' and '.join(self.names)} appeared on {self.node} while {sid} was starting, and may belong to it"

    @property
    def command(self) -> str:
        """The command that releases all services which were starting at that time."""
        return f"node dismiss {join(self.names)}"

    def advise(self, sid: str) -> str:
        """Return how to release the service."""
        if not self.names:
            return f"correct the declaration with `hacore set {sid} --holds NAME`, or run `hacore restart {sid}`"
        return f"if that belongs to no service, run `hacore {self.command}`"


def describe_missing(sid: str, names: Sequence[str], node: str) -> str:
    """Return as a clause that a running service lacks these holds."""
    return f"{sid} was never seen to have {' and '.join(names)} on {node}"


def list_declared(resources: Mapping[str, Resource], node: str) -> set[str]:
    """Return what the services of a node have declared that they hold."""
    return {name for resource in resources.values() if resource.node == node for name in resource.holds}


def select_unowned(
    node: str,
    reports: Mapping[str, ServiceReport],
    records: Mapping[str, ServiceRecord],
    resources: Mapping[str, Resource],
) -> dict[str, Unowned]:
    """Return the services that must stay on the node, by the reports of its LRM."""
    holding = {sid: report for sid, report in reports.items() if report.has_holds}
    has_side_effects = any(report.side_effects for report in holding.values())
    declared = list_declared(resources, node) if has_side_effects else set()
    found = {}
    for sid in sorted(holding.keys() & records.keys() & resources.keys()):
        resource = resources[sid]
        names = tuple(
            name for name in holding[sid].side_effects if name not in declared and name not in resource.dismissed
        )
        report = NO_HOLDS if records[sid].state in NOT_RUNNING_STATES else holding[sid].holds
        missing = tuple(name for name in report.missing if name in resource.holds)
        if (names or missing) and records[sid].node == node:
            found[sid] = Unowned(node, names, missing)
    return found


def join_unowned(
    snapshot: Snapshot,
    lrms: Mapping[str, LrmStatus],
    records: Mapping[str, ServiceRecord],
    resources: Mapping[str, Resource],
) -> dict[str, Unowned]:
    """Return the services that must stay on their node, by the reports of all these LRMs.

    A report from before a boot does not count. The LRM withdraws it, but only if it can become active.
    """
    found: dict[str, Unowned] = {}
    for node, lrm in sorted(lrms.items()):
        if is_from_this_boot(snapshot, lrm_key(node), node):
            found |= select_unowned(node, lrm.services, records, resources)
    return {sid: unowned for sid, unowned in found.items() if records[sid].state not in FENCED_STATES}


def unowned_of(snapshot: Snapshot) -> dict[str, Unowned]:
    """Return the services that must stay on their node. Raises DocumentError."""
    records = status_of(snapshot).services
    lrms = {node: lrm_of(snapshot, node) for node in {record.node for record in records.values()}}
    return join_unowned(snapshot, lrms, records, resources_of(snapshot))


def runs_own_commands(sid: str, resource: Resource) -> bool:
    """Whether the service is or has a command or a unit, which may create anything."""
    return any(part.startswith(("proc:", "unit:")) for part in (sid, *resource.part_ids()))


def list_unowned_autostarts(snapshot: Snapshot, resources: Mapping[str, Resource], node: str) -> list[Autostart]:
    """Return what starts when the node boots, and is neither declared nor dismissed. Raises DocumentError."""
    reported = AUTOSTART_REPORT.read(snapshot, node)
    if not reported or not any(runs_own_commands(sid, resource) for sid, resource in resources.items()):
        return []
    settled = {name for resource in resources.values() for name in (*resource.holds, *resource.dismissed)}
    return [autostart for autostart in reported if settled.isdisjoint(autostart.names)]


def has_other_starter(snapshot: Snapshot, resources: Mapping[str, Resource], node: str, at_s: float) -> bool:
    """Whether the node has reported that something else than hacore may start a service there, or use its disk.

    A second copy counts if it was a warning at the time of day ``at_s``. So does a search for starters that has ceased
    to work, because its last report may lack one. Raises DocumentError.
    """
    searches = (BOOT_STARTERS_REPORT, AUTOSTART_REPORT)
    if any(has_inspection_failed(snapshot, node, report.prefix) for report in searches):
        return True
    lrm = lrm_of(snapshot, node)
    suspects = {*BOOT_STARTERS_REPORT.read(snapshot, node)}
    reasons = [(sid, problem.reason) for sid, problem in lrm.problems.items()]
    lacks = PREREQUISITES_REPORT.read(snapshot, node)
    reasons += [(sid, lack.reason) for sid, lack in lacks.items() if isinstance(lack, Lack)]
    suspects.update(sid for sid, reason in reasons if reason.code is Cause.OTHER_STARTER)
    for sid, copy in COPIES_REPORT.read(snapshot, node).items():
        if copy.may_run or at_s - copy.at_s < COPY_WARNING_S:
            suspects.add(sid)
    for sid, report in lrm.services.items():
        if sid in resources and report.holds.starter and {*report.side_effects} - {*resources[sid].dismissed}:
            suspects.add(sid)
    return not suspects.isdisjoint(resources) or bool(list_unowned_autostarts(snapshot, resources, node))


def dismiss_autostarts(resources: Mapping[str, Resource], names: Collection[str]) -> dict[str, Resource]:
    """Return all services, with these containers and guests dismissed for each one that could have created them."""
    changed = {
        sid: replace(resource, dismissed=[*dict.fromkeys((*resource.dismissed, *sorted(names)))])
        for sid, resource in resources.items()
        if runs_own_commands(sid, resource)
    }
    return {**resources, **changed}


def add_dismissals(
    resources: Mapping[str, Resource], obstacles: Mapping[str, Sequence[str]], names: Collection[str]
) -> dict[str, Resource]:
    """Return all services, with these side effects dismissed for those that have them among their ``obstacles``."""
    changed = {
        sid: replace(resources[sid], dismissed=[*resources[sid].dismissed, *(name for name in found if name in names)])
        for sid, found in obstacles.items()
    }
    return {**resources, **changed}
