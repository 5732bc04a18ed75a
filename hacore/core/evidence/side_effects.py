"""To which service does a side effect belong, and does it keep that service on its node?

Side effects are the mounts, addresses and *workloads* that survive a service's processes. A workload is a control group
in which another daemon runs something, such as a container, a guest or a unit. The kernel does not record which process
has asked for a side effect, so hacore compares the machine with its state before the start, in four steps:

    :func:`find_newer`      it is newer than the service, and no routine of the machine
    :func:`find_suspects`   it appeared during the start, or later and the service's commands or connections point to it
    :func:`find_rivals`     it fits no other service better, by its :class:`Suspicion`
    :func:`find_remains`    nothing shows that the service's own side effect was another one, which has ended

The comparison serves two questions, in which a false alarm has different costs. *Is the service contained?* A false
alarm resets a node that has to give up its services anyway, so the first step decides. *Has its stop succeeded?* A
false alarm leaves the service down, so the last step decides. Timing is no proof of ownership, so side effects are
awaited, but never removed.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from collections.abc import Set as AbstractSet
from enum import IntEnum
from typing import Literal, NamedTuple, TypeAlias

import msgspec

Words: TypeAlias = AbstractSet[str]
"""The words of a service's commands or parameters: see :func:`split_words`."""

_PROXMOX_GUEST = re.compile(r"/(?:qemu\.slice/|lxc(?:\.monitor)?/|pve-container@)(\d+)\b")
_ENGINE_CLIENTS = {"libpod": {"podman", "podman-compose"}, "docker": {"docker-compose"}, "run": {"systemd-run"}}
"""By the first word of a control group: the programs of another name that ask for such groups."""


class SideEffect(NamedTuple):
    """A mount, an address or a workload."""

    kind: Literal["mount", "address", "control group"]
    name: str

    def __str__(self) -> str:
        return f"the {self.kind} {self.name}"

    @property
    def is_workload(self) -> bool:
        return self.kind == "control group"

    @property
    def short_name(self) -> str:
        """The mount point, the address, or the name of the unit."""
        return self.name.rpartition("/")[2] if self.is_workload else self.name

    @property
    def guest_id(self) -> str:
        """The id of the Proxmox VE guest that it is a part of; "" if there is none."""
        return match[1] if self.is_workload and (match := _PROXMOX_GUEST.search(self.name)) else ""

    def is_nested(self, root_cgroup: str) -> bool:
        """Whether it is a unit of a user or a container, which may have the name of one of this machine's units."""
        return self.is_workload and re.sub(r"(/[^/]+\.slice)*/[^/]+$", "", self.name) != root_cgroup

    def is_made_by(self, programs: Words) -> bool:
        """Whether one of the programs asks for such workloads. Engines put their name first: docker-ID.scope."""
        engine = self.short_name.partition("-")[0]
        return not programs.isdisjoint({engine, *_ENGINE_CLIENTS.get(engine, ())})

    def is_named_in(self, words: Words) -> bool:
        """Whether a command with these words names it, as ``virsh start db`` does ``machine-qemu-1-db.scope``."""
        if self.guest_id:  # a number alone may be a port or a duration
            return self.guest_id in words and bool({"qm", "pct"} & list_programs(words))
        stem = self.name
        if self.is_workload:
            stem = (self.short_name.rpartition(".")[0] or self.short_name).replace("\\x2d", "-")
        return self.short_name in words or re.sub(r"^machine-(\w+-\d+-)?", "", stem) in words


class Suspicion(IntEnum):
    """How strongly a side effect is tied to a service."""

    LATER = 0
    """It appeared after the start of an engine's client."""
    DURING_START = 1
    DURING_REQUEST = 2
    """It appeared during the start of a service that hands work to other daemons."""
    NAMED = 3


class Record(msgspec.Struct):
    """What was observed of a service from before its start. It exists until a stop succeeds, or the node boots."""

    boot: str
    began_s: float
    before: set[SideEffect]
    """The mounts and addresses that are older than the service."""
    interfaces: list[int]
    managed: list[str] = []
    """The short names of the side effects whose end the service's driver verifies itself."""
    appeared: list[tuple[SideEffect, Suspicion]] | None = None
    """None until the start has ended."""
    hands_over: bool = False
    engine: str = ""
    """The socket of the engine to which the service was connected."""
    is_stopping: bool = False
    requests: set[str] = set()
    """The words with which its scripts ask for side effects. Recorded, because their disk may hang at the stop."""


class Survey(NamedTuple):
    """All side effects that exist on a machine."""

    held: Mapping[SideEffect, bool]
    """The mounts and addresses, each with whether it is routine, as those that engines and logins make."""
    workloads: Mapping[SideEffect, float]
    """Each with the start time of its oldest process."""


class Scene(NamedTuple):
    """One service among the others of its node, at one moment."""

    record: Record
    words: Words
    new: AbstractSet[SideEffect]
    """The side effects that are newer than the service, and that no driver and no dependency explains."""
    others: Mapping[str, Record]
    """The records of the other services, read after the survey. They may be left out if nothing is new."""


