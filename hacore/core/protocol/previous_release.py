"""All that this version does for safety and failover while some nodes still run the previous release, 0.4.0.

Updates are supported from that release only, so the next release replaces the content of this module. Reports for
operators may be missing in a mixed cluster, and get no code here. The names are those that 0.4.0 stores and sends.
"""

from __future__ import annotations

from collections import defaultdict

import msgspec

from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.requests import JSON

VERSION = "0.4.0"
FORMAT = 2
"""The format that its daemons report."""
MISSING_FEATURES = frozenset({"the setting local_data", "the dismissal of failed starts"})
"""What a configuration can use, but 0.4.0 lacks. Commands refuse that until all nodes are updated."""
MIGRATION_DELAY_S = 30.0
"""How long the master waits after the last update. The command of 0.4.0 that has performed it still reads the store."""
OTHER_UNITS = ("hacore-takeover", "hacore-relay", "hacore-metrics", "hacore-web")
"""The units that the update of 0.4.0 with pip leaves running. The node restarts them when it starts with this version.

Their old processes cannot read the migrated store. The takeover would miss a pause of the cluster, and new fence
devices.
"""
DEADLINE_FIELD = "deadline_s"
"""In the messages between LRM and multiplexer: the deadline on CLOCK_BOOTTIME, which is the only one that 0.4.0 knows.

That clock can be minutes away from the node's. After an update that has failed halfway, the two programs can have
different versions, so each deadline is sent in both forms.
"""


_ANSWER_COLLECTIONS = {
    "result": "results",
    "holder": "holders",
    "health": "health",
    "crash_loop": "crash_loops",
    "wait": "waits",
}
"""By field of an LRM's answer: the mapping by request id in which 0.4.0 has it."""
_REPORT_COLLECTIONS = {
    "version": "versions",
    "check_version": "check_versions",
    "busy": "busy",
    "side_effects": "side_effects",
    "holds": "holds",
    "problem": "problems",
    "exits": "exits",
    "cleared": "cleared",
    "start_id": "start_ids",
    "kills": "kills",
}
"""By field of an LRM's report on a service: the mapping by service in which 0.4.0 has it."""


def lock_out(status: JSON) -> JSON:
    """Return the manager status in a form with which 0.4.0 takes no lock, and its commands change nothing.

    0.4.0 does not read the store's format. But it decides nothing while the status is invalid. It needs a number and a
    list in these two fields, which this version stores under other names. With only one of them, `hacore status`
    would advise to delete it. Masters keep the fields that they do not know.
    """
    text = "this store needs hacore 0.5.0 or later"
    return convert_status(status) | {"outdated_usage": text, "awaited_nodes": text}


def is_excluded(stored_format: JSON) -> bool:
    """Whether the store has this version's format, so that no daemon of 0.4.0 acts any more.

    Only then are there owner records. A master of 0.4.0 would not free those of a node that it has fenced.
    """
    match stored_format:
        case {"number": int(number)}:
            return number > FORMAT
    return False


def is_locked_out(version: str) -> bool:
    """Whether :func:`lock_out` affects the version for which `hacore --version` prints this text."""
    return version.startswith(("hacore 0.3.", "hacore 0.4."))


def mark_registration(node: str, instance: str) -> dict[str, JSON]:
    """Return the document that belongs to a registration. Without it, no node with 0.4.0 would start its daemons."""
    return {f"upgraded/{node}": instance}


def convert_status(status: JSON) -> JSON:
    """Return a manager status with the nodes that 0.4.0 awaits under this version's name: see :func:`lock_out`."""
    match status:
        case {"awaited_nodes": list(nodes), **others} if all(isinstance(node, str) for node in nodes):
            return others | {"booting_nodes": nodes}
    return status


