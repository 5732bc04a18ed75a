"""Makes sure that the first ``hacore apply`` of an imported CIB starts, stops and moves nothing.

The CIB's status is the result of all that Pacemaker considers, including what the import leaves out or reads wrongly.
So where the two disagree, the status wins: what does not run is stopped, and what would be disturbed is unmanaged.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from hacore.admin.importing.cib_constraints import CibConstraints
from hacore.admin.importing.cib_services import CibServices, ImportedService, join_ids, list_ids
from hacore.admin.importing.cib_status import CibStatus
from hacore.admin.importing.translation import Translation
from hacore.core.documents.schema import MEMBERS, RESOURCES, RULES
from hacore.core.manager.dry_run import plan, with_documents
from hacore.core.protocol.requests import Document, Snapshot
from hacore.services.registry import describe_service


def hold_changes(result: Translation, status: CibStatus, constraints: CibConstraints, services: CibServices) -> None:
    """Change the state of each service that the first apply would start, stop or move."""
    kept_down = []
    for service in services.services:
        members, state = service.members, service.table.get("state", "started")
        running = [member for member in members if status.running[member]]
        if state == "started" and not status.probed.issuperset(members):
            unknown = join_ids({*members} - status.probed)
            constraints.hold(members, f"the CIB's status does not show whether {unknown} runs")
        elif state == "started" and not running:
            service.table["state"] = "stopped"
            kept_down.append(service)
        elif state == "started" and running != members:
            down = join_ids(member for member in members if member not in running)
            constraints.hold(members, f"hacore would start {down}, which Pacemaker does not run now")
        elif state == "stopped" and running:
            constraints.hold(members, f"hacore would stop {join_ids(running)}, which still runs")
        for member in filter(status.doubts.__contains__, running):
            constraints.hold([member], status.doubts[member])
    services.unmanage_held()
    while disturbed := dict(_plan_first_apply(result, services)):
        for service, reason in disturbed.items():
            constraints.hold(service.members, reason)
        services.unmanage_held()
    for service in kept_down:
        if service.table["state"] == "stopped":
            _explain_kept_down(result, status, service)


def _plan_first_apply(result: Translation, services: CibServices) -> Iterator[tuple[ImportedService, str]]:
    """Yield the running services that the rules would move or stop, each with what would happen."""
    running = {it.sid: it for it in services.services if "state" not in it.table}
    if not (running and result.rules):
        return
    resources = {sid: {"node": result.nodes[0], **table} for sid, table in result.services.items()}
    without_rules = Snapshot({MEMBERS: Document(result.nodes, 1), RESOURCES: Document(resources, 1)}, 1)
    effects = plan(without_rules, partial(with_documents, values={RULES: result.rules}), describe=describe_service)
    for event in effects.events:
        if event.kind != "service_state" or not (service := running.get(event.fields["sid"])):
            continue
        node, target = service.table["node"], event.fields.get("target")
        if event.fields["to"] in {"migrate", "relocate"}:
            yield service, f"the rules would move {service.sid} from {node} to {target}"
        elif event.fields["to"] == "request_stop":
            yield service, f"the rules would stop {service.sid} on {node}"


def _explain_kept_down(result: Translation, status: CibStatus, service: ImportedService) -> None:
    failures = (f" after the failed {status.failures[it]}" for it in service.members if it in status.failures)
    text = (
        f"{service.sid} is stopped, because Pacemaker does not run it{next(failures, ' now')}. If it should run, fix "
        "the cause, then set its state to started"
    )
    result.differ(service.members[0].element.origin, service.entry, "kept-down", text, list_ids(service.members))
