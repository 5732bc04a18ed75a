"""Whether a node would be reset if it were isolated, and because of which services.

The forecast rests on the findings that the nodes have published. The decision rests on a new examination, by the same
function.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from hacore.core.documents.node_reports import CONTAINMENT_REPORT
from hacore.core.documents.schema import NOT_RUNNING_STATES, resources_of, settings_of, status_of
from hacore.core.evidence.observations import Unknown
from hacore.core.evidence.reset import Declaration, abbreviate, find_reset_reasons
from hacore.core.protocol.requests import Snapshot

KILL_PER_SERVICE_S = 0.01
"""The time to examine and kill a small process, and to verify its end. An idle machine needs 4 to 9 ms."""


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
    kill_s: float = 0.0
    """The time that the kill of its services needs, if all are small processes."""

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
        kill_s=KILL_PER_SERVICE_S * len(declarations),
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
