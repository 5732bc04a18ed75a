"""The entries that explain a node's reset. They wait on its disk, because the reset clears its memory.

The LRM saves why it could not avoid the reset, and the multiplexer that it no longer feeds the watchdog. After the
boot, the CRM moves them to the history. An entry keeps its own time, so it stays true however late it gets there.
"""

from __future__ import annotations

from pathlib import Path

import msgspec

from hacore.linux.file_access import replace_private, sync_directory
from hacore.node.history.cluster_history import RESET_EVENT, Entry

SAVED_EVENTS = ("kill_failed", "reset_needed", RESET_EVENT)


def make_reset_entry(node: str, boot: str, at_s: float, *, has_lrm_ended: bool) -> Entry:
    """Return the entry of a multiplexer at which a deadline has passed, so that the reset is certain."""
    cause = "had ended, and was not back in time" if has_lrm_ended else "had stopped feeding it"
    return Entry(round(at_s, 3), node, RESET_EVENT, node=node, about={"cause": f"hacore {cause}", "boot": boot})


def get_entry_path(home: Path, event: str) -> Path:
    """Return the file for one of SAVED_EVENTS in a node's state directory."""
    return home / f"{event}.json"


def save_entry(home: Path, entry: Entry) -> None:
    """Write an entry so that it outlasts a reset. This waits for the disk, which may hang. Raises OSError."""
    replace_private(get_entry_path(home, entry.event), msgspec.json.encode(entry))
    sync_directory(home)
