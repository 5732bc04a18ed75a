"""Replicated data: something that a service uses exclusively, with a replica on each of two nodes."""

from __future__ import annotations

from typing import Literal

import msgspec


class ReplicaReport(msgspec.Struct, frozen=True):
    """One node's view of replicated data, read from its device."""

    name: str
    """One of the service's exclusive uses, such as ``drbd:r0``. It must not be secret."""
    nodes: tuple[str, ...]
    """The nodes that have a replica, from the device's configuration."""
    is_primary: bool
    link: Literal["connected", "resyncing", "disconnected", "standalone", "split_brain", "down"]
    is_current: bool
    """Whether the device regards this node's disk as up to date."""
    is_peer_current: bool
    """Whether the peer is connected, and its disk is up to date."""
    is_suspended: bool = False
    """Whether reads and writes wait."""
    synced_percent: int | None = None
    """The progress of a resynchronisation."""
