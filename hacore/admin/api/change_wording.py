"""Describe the values that an operator has changed, in the words of the cluster file.

The history has the stored words, so that old entries follow when those of the interface change.
"""

from __future__ import annotations

import json
import re
from contextlib import suppress

from hacore.admin.api.cluster_settings import SETTINGS, TIMING
from hacore.admin.api.file_words import show_rule
from hacore.admin.explain.vocabulary import REQUEST_WORDS
from hacore.core.documents.time_units import format_duration
from hacore.core.protocol.requests import JSON
from hacore.node.history.cluster_history import Entry
from hacore.node.history.history_store import WHOLE_RULE

KEYS = {TIMING + field.name: name for name, field in SETTINGS.items() if name.startswith(TIMING)}
"""The keys of the cluster file that are not derived from their stored paths."""


def describe_values(entry: Entry) -> str:
    """Return what follows the sentence of an entry: the old and new values of a change; "" for other entries."""
    if entry.event not in {"added", "changed", "removed"}:
        return ""
    values = [_describe_value(entry, path) for path in entry.about if path not in {"", "restart_version"}]
    with suppress(LookupError, ValueError, TypeError, AttributeError):  # no rule, or an invalid one
        values = _describe_rule(*json.loads(entry.about[WHOLE_RULE]))
    return f": {', '.join(values)}" if values else ""


def _describe_rule(*stored: JSON) -> list[str]:
    """Describe the keys that differ between the old and the new rule; all keys, if one of the two is None."""
    tables = [show_rule(rule) for rule in stored if rule is not None]
    sides = {key: [json.dumps(it[key]) if key in it else "unset" for it in tables] for table in tables for key in table}
    return [f"{key} = {' -> '.join(texts)}" for key, texts in sides.items() if len({*texts}) == len(tables)]


def _describe_value(entry: Entry, path: str) -> str:
    """Describe one value of the entry, or its old and new side."""
    text = entry.about[path]
    name = re.sub(r"^member_health\.([^.]+)", r"\1.health", re.sub(r"^fencing\b", "fence_devices", path))
    name = name.removeprefix("config.").removeprefix("+")
    sides = entry.values.get(path, [text])
    if name.endswith("_s"):
        sides = [format_duration(float(it)) if re.fullmatch(r"\d+(\.\d+)?", it) else it for it in sides]
    elif path == "state":
        sides = [REQUEST_WORDS.get(it, it) for it in sides]
    return text if path == "..." else f"{KEYS.get(path, name.removesuffix('_s'))} = {' -> '.join(sides)}"
