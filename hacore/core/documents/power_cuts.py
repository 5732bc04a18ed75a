"""The last power cut of each machine. :mod:`hacore.core.protocol.tables.power_table` has what follows from it."""

from __future__ import annotations

from msgspec import Struct

from hacore.core.documents.document_codec import read_if_valid
from hacore.core.documents.settings_document import settings_of
from hacore.core.protocol.store_requests import Snapshot


class PowerCut(Struct, frozen=True, omit_defaults=True):
    """The document: fence devices have switched off a machine that had power."""

    by: str
    """The node that has used the devices."""
    at_s: float
    """By that node's time of day."""
    level: int
    """The level of these devices. The first one is 1."""
    is_commanded: bool = False
    """Whether an operator has asked for that fencing."""


def power_cut_key(node: str) -> str:
    return f"powercut/{node}"


def power_cut_of(snapshot: Snapshot, node: str) -> PowerCut | None:
    """Return the last power cut of the node's machine; None if there is no valid record."""
    return read_if_valid(snapshot, power_cut_key(node), PowerCut)


def find_cut_level(snapshot: Snapshot, node: str) -> int:
    """Return the level of devices that has last cut the node's power; 0 if the node no longer has that level."""
    cut = power_cut_of(snapshot, node)
    return cut.level if cut and 0 < cut.level <= len(settings_of(snapshot).fencing.get(node, ())) else 0
