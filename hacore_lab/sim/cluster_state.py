"""The state that all simulated nodes share: the store, the load, and which node runs which services.

The digits in the id of a service of type ``fa`` determine how it fails. After the first digit, which has no meaning:

1. how many starts fail
2. how many moves fail
3. whether it cannot be stopped
4. unused
5. the number of the only node on which starts and moves fail (0: all nodes)

A service of type ``group`` has the parts :data:`GROUP_PARTS`. It runs on a node while any part does, so a group with
a single owner has no part on a second node. If the id of any service ends in ``-with-ip``, its first part is
:data:`RESTORABLE_ADDRESS`.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from string import ascii_lowercase
from typing import Any, TypeAlias

from msgspec import Struct, field

from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.load_figures import Capacity, DynamicStats, StaticStats, Usage
from hacore.core.documents.node_reports import Lack
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.service_results import Busy
from hacore.core.protocol.store_requests import ABSENT, Committed, Conflict, Document, Snapshot
from hacore_lab.sim.part_faults import PartFaults

Place: TypeAlias = tuple[str, str]
"""A node, and something on it."""


class MemoryStore(Struct, eq=False):
    """Keeps documents in memory. Readers share their values, which are never changed in place."""

    documents: dict[str, Document] = {}
    revision: int = 0

    def __getitem__(self, key: str) -> Document:
        return self.documents.get(key, ABSENT)

    def get(self, key: str) -> Any:
        """Return the value of a document; {} if it is absent."""
        return self[key].value or {}

    def read(self, prefixes: tuple[str, ...] = ("",)) -> Snapshot:
        return Snapshot({k: d for k, d in self.documents.items() if k.startswith(prefixes)}, self.revision)

    def transact(self, checks: Mapping[str, int], writes: Mapping[str, JSON]) -> Committed | Conflict:
        for key, revision in checks.items():
            if self[key].revision != revision:
                return Conflict(key)
        self.revision += 1
        self.documents.update({key: Document(value, self.revision) for key, value in writes.items()})
        return Committed(self.revision)


GUEST_LOCKS = "guests/locks"
"""The document with the operation that locks each service, such as a backup. Proxmox VE keeps that in its store."""
GROUP_PARTS = ("ocf:address", "ocf:disk", "unit:server")
"""The parts of each group, in start order."""
RESTORABLE_ADDRESS = "ip:address"


def list_parts(sid: str) -> tuple[str, ...]:
    """Return the parts of a group, or else the service itself, after its address if it has one."""
    is_group = sid.startswith("group:")
    if sid.endswith("-with-ip"):
        return (RESTORABLE_ADDRESS, *GROUP_PARTS[1:]) if is_group else (RESTORABLE_ADDRESS, sid)
    return GROUP_PARTS if is_group else (sid,)


def name_part(sid: str, part: str) -> str:
    """Return a name for a part that is unique among all groups; for any other service, its id."""
    return sid if part == sid else f"{sid}/{part}"


def failure_digit(sid: str, position: int) -> int:
    """Return the digit at this position of a failing service's id; 0 for any other service."""
    kind, _, name = sid.partition(":")
    return int(name[position]) if kind == "fa" and position < len(name) and name[position].isdecimal() else 0


