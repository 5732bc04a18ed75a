"""Faults of single parts of simulated services: operations that fail or hang, and crash loops."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import product
from typing import Any, Literal, TypeAlias, TypeVar, get_args

from msgspec import Struct

ANY = "*"
"""In place of a node: all nodes. In place of a part: all parts of the service."""
AGENT_TIMEOUT_S = 20.0
"""The time after which an operation that times out has failed."""

Operation: TypeAlias = Literal["monitor", "start", "stop"]
Symptom: TypeAlias = Literal["fails", "times_out", "hangs"]
"""``times_out``: it fails after AGENT_TIMEOUT_S. ``hangs``: no timeout ends it, as in a read from a stalled NFS."""
OPERATIONS: Sequence[Operation] = get_args(Operation)
SYMPTOMS: Sequence[Symptom] = get_args(Symptom)

V = TypeVar("V")


class PartFaults(Struct):
    """The current faults. Each lasts until it is removed, also across boots. A plain service is its own part."""

    operations: dict[tuple[str, str, str, Operation], Symptom] = {}
    """By node, service, part and operation. A start or a stop with a fault changes nothing."""
    crash_loops: dict[tuple[str, str, str], float] = {}
    """By node, service and part: for how many seconds it runs after each start."""
    refusals: set[tuple[str, str, str]] = set()
    """Nodes, each with a service and a part whose agent refuses to start it there, and fails to stop it."""

    def find_symptom(self, node: str, sid: str, part: str, operation: Operation) -> Symptom | None:
        return _look_up(self.operations, node, sid, part, operation)

    def find_uptime_s(self, node: str, sid: str, part: str) -> float | None:
        """Return how soon after a start the part crashes; None if it does not."""
        return _look_up(self.crash_loops, node, sid, part)


def _look_up(faults: Mapping[Any, V], node: str, sid: str, part: str, *rest: str) -> V | None:
    if not faults:
        return None
    for where, which in product((node, ANY), (part, ANY)):
        if (fault := faults.get((where, sid, which, *rest))) is not None:
            return fault
    return None
