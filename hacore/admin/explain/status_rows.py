"""The lines that ``hacore status`` and the status page both show, and that the JSON of the status lacks."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import Struct

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.status_types import MonitoringGap
from hacore.admin.explain.summary import find_since_s
from hacore.admin.explain.vocabulary import ServiceState, format_command, may_run_after_failure
from hacore.core.findings.phrases import format_age
from hacore.node.history.cluster_history import ClusterHistory

NOWHERE = "-"
REFUSAL_SHOWN_S = 600.0
"""Long enough for an operator who has not waited for the command. The history keeps the refusal."""


class ServiceRow(Struct, frozen=True):
    """A row of the table of services."""

    sid: str
    state: str
    """The label of its state."""
    node: str
    """Where the service is, or may be: a node, "OLD -> NEW" during a move, or NOWHERE."""
    since_s: float | None
    """The time of day since which it has this state; None unless the history shows that."""
    note: str
    """What the state alone would hide."""


def build_service_row(view: ClusterView, history: ClusterHistory, sid: str, state: ServiceState) -> ServiceRow:
    """Return the row of a service that has this state."""
    since_s = find_since_s(view, history, sid, state)
    return ServiceRow(sid, state.label, _locate(view, sid, state), since_s, _remark(view, sid))


def _locate(view: ClusterView, sid: str, state: ServiceState) -> str:
    service = view.services[sid]
    if state is ServiceState.MOVING:
        return f"{service.node} -> {service.target}"
    if state is ServiceState.FAILED and service.failed_cycles and not may_run_after_failure(view, sid):
        return NOWHERE
    if service.state == "recovery" and state is not ServiceState.UNKNOWN:
        return NOWHERE
    return service.node


def _remark(view: ClusterView, sid: str) -> str:
    service = view.services[sid]
    remarks = {
        "may still run": may_run_after_failure(view, sid),
        "keeps failing": view.is_crashing(sid),
        "no process or health check": service.unmonitored is MonitoringGap.NO_PROCESS,
        "being removed": service.requested is None and not view.invalid,
        f"to abort: `hacore move {sid} --cancel`": service.state == "migrate",
        "changes wait for a restart": service.restart == "needed",
        "restart requested": service.restart == "requested",
    }
    busy = [f"busy: {service.busy.operation}"] if service.busy else []
    action = [service.action.describe()] if service.action else []
    return ", ".join([*action, *(text for text, applies in remarks.items() if applies), *busy])


def list_requests(view: ClusterView) -> Iterator[tuple[str, str]]:
    """Yield a label and a text for each command that is queued, or was refused lately."""
    for command in view.commands:
        yield "Not carried out yet", f"hacore {format_command(command.text)}"
    for refusal in view.manager.refusals:
        if refusal.queued_at_s is not None and (age_s := view.time_of_day_s - refusal.queued_at_s) < REFUSAL_SHOWN_S:
            yield f"Refused {format_age(age_s)} ago", f"hacore {format_command(refusal.text)}: {refusal.reason}"