class StopBeginning(NamedTuple):
    """The suspects when a stop began, and the other services that they fitted as well."""

    suspects: AbstractSet[SideEffect] = frozenset()
    rivals: AbstractSet[str] = frozenset()
    was_attached: bool = False
    """Whether the service was connected to an engine."""


def split_words(commands: str) -> set[str]:
    """Return the words that may name a program or a side effect."""
    words = {word.rstrip("/") for word in re.findall(r"[\w./:@+-]+", commands)}
    return words | {word.partition("/")[0] for word in words}  # an address without its prefix length


def list_programs(words: Words) -> set[str]:
    """Return the words without their directories."""
    return {word.rpartition("/")[2] for word in words}


def find_newer(record: Record, words: Words, survey: Survey) -> set[SideEffect]:
    """Return the side effects that are newer than the service. A routine one counts only if the service names it."""
    new = {found for found in survey.held.keys() - record.before if not survey.held[found] or found.is_named_in(words)}
    new |= {found for found, started_s in survey.workloads.items() if started_s > record.began_s}
    if not {"su", "runuser", "sudo"} & list_programs(words):
        new = {found for found in new if not found.short_name.startswith("session-c")}  # logind's name for su's session
    return new


def drop_explained(new: Iterable[SideEffect], names: Collection[str], root_cgroup: str) -> set[SideEffect]:
    """Return the side effects that have none of these short names, or that are no units of this machine."""
    return {found for found in new if found.is_nested(root_cgroup) or found.short_name.removeprefix("_") not in names}


def find_suspects(scene: Scene) -> dict[SideEffect, Suspicion]:
    """Return the side effects that exist, and that may belong to the service."""
    suspects = {}
    is_quadlet = {"--cgroups", "split"} <= scene.words  # its container is in the service's own control group
    programs = set() if is_quadlet else list_programs(scene.words)
    for found in scene.new:
        if found.is_named_in(scene.words):
            suspects[found] = Suspicion.NAMED
        elif found.guest_id:  # guests are services of their own, which start and arrive at any time
            continue
        elif (suspicion := _get_suspicion(scene.record, found)) is not None:
            suspects[found] = suspicion
        elif found.is_workload and (scene.record.engine or found.is_made_by(programs)):
            suspects[found] = Suspicion.LATER
    return suspects


def _get_suspicion(record: Record, found: SideEffect) -> Suspicion | None:
    """Return how the side effect is tied to the start of a service; None if it did not appear during that start."""
    if record.appeared is None:
        return Suspicion.DURING_REQUEST if record.hands_over and found.is_workload else Suspicion.DURING_START
    return dict(record.appeared).get(found)


def find_rivals(scene: Scene) -> dict[SideEffect, set[str]]:
    """Return the suspects that fit no other service better, each with the services that they fit as well."""
    appeared = {name: dict(other.appeared or ()) for name, other in scene.others.items()}
    rivals = {}
    for found, suspicion in find_suspects(scene).items():
        theirs = {name: level for name, levels in appeared.items() if (level := levels.get(found))}
        # A service that merely started at that time fits a late workload no better than the engine's client does.
        if all(level <= max(suspicion, Suspicion.DURING_START) for level in theirs.values()):
            rivals[found] = {name for name, level in theirs.items() if level == suspicion}
    return rivals


def find_remains(scene: Scene, stop: StopBeginning) -> set[SideEffect]:
    """Return the side effects that keep the service on this node.

    A suspect is doubtful if it came later, or fits another service as well. Doubtful suspects are cleared only by
    evidence that the service's own side effect was another one, which has ended.
    """
    record, rivals = scene.record, find_rivals(scene)
    early = {found for found in rivals if _get_suspicion(record, found) or found.is_named_in(scene.words)}
    if certain := {found for found in early if not rivals[found]}:
        return certain
    stopping = [name for name in stop.rivals if name not in scene.others or scene.others[name].is_stopping]
    has_ended_with_stop = len(stop.suspects - scene.new) > len(stopping)
    has_ended_before = any(found.is_workload and found not in scene.new for found, _ in record.appeared or ())
    is_one_per_rival = len(early) <= len({name for found in early for name in rivals[found]})
    return set() if has_ended_with_stop or (has_ended_before and is_one_per_rival) else set(rivals)


def begin_stop(scene: Scene, *, has_processes: bool, is_attached: bool) -> StopBeginning:
    """Return the suspects before a stop. The scene's record loses those that the service has outlived."""
    record, suspects = scene.record, find_suspects(scene)
    if has_processes and record.appeared:  # a set-up container, for example, was not the service's work
        record.appeared = [(found, level) for found, level in record.appeared if found in suspects]
    return StopBeginning(set(suspects), {name for names in find_rivals(scene).values() for name in names}, is_attached)


def discount_stop(record: Record, stop: StopBeginning) -> tuple[Record, StopBeginning]:
    """Return the evidence that is left after a kill: a workload that ends meanwhile may be that of any service."""
    if stop.was_attached and not any(found.is_workload for found in stop.suspects):
        record = msgspec.structs.replace(record, began_s=0)  # its container must be older than the client
    return record, stop._replace(suspects=frozenset())
