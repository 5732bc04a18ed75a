"""What other nodes report about a new service, for operators: it starts only if it runs on no other node."""

from __future__ import annotations

from collections.abc import Mapping

from hacore.documents.schema import ServiceRecord, Status, presence_of, reason_entry
from hacore.protocol.requests import Snapshot


def reports_on_new_service(snapshot: Snapshot, status: Status, sid: str) -> dict[str, str]:
    """Return for each other node in operation whether the service runs there, "" if it has not reported yet.

    Empty if no report is needed, because the service is not new or has arrived by a live move. Raises DocumentError.
    """
    record = status.services.get(sid)
    if record is None or record.state != "new" or record.arrived:
        return {}
    unfenced = (node for node, state in status.nodes.items() if state == "fence" and node != record.node)
    return dict.fromkeys(unfenced, "") | collect_reports(snapshot, status, record.request_id, record.node)


def collect_reports(snapshot: Snapshot, status: Status, request_id: str, home: str) -> dict[str, str]:
    """Return the answer to a request of each node in operation but ``home``; "" if the node has not reported yet."""
    others = (node for node, state in status.nodes.items() if state in {"online", "maintenance"} and node != home)
    return {node: presence_of(snapshot, node).get(request_id, "") for node in sorted(others)}


def describe_failed_check(snapshot: Snapshot, status: Status, sid: str, record: ServiceRecord) -> str:
    """Return why a node cannot check whether the new service runs there; "" if no node reports a reason."""
    reasons = collect_reports(snapshot, status, reason_entry(record.request_id), record.node)
    return next((f"the check of {sid} fails on {node}: {reason}" for node, reason in reasons.items() if reason), "")


def describe_obstacle(sid: str, node: str, reports: Mapping[str, str]) -> str:
    """Return why the new service is not started on its node, and what to do; "" if no report prevents it."""
    found = {
        answer: ", ".join(reporter for reporter in reports if reports[reporter] == answer)
        for answer in reports.values()
    }
    if "running" in found:
        where = found["running"]
        return (
            f"{sid} already runs on {where}, so it is not started on {node}; stop it on {where}, or run "
            f"`hacore remove {sid}` and add it with --node {where.partition(',')[0]}"
        )
    if "unknown" in found:
        where = found["unknown"]
        return (
            f"{sid} is not started on {node}, because it may run on {where}, where the check failed; see the log of "
            f"hacore there"
        )
    if "" in found:
        return f"{sid} is not started on {node} before {found['']} has reported whether it runs there"
    return ""