class Services(Struct, dict=True):  # with a dict, tests can replace its methods
    """The running services, and the effects of starting, stopping and moving them."""

    running: dict[str, set[str]]
    """The services that run, by node."""
    store: MemoryStore
    """Contains the operators' locks. A locked service cannot be started, stopped or moved."""
    abandoned: set[str] = set()
    """Locked services whose operation has ended. They can be stopped."""
    upgrades: set[Place] = set()
    """The nodes and services whose package is being upgraded."""
    with_local_data: set[str] = set()
    """Services whose data must be moved with them."""
    pinned: set[str] = set()
    """Services whose data cannot be moved."""
    owners: dict[str, str] = {}
    """By service of type ``guest``: the node with which it is registered."""
    faults: PartFaults = field(default_factory=PartFaults)
    failing: set[str] = set()
    """Services whose starts currently fail."""
    stuck: set[str] = set()
    """Services that currently cannot be stopped or moved."""
    hanging: set[str] = set()
    """Services that currently take long to start, stop or move."""
    stalling: set[str] = set()
    """Services whose next live move makes no progress."""
    unplugged: set[str] = set()
    """The nodes whose link to the clients is down."""
    missing_images: set[Place] = set()
    """Nodes, each with a service that can neither start nor arrive there."""
    lacks: dict[Place, Lack | str] = {}
    """By node and service: what the node's check of the prerequisites has found."""
    unresponsive: set[str] = set()
    """Services whose manager currently hangs, so that probes get no answer."""
    on_shared_storage: set[str] = set()
    """Services whose kill leaves a write pending."""
    uncontained: set[str] = set()
    """Services that survive a kill unnoticed."""
    undetectable: set[str] = set()
    """Services of which an examination misses that they use shared storage, or are not contained."""
    containers: dict[str, str] = {}
    """By service: a container that it has declared, and that starts and stops with its last part."""
    leaking: dict[str, str] = {}
    """By service: a container that each of its starts creates, and that neither a stop nor a kill ends."""
    hidden: set[str] = set()
    """Services that currently seem not to run and cannot be stopped, as while their container engine is unreachable."""
    check_outcomes: dict[Place, str] = {}
    """By node and node check: ``failed``, ``stopped``, ``unknown``, ``hangs``, or the default, ``passed``."""
    cached_writes: defaultdict[str, set[str]] = field(default_factory=lambda: defaultdict(set))
    """By node: the services whose writes are still in its cache after such a stop, until the node's next flush."""
    down_parts: dict[Place, set[str]] = {}
    """By node and running service: the parts that do not run."""
    empty_wrappers: defaultdict[str, set[str]] = field(default_factory=lambda: defaultdict(set))
    """By node: the services whose ``unit`` is still active after the crash of its instance."""
    stopped_timers: set[Place] = set()
    """Nodes, each with a timer that was stopped outside hacore. Its job continues, so the service still runs."""
    hung: set[Place] = set()
    """Nodes, each with a service or part that runs there but does not answer, until it is stopped."""
    never_healthy: set[Place] = set()
    """The same, but also after a restart."""
    driver_calls: Counter[tuple[str, str, str, str]] = field(default_factory=Counter)
    """By ``start`` or ``stop``, node, service and part: how often hacore has tried that."""
    failed_tries: dict[tuple[str, int], int] = {}
    """The number of failed attempts in a row, by service and by the position of the digit that limits them."""

    def is_running(self, node: str, sid: str) -> bool:
        return sid in self.running[node]

    def running_parts(self, node: str, sid: str) -> list[str]:
        """Return the parts that run on the node, in start order."""
        down = self.down_parts.get((node, sid), ())
        return [part for part in list_parts(sid) if part not in down] if self.is_running(node, sid) else []

    def answers(self, node: str, sid: str, part: str = "") -> bool:
        """Whether a health check of the service, or of one part, passes."""
        running = self.running_parts(node, sid)
        silent = self.hung | self.never_healthy
        parts = [part] if part else list_parts(sid)
        return all(part in running and (node, name_part(sid, part)) not in silent for part in parts)

    def _set_running_parts(self, node: str, sid: str, parts: Collection[str]) -> None:
        self.stopped_timers.discard((node, sid))
        self.hung -= {(node, name_part(sid, part)) for part in list_parts(sid) if part not in parts}
        if parts:
            self.running[node].add(sid)
            self.down_parts[node, sid] = {*list_parts(sid)}.difference(parts)
        else:
            self.running[node].discard(sid)
            self.down_parts.pop((node, sid), None)

    def crash(self, node: str, sid: str, part: str) -> None:
        """End one part without a stop. A timer leaves its job running."""
        if sid.endswith(".timer") and self.is_running(node, sid):
            self.stopped_timers.add((node, sid))
            return
        if part.startswith("unit:") and part in self.running_parts(node, sid):
            self.empty_wrappers[node].add(sid)
        self._end(node, sid, part)

    def _end(self, node: str, sid: str, part: str) -> None:
        self._set_running_parts(node, sid, {*self.running_parts(node, sid)} - {part})

    def start(self, node: str, sid: str, part: str) -> None:
        """Start a service or one of its parts. The start of a group that fails does so at its last part."""
        is_last = part == list_parts(sid)[-1]
        is_failing = sid in self.failing or (node, sid) in self.missing_images
        if not (is_last and (is_failing or self.is_locked(sid) or self._should_fail(node, sid, 1))):
            self._set_running_parts(node, sid, {*self.running_parts(node, sid), part})

    def stop(self, node: str, sid: str, part: str) -> None:
        """Stop a service or one of its parts. A group that is stuck keeps the part that is the last to stop."""
        is_in_use = self.is_locked(sid) and sid not in self.abandoned
        is_stuck = sid in self.stuck or is_in_use or failure_digit(sid, 3)
        if not (is_stuck and self.running_parts(node, sid)[:1] == [part]):
            self._end(node, sid, part)
            if part.startswith("unit:"):
                self.empty_wrappers[node].discard(sid)

    def move(self, node: str, sid: str) -> bool:
        """Move a service away from the node. Returns whether it succeeded."""
        if sid in self.stuck | self.hidden or self.is_locked(sid) or self._should_fail(node, sid, 2):
            return False
        self._set_running_parts(node, sid, ())
        return True

    def end_all(self, node: str) -> None:
        """End the services of a node that loses its power."""
        for sid in self.running[node].copy():
            self._set_running_parts(node, sid, ())
        self.cached_writes[node].clear()
        self.empty_wrappers[node].clear()
        self.upgrades -= {upgrade for upgrade in self.upgrades if upgrade[0] == node}
        with suppress(TypeError, KeyError):  # the document may be invalid on purpose
            resources = self.store[RESOURCES].value
            self.abandoned |= {sid for sid in resources if self.is_locked(sid) and resources[sid]["node"] == node}

    def change_locks(self, sid: str, operation: str) -> dict[str, str]:
        """Return the document GUEST_LOCKS with this lock of the service; without one if ``operation`` is ""."""
        locks = {**self.store.get(GUEST_LOCKS), sid: operation}
        return {locked: lock for locked, lock in locks.items() if lock}

    def is_locked(self, sid: str) -> bool:
        return self.find_lock(sid) is not None

    def find_lock(self, sid: str) -> Busy | None:
        lock = self.store.get(GUEST_LOCKS).get(sid)
        return Busy(lock, is_in_progress=sid not in self.abandoned) if lock else None

    def _should_fail(self, node: str, sid: str, position: int) -> bool:
        only = failure_digit(sid, 5)
        tries = self.failed_tries.pop((sid, position), 0) + 1
        fails = tries <= failure_digit(sid, position) and (not only or node.lstrip(ascii_lowercase + "-") == str(only))
        if fails:
            self.failed_tries[sid, position] = tries
        return fails


