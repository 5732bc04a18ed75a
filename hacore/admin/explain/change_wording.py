"""Describe what an operator has changed, in the words of the commands and of the cluster file.

The history has the stored words, so that old entries follow when those of the interface change.
"""

from __future__ import annotations

import re

from hacore.admin.api.settings import SETTINGS, TIMING
from hacore.admin.api.time_units import format_duration
from hacore.admin.explain.vocabulary import REQUEST_WORDS
from hacore.node.history.cluster_history import Entry

COMMANDS = {
    "migrate": "move {0} {1}",
    "relocate": "move {0} {1} --restart",
    "cancel-move": "move {0} --cancel",
    "stop": "stop {0}",
    "enable-node-maintenance": "node drain {0}",
    "disable-node-maintenance": "node resume {0}",
    "fence": "node fence {0}",
    "confirm-off": "node fence {0} --confirm-off",
    "disarm-ha": "cluster pause --mode {0}",
    "arm-ha": "cluster resume",
    "shutdown-cluster": "cluster shutdown",
    "resume-cluster": "cluster shutdown --cancel",
}
"""What an operator types, by the verb of a command in the master's queue."""
KEYS = {TIMING + field.name: name for name, field in SETTINGS.items() if name.startswith(TIMING)}
"""The keys of the cluster file that are not derived from their stored paths."""


def format_command(text: str) -> str:
    """Return a command of the master's queue as the words after ``hacore``. Other texts stay as they are."""
    verb, *arguments = text.split() or [""]
    return COMMANDS[verb].format(*arguments, "", "").removesuffix(" --mode freeze") if verb in COMMANDS else text


def describe_change(entry: Entry) -> str:
    """Describe a command or a change, without its user."""
    subject = entry.about.get("", "")
    if entry.event == "command":
        return f"ran `hacore {format_command(subject)}`"
    values = [_describe_value(path, text) for path, text in entry.about.items() if path not in {"", "restart_version"}]
    if entry.event == "changed" and "restart_version" in entry.about:
        return f"requested a restart of {subject}" + (f", and changed {', '.join(values)}" if values else "")
    return f"{entry.event} {subject}" + (f": {', '.join(values)}" if values else "")


def _describe_value(path: str, text: str) -> str:
    """``text`` is one value, or "OLD -> NEW"."""
    name, sides = path.removeprefix("config."), text.split(" -> ")
    if name.endswith("_s"):
        sides = [format_duration(float(it)) if re.fullmatch(r"\d+(\.\d+)?", it) else it for it in sides]
    elif path == "state":
        sides = [REQUEST_WORDS.get(it, it) for it in sides]
    return text if path == "..." else f"{KEYS.get(path, name.removesuffix('_s'))} = {' -> '.join(sides)}"