def convert_for_reading(key: str, value: JSON) -> JSON:
    """Return a document that 0.4.0 has written or kept, as this version reads it."""
    if key == "manager/status":
        return convert_status(value)
    if key == "resources" and isinstance(value, dict):
        # Without this field, the node could kill a service for which an operator has demanded a reset.
        reset = [sid for sid, entry in value.items() if isinstance(entry, dict) and entry.get("reset_if_fenced")]
        return value | {sid: value[sid] | {"if_isolated": "reset"} for sid in reset} if reset else value
    if key.startswith("lrm/") and isinstance(value, dict) and "services" not in value:
        return value | {"services": _gather_reports(value)}
    if key.startswith("prerequisites/") and isinstance(value, dict):
        lacks = {sid: _add_detail(lack) for sid, lack in value.items()}
        return value if lacks == value else lacks
    return value


def convert_for_writing(key: str, value: JSON) -> JSON:
    """Return a daemon's document as 0.4.0 reads it."""
    match key, value:
        case "manager/status", {"booting_nodes": nodes, **others} if "awaited_nodes" not in others:  # not locked out
            return others | {"awaited_nodes": nodes}
        case _, {"services": reports} if key.startswith("lrm/"):
            return value | _spread_reports(reports)
        case _, dict() if key.startswith("prerequisites/"):
            return {sid: _add_text(lack) for sid, lack in value.items()}
    return value


def undo_conversion(key: str, value: JSON) -> JSON:
    """Return a stored status of the master or an LRM as its daemon has written it, which is what a trace has."""
    if key == "manager/status":
        return convert_status(value)
    if key.startswith("lrm/") and isinstance(value, dict) and "services" in value:
        added = {*_REPORT_COLLECTIONS.values(), *_ANSWER_COLLECTIONS.values(), "not_running"}
        return {field: entry for field, entry in value.items() if field not in added}
    return value


def _gather_reports(status: dict[str, JSON]) -> dict[str, JSON]:
    """Return the reports by service, from the status of an LRM with 0.4.0.

    That status does not show to which service an answer belongs. So all answers are in one report, under the name "".
    """
    reports = defaultdict[str, JSON](dict)
    for field, collection in _REPORT_COLLECTIONS.items():
        for name, entry in _get_entries(status, collection).items():
            sid, _, member = name.partition("/")
            if member:
                reports[sid].setdefault("member_exits", {})[member] = entry
            else:
                reports[sid][field] = _add_detail(entry) if field == "problem" else entry
    answers = defaultdict[str, JSON](dict)
    for field, collection in _ANSWER_COLLECTIONS.items():
        for request_id, entry in _get_entries(status, collection).items():
            answers[request_id][field] = entry
    not_running = status.get("not_running")
    if isinstance(not_running, list):
        for request_id in not_running:
            answers[str(request_id)]["is_not_running"] = True
    if answers:
        reports[""]["answers"] = dict(answers)
    return dict(reports)


def _get_entries(status: dict[str, JSON], collection: str) -> dict[str, JSON]:
    entries = status.get(collection)
    return entries if isinstance(entries, dict) else {}


def _spread_reports(reports: dict[str, JSON]) -> dict[str, JSON]:
    """Return the fields in which a master of 0.4.0 finds the stops, freezes and readiness of these reports."""
    collections = defaultdict[str, JSON](dict, not_running=[])
    for sid, report in reports.items():
        for field in _REPORT_COLLECTIONS.keys() & report.keys():
            entry = _add_text(report[field]) if field == "problem" else report[field]
            collections[_REPORT_COLLECTIONS[field]][sid] = entry
        for request_id, answer in report.get("answers", {}).items():
            for field in _ANSWER_COLLECTIONS.keys() & answer.keys():
                collections[_ANSWER_COLLECTIONS[field]][request_id] = answer[field]
            if answer.get("is_not_running"):
                collections["not_running"].append(request_id)
    return dict(collections)


def _add_detail(failure: JSON) -> JSON:
    """Return a problem or a lack with a structured reason, if it has only a text."""
    if isinstance(failure, dict) and failure.get("detail") is None and isinstance(failure.get("reason"), str):
        return failure | {"detail": msgspec.to_builtins(Reason(Cause.OTHER, "", failure["reason"]))}
    return failure


def _add_text(failure: JSON) -> JSON:
    """Return a problem or a lack with a text. A master of 0.4.0 would drop it without one."""
    if isinstance(failure, dict):
        return failure | {"reason": str(msgspec.convert(failure["detail"], Reason))}
    return failure
