"""Describe the values that an operator has changed, in the words of the cluster file.

The history has the stored words, so that old entries follow when those of the interface change.
"""

from __future__ import annotations

import re

from hacore.admin.api.settings import SETTINGS, TIMING
from hacore.admin.api.time_units import format_duration
from hacore.admin.explain.vocabulary import REQUEST_WORDS
from hacore.node.history.cluster_history import Entry

KEYS = {TIMING + field.name: name for name, field in SETTINGS.items() if name.startswith(TIMING)}
"""The keys of the cluster file that are not derived from their stored paths."""


def describe_values(entry: Entry) -> str:
    """Return what follows the sentence of an entry: the old and new values of a change; "" for other entries."""
    if entry.event not in {"added", "changed", "removed"}:
        return ""
    values = [_describe_value(path, text) for path, text in entry.about.items() if path not in {"", "restart_version"}]
    return f": {', '.join(values)}" if values else ""


def _describe_value(path: str, text: str) -> str:
    """``text`` is one value, or "OLD -> NEW"."""
    name, sides = path.removeprefix("config."), text.split(" -> ")
    if name.endswith("_s"):
        sides = [format_duration(float(it)) if re.fullmatch(r"\d+(\.\d+)?", it) else it for it in sides]
    elif path == "state":
        sides = [REQUEST_WORDS.get(it, it) for it in sides]
    return text if path == "..." else f"{KEYS.get(path, name.removesuffix('_s'))} = {' -> '.join(sides)}"
