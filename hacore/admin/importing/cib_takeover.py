"""Makes sure that the first ``hacore apply`` of an imported CIB starts, stops and moves nothing.

The CIB's status is the result of all that Pacemaker considers, including what the import leaves out or reads wrongly.
So where the two disagree, the status wins: what does not run is stopped, and what would be disturbed is unmanaged.
"""

from __future__ import annotations

from functools import partial

from hacore.admin.importing.cib_model import (
    Cib,
    ImportedService,
    hold,
    join_ids,
)
from hacore.admin.importing.cib_services import unmanage_held
from hacore.core.documents.document_keys import MEMBERS, RESOURCES, RULES
from hacore.core.manager.dry_run import plan, with_documents
from hacore.core.protocol.store_requests import Document, Snapshot
from hacore.services.registry import describe_service


def hold_changes(cib: Cib) -> None:
    """Change the state of each service that the first apply would start, stop or move."""
    kept_down = []
    for service in cib.services:
        members, state = service.members, service.table.get("state", "started")
        running = [member for member in members if member.running_on]
        if state == "started" and (unknown := join_ids(it for it in members if not it.is_probed)):
            hold(members, f"the CIB's status does not show whether {unknown} runs")
        elif state == "started" and not running:
            service.table["state"] = "stopped"
            kept_down.append(service)
        elif state == "started" and (down := join_ids({*members} - {*running})):
            hold(members, f"hacore would start {down}, which Pacemaker does not run now")
        elif state == "stopped" and running:
            hold(members, f"hacore would stop {join_ids(running)}, which still runs")
        for member in running:
            member.hold(member.doubt)
    unmanage_held(cib)
    while disturbed := _plan_first_apply(cib):
        for service, reason in disturbed.items():
            hold(service.members, reason)
        unmanage_held(cib)
    for service in kept_down:
        if service.table["state"] == "stopped":
            when = next((f"after the failed {it.failure}" for it in service.members if it.failure), "now")
            text = (
                f"{service.sid} is stopped, because Pacemaker does not run it {when}. If it should run, fix the cause, "
                "then set its state to started"
            )
            service.members[0].differ("kept-down", text, service.members)


def _plan_first_apply(cib: Cib) -> dict[ImportedService, str]:
    """Return the running services that the rules would move or stop, each with what would happen."""
    result, running = cib.result, {it.sid: it for it in cib.services if "state" not in it.table}
    if not (running and result.rules):
        return {}
    resources = {sid: {"node": result.nodes[0], **table} for sid, table in result.services.items()}
    without_rules = Snapshot({MEMBERS: Document(result.nodes, 1), RESOURCES: Document(resources, 1)}, 1)
    effects = plan(without_rules, partial(with_documents, values={RULES: result.rules}), describe=describe_service)
    disturbed = {}
    for event in effects.events:
        if event.kind == "service_state" and (service := running.get(event.fields["sid"])):
            node, target = service.table["node"], event.fields.get("target")
            if event.fields["to"] in {"migrate", "relocate"}:
                disturbed[service] = f"the rules would move {service.sid} from {node} to {target}"
            elif event.fields["to"] == "request_stop":
                disturbed[service] = f"the rules would stop {service.sid} on {node}"
    return disturbed