MIB = 1 << 20
GIB = 1 << 30
DEFAULT_CAPACITY, DEFAULT_USAGE = Capacity(4, 4 * GIB), Usage(2, 2 * GIB)
"""Size and load of a service for which the scenario gives none."""


class LoadStats(Struct):
    """Sizes and loads per service. A node's measured load is the sum over its running services."""

    nodes: dict[str, Capacity] = {}
    capacities: dict[str, Capacity] = {}
    usages: dict[str, Usage] = {}

    def set_stats(self, sid: str, command: str, values: Mapping[str, str]) -> None:
        """``set-static-stats maxcpu N maxmem MIB`` or ``set-dynamic-stats cpu N mem MIB``."""
        if command == "set-static-stats":
            old = self.capacities.get(sid, DEFAULT_CAPACITY)
            memory = int(values["maxmem"]) * MIB if "maxmem" in values else old.maxmem
            self.capacities[sid] = Capacity(float(values.get("maxcpu", old.maxcpu)), memory)
        else:
            used = self.usages.get(sid, DEFAULT_USAGE)
            memory = int(values["mem"]) * MIB if "mem" in values else used.mem
            self.usages[sid] = Usage(float(values.get("cpu", used.cpu)), memory)

    def static_stats(self, sids: Iterable[str]) -> StaticStats:
        return StaticStats(self.nodes, {sid: self.capacities.get(sid, DEFAULT_CAPACITY) for sid in sids})

    def dynamic_stats(self, sids: Iterable[str], running: Mapping[str, Iterable[str]]) -> DynamicStats:
        nodes = {}
        for node, here in running.items():
            usages = [self.usages.get(sid, DEFAULT_USAGE) for sid in sorted(here)]
            nodes[node] = Usage(sum(it.cpu for it in usages), sum(it.mem for it in usages))
        return DynamicStats(nodes, {sid: self.usages.get(sid, DEFAULT_USAGE) for sid in sids})
