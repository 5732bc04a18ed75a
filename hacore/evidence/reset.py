"""How a node gives up its services: whether it is reset or kills them, and whether its power was switched off.

A kill ends less than a reset. Work that a service has handed to another daemon continues, and the kernel still delivers
the writes of a dead process. An examination can miss both. So only an operator's declaration permits a kill, and a
finding can only veto it: a wrong finding may cause a reset, but does not prevent that of an undeclared service.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from hacore.documents.node_reports import CONTAINMENT_REPORT
from hacore.documents.schema import NOT_RUNNING_STATES, resources_of, settings_of, status_of
from hacore.evidence.observations import Unknown
from hacore.protocol.requests import Job, Snapshot


@dataclass(frozen=True)
class Declaration:
    """What the operator has declared about a service."""

    sid: str
    is_safe_to_kill: bool
    shared_storage: bool
    """False if the service writes to no shared storage, so that the storage of its node is no veto."""


def list_declarations(jobs: Iterable[Job]) -> list[Declaration]:
    """Return the declarations for the services of these jobs."""
    return [Declaration(job.sid, job.is_safe_to_kill, job.shared_storage) for job in jobs]


def find_reset_reasons(
    declarations: Iterable[Declaration], survivors: Mapping[str, str | Unknown], storage: Sequence[str] | Unknown
) -> dict[str, str]:
    """Return the services that require a reset, each with a sentence that names it. Without any, the node stays up.

    ``survivors``: by service, why a part of it may survive a kill unnoticed, or "" if nothing was found. A service
    without an entry counts as unknown. ``storage``: the shared storage that the node has had since it booted.
    """
    reasons = {}
    for declaration in declarations:
        survivor = survivors.get(declaration.sid, Unknown("its check took too long"))
        if reason := _explain(declaration, survivor, storage):
            reasons[declaration.sid] = f"{declaration.sid} {reason}"
    return reasons


def _explain(declaration: Declaration, survivor: str | Unknown, storage: Sequence[str] | Unknown) -> str:
    if not declaration.is_safe_to_kill:
        return "is not declared safe to kill"
    if isinstance(survivor, Unknown):
        return f"may not be contained: {survivor.text}"
    if survivor:
        return f"is not contained: {survivor}"
    if not declaration.shared_storage:
        return ""
    if isinstance(storage, Unknown):
        return f"may have pending writes to {storage.text}"
    return f"may have pending writes to {abbreviate(storage)}" if storage else ""


def abbreviate(names: Sequence[str]) -> str:
    """Return the first name, and the number of the others."""
    return f"{names[0]} and {len(names) - 1} more" if len(names) > 1 else names[0]


# ------------------------------------------------------------------------------------------------- the forecast
#
# The forecast rests on the findings that the nodes have published. The decision rests on a new examination, by the same
# function.


@dataclass(frozen=True)
class ResetForecast:
    """What happens to a node that must give up its services."""

    reasons: Mapping[str, str]
    """By service: why it requires a reset, in a sentence that names it."""
    unchecked: Sequence[str]
    """The services against which nothing was found, but that have not been examined while they ran."""
    undeclared: Sequence[str] = ()
    """The services of ``reasons`` that are not declared safe to kill."""
    candidates: Sequence[str] = ()
    """The undeclared services whose declaration no finding would veto."""

    @property
    def vetoes(self) -> dict[str, str]:
        """The reasons of the services that require a reset although they are declared safe to kill."""
        undeclared = set(self.undeclared)
        return {sid: reason for sid, reason in self.reasons.items() if sid not in undeclared}

    def describe(self) -> list[str]:
        """Return clauses that follow the node's name. That about the undeclared services is the first."""
        clauses = list(map(describe_reset, self.vetoes.values()))
        if self.undeclared:
            verb = "are" if len(self.undeclared) > 1 else "is"
            return [describe_reset(f"{abbreviate(self.undeclared)} {verb} not declared safe to kill"), *clauses]
        if clauses:
            return clauses
        if self.unchecked:
            return [f"may be reset if it is isolated: not yet examined while running: {', '.join(self.unchecked)}"]
        return ["kills its services and stays up if it is isolated"]


def describe_reset(reason: str) -> str:
    """Return a clause that follows the node's name."""
    return f"is reset if it is isolated, because {reason}"


def forecast_reset(snapshot: Snapshot, node: str) -> ResetForecast:
    """Return the forecast for a node. A service that is moving counts as its last node has found it."""
    own, declarations = CONTAINMENT_REPORT.read(snapshot, node), _list_declarations(snapshot, node)
    reports = [
        report for name in (*status_of(snapshot).nodes, node) if (report := CONTAINMENT_REPORT.read(snapshot, name))
    ]
    findings = {sid: finding for report in reports for sid, finding in report.services.items()}
    survivors = {sid: finding.survivor for sid, finding in findings.items()}
    examined = {sid: finding.survivor for sid, finding in findings.items() if finding.was_running}
    storage = own.storage if own else []

    # A service without a finding is unchecked, but its node may yet find nothing against it.
    assumed = {declaration.sid: survivors.get(declaration.sid, "") for declaration in declarations}
    all_declared = [replace(declaration, is_safe_to_kill=True) for declaration in declarations]
    vetoed = find_reset_reasons(all_declared, assumed, storage)
    doubtful = find_reset_reasons(all_declared, examined, storage if own else Unknown("unexamined storage"))
    undeclared = [declaration.sid for declaration in declarations if not declaration.is_safe_to_kill]
    return ResetForecast(
        find_reset_reasons(declarations, assumed, storage),
        unchecked=[sid for sid in doubtful if sid not in vetoed],
        undeclared=undeclared,
        candidates=[sid for sid in undeclared if sid not in doubtful],
    )


def _list_declarations(snapshot: Snapshot, node: str) -> list[Declaration]:
    """Return the declarations for the services that may run on the node."""
    records, settings = status_of(snapshot).services, settings_of(snapshot)
    idle = {sid for sid, record in records.items() if record.state in NOT_RUNNING_STATES}
    return [
        Declaration(sid, resource.is_safe_to_kill(settings), resource.shared_storage)
        for sid, resource in sorted(resources_of(snapshot).items())
        if resource.node == node and resource.state != "ignored" and sid not in idle
    ]


# ------------------------------------------------------------------------------------------------ power fencing
#
# A device that was off before the power-off may belong to a spare machine, or its agent may have failed. Such a device
# counts only if it is a BMC that has recently reported on.


class Device(NamedTuple):
    """What is known of a fence device before it is used."""

    agent: str
    is_bmc: bool
    was_recently_on: bool
    outlets: int


def explain_doubtful_switch(device: Device, *, was_off: bool) -> str:
    """Return why the device's answer to ``off`` shows nothing about its node; "" if it counts."""
    has_changed = device.is_bmc and device.was_recently_on and device.outlets == 1  # "on" does not show which outlet
    if was_off and not has_changed:
        return f"{device.agent} had nothing to switch off; it may control another machine"
    return ""


def explain_remaining_power(states: Sequence[str]) -> str:
    """Return why the states of a level's devices, read after all were switched, show no power loss; "" if they do."""
    return "" if set(states) == {"off"} else f"switched off, but the status is {', '.join(states)}"
