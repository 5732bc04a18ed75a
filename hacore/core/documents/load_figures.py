"""The capacities of the nodes, and how much of them is used."""

# No `from __future__ import annotations`: msgspec would compile the text of each annotation in every process.
from math import inf

from msgspec import Struct

from hacore.core.documents.document_codec import make_reader
from hacore.core.documents.document_keys import DYNAMIC_STATS, STATIC_STATS


class Capacity(Struct):
    """The size of a node, or the maximum size of a service."""

    maxcpu: float = 0
    """Processors; for a service, 0 means as many as its node has."""
    maxmem: int = 0
    """Bytes."""

    def __post_init__(self) -> None:
        _require_amounts(self.maxcpu, self.maxmem)


class Usage(Struct):
    """The measured usage of a node or a service."""

    cpu: float = 0
    """Processors."""
    mem: int = 0
    """Bytes."""

    def __post_init__(self) -> None:
        _require_amounts(self.cpu, self.mem)


def _require_amounts(cpu: float, mem: int) -> None:
    if not 0 <= cpu < inf or mem < 0:
        raise ValueError("processors and memory must be numbers of at least 0")


class StaticStats(Struct):
    """Sizes by node and by service."""

    nodes: dict[str, Capacity] = {}
    services: dict[str, Capacity] = {}

    def __post_init__(self) -> None:
        for node, size in self.nodes.items():
            if not (size.maxcpu and size.maxmem):
                raise ValueError(f"node {node} must have processors and memory")


class DynamicStats(Struct):
    """Measured usage by node and by service."""

    nodes: dict[str, Usage] = {}
    services: dict[str, Usage] = {}


static_stats_of = make_reader(STATIC_STATS, StaticStats)
dynamic_stats_of = make_reader(DYNAMIC_STATS, DynamicStats)
