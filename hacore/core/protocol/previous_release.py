"""All that this version does for safety and failover while some nodes still run the previous release, 0.4.0.

Updates are supported from that release only, so the next release replaces the content of this module. Reports for
operators may be missing in a mixed cluster, and get no code here. The names are those that 0.4.0 stores and sends.
"""

from __future__ import annotations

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


def lock_out(status: JSON) -> JSON:
    """Return the manager status in a form with which 0.4.0 takes no lock, and its commands change nothing.

    0.4.0 does not read the store's format. But it decides nothing while the status is invalid. It needs a number and a
    list in these two fields, which this version stores under other names. With only one of them, `hacore status`
    would advise to delete it. Masters keep the fields that they do not know.
    """
    text = "this store needs hacore 0.5.0 or later"
    return convert_status(status) | {"outdated_usage": text, "awaited_nodes": text}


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
    reasons = {}
    for sid, entry in _get_failures(key, value).items():
        if entry.get("detail") is None and isinstance(entry.get("reason"), str):
            reasons[sid] = entry | {"detail": msgspec.to_builtins(Reason(Cause.OTHER, "", entry["reason"]))}
    return _replace_failures(key, value, reasons)


def convert_for_writing(key: str, value: JSON) -> JSON:
    """Return a daemon's document as 0.4.0 reads it. Its master would drop each failure and lack without a text."""
    match key, value:
        case "manager/status", {"booting_nodes": nodes, **others} if "awaited_nodes" not in others:  # not locked out
            return others | {"awaited_nodes": nodes}
    texts = {}
    for sid, entry in _get_failures(key, value).items():
        texts[sid] = entry | {"reason": str(msgspec.convert(entry["detail"], Reason))}
    return _replace_failures(key, value, texts)


def _get_failures(key: str, value: JSON) -> dict[str, dict[str, JSON]]:
    """Return the problems in the status of an LRM, or the lacks in a report of prerequisites, by service."""
    entries = None
    if key.startswith("lrm/") and isinstance(value, dict):
        entries = value.get("problems")
    elif key.startswith("prerequisites/"):
        entries = value
    if not isinstance(entries, dict):
        return {}
    return {sid: entry for sid, entry in entries.items() if isinstance(entry, dict)}


def _replace_failures(key: str, value: JSON, entries: dict[str, JSON]) -> JSON:
    if not entries:
        return value
    if key.startswith("lrm/"):
        return value | {"problems": value["problems"] | entries}
    return value | entries
