"""Whether a node would be reset if it were isolated, and because of which services.

Each node publishes its findings for operators. The decision itself rests on a new examination, by the same rule.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import msgspec

from hacore.documents.schema import NOT_RUNNING_STATES, parse, resources_of, status_of
from hacore.protocol.requests import Snapshot


class ServiceFinding(msgspec.Struct, frozen=True):
    """The result of examining one service on its node."""

    survivor: str
    """Why a part of it may survive a kill unnoticed; "" if it is contained."""
    was_running: bool


class ContainmentReport(msgspec.Struct, frozen=True):
    """The findings of one node."""

    storage: list[str]
    """Its storage that is not known to be local."""
    services: dict[str, ServiceFinding]


@dataclass(frozen=True)
class ResetForecast:
    """What happens to a node that must give up its services."""

    reasons: Mapping[str, str]
    """By service: why it requires a reset, in a sentence that names it."""
    unchecked: Sequence[str]
    """Services that may require one, too: they have not been examined while they ran."""

    def describe(self) -> list[str]:
        """Return clauses that follow the node's name."""
        if self.reasons:
            return list(map(describe_reset, self.reasons.values()))
        if self.unchecked:
            return [f"may be reset if it is isolated: not yet examined while running: {', '.join(self.unchecked)}"]
        return ["kills its services and stays up if it is isolated"]


def describe_reset(reason: str) -> str:
    """Return a clause that follows the node's name."""
    return f"is reset if it is isolated, because {reason}"


def containment_key(node: str) -> str:
    """The key of a node's :class:`ContainmentReport`."""
    return f"containment/{node}"


def containment_of(snapshot: Snapshot, node: str) -> ContainmentReport | None:
    """Return the node's report; None if it has published none. Raises DocumentError."""
    return parse(snapshot[containment_key(node)], ContainmentReport, containment_key(node), None)


def explain_reset(sid: str, survivor: str, storage: Sequence[str]) -> str:
    """Return why the service requires a reset; "" if it does not. ``storage``: the shared storage that it may use."""
    if survivor:
        return f"{sid} is not contained: {survivor}"
    if storage:
        more = f" and {len(storage) - 1} more" if storage[1:] else ""
        return f"{sid} may have pending writes to {storage[0]}{more}"
    return ""


def forecast_reset(snapshot: Snapshot, node: str) -> ResetForecast:
    """Return the forecast for a node. A service that is moving counts as its last node has found it."""
    status, own = status_of(snapshot), containment_of(snapshot, node)
    reports = [report for name in (*status.nodes, node) if (report := containment_of(snapshot, name))]
    findings = {sid: finding for report in reports for sid, finding in report.services.items()}
    reasons, unchecked = {}, []
    for sid, resource in sorted(resources_of(snapshot).items()):
        record, finding = status.services.get(sid), findings.get(sid, ServiceFinding("", was_running=False))
        if resource.node != node or resource.state == "ignored" or (record and record.state in NOT_RUNNING_STATES):
            continue
        survivor = "it has the option --reset-if-fenced" if resource.reset_if_fenced else finding.survivor
        if reason := explain_reset(sid, survivor, own.storage if own and resource.shared_storage else ()):
            reasons[sid] = reason
        elif not (own and finding.was_running):
            unchecked.append(sid)
    return ResetForecast(reasons, unchecked)
