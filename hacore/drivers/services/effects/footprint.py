"""The side effects that belong to a service: its containers, guests, mounts and addresses.

The kernel does not record which process has asked for a side effect, so hacore compares the machine with its state
before the start. The comparison serves two questions, in which a false alarm has different costs.

*Is the service contained?* A false alarm resets a node that has to give up its services anyway. So every side effect
that is newer than the service counts, and so does every connection to a daemon that could cause one.

*Has its stop succeeded?* A false alarm leaves the service down. So a side effect counts if it appeared during the
start, or later and the service's commands or connections point to it. If several services were starting, it belongs to
those with the highest :class:`Suspicion`.

Timing is no proof of ownership, so side effects are awaited, but never removed. The file ``SID.footprint`` exists from
before a start until a stop succeeds, and is void after a reboot.
"""

from __future__ import annotations

import re
import socket
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from enum import IntEnum
from pathlib import Path

import msgspec

from hacore.drivers.services.effects import side_effects
from hacore.drivers.services.effects.side_effects import SideEffect
from hacore.drivers.services.execution import systemctl
from hacore.drivers.services.execution.operation import pause
from hacore.drivers.services.execution.service_processes import service_file
from hacore.evidence.observations import (
    Leftover,
)
from hacore.linux import procfs
from hacore.linux.clock import boot_id, now_s
from hacore.linux.file_access import make_private_directory, replace_private
from hacore.linux.shared_call import share_calls
from hacore.operations.driver import Containment
from hacore.operations.errors import ServiceError

MAX_SETTLE_S = 3.0
"""For how long a start is observed while the service computes, or is connected to a daemon of root."""
SETTLE_INTERVAL_S = 0.02
POLL_INTERVAL_S = 0.2


class Suspicion(IntEnum):
    """How strongly a side effect is tied to a service."""

    LATER = 0
    """It appeared after the start of an engine's client."""
    DURING_START = 1
    DURING_REQUEST = 2
    """It appeared during the start of a service that hands work to other daemons."""
    NAMED = 3


class _Record(msgspec.Struct):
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
    stop_failure: str = ""
    requests: set[str] = set()
    """The words with which its scripts ask for side effects. Recorded, because their disk may hang at the stop."""


class Footprint:
    """The side effects of the service ``sid``, whose commands or parameters are ``commands``.

    An instance serves one operation. All methods raise OSError and :class:`ServiceError`.
    """

    def __init__(self, home: Path, sid: str, commands: str) -> None:
        self.sid, self.path = sid, service_file(home, sid, ".footprint")
        self._record = _read(self.path)
        self._words = _split_words(commands) | (self._record.requests if self._record else set())
        self._was_attached = False
        self._suspects_at_stop: set[SideEffect] = set()
        self._rivals_at_stop: set[Path] = set()

    # ------------------------------------------------------------------------------------------------------- start

    def claim(self, name: str) -> None:
        """Record that this mount point or address is the service's only side effect."""
        self._save(self._reconstruct(now_s(), name))

    @contextmanager
    def watch_start(self, *managed: str, hands_over: bool = False, requests: str = "") -> Iterator[None]:
        """Record the side effects that appear during the block, even if the start fails."""
        record = self._record if self._record and self._find_remains() else _take_snapshot(now_s())
        record = _Record(record.boot, record.began_s, record.before, record.interfaces, [*managed], None, hands_over)
        record.requests = _split_words(requests)
        self._words |= record.requests
        self._save(record)
        try:
            yield
        finally:
            record.appeared = list(self._find_suspects(record).items())
            self._save(record)

    def exclude_period(self, began_s: float, ended_s: float) -> None:
        """Disregard the workloads of a period in which the start has only waited, unless an earlier run has remains."""
        if (record := self._record) and began_s <= record.began_s < ended_s:
            record.began_s = ended_s

    def observe(self, pids: Collection[int]) -> bool:
        """Note the daemons of root to which the processes are connected; return whether there are any."""
        try:
            servers = [server for server in side_effects.find_servers(pids) if server.uid == 0]
        except OSError:  # a kernel without unix_diag must still start and stop services
            return False
        if servers and (record := self._record):
            record.hands_over = True
            record.engine = record.engine or next((found.path for found in filter(side_effects.is_engine, servers)), "")
        return bool(servers)

    def settle(self, list_pids: Callable[[], Collection[int]], at_least_s: float) -> None:
        """Wait until the service has ended, or has stayed idle after ``at_least_s``: its start is complete then."""
        began_s, was_idle = now_s(), False
        while (pids := list_pids()) and now_s() < began_s + max(at_least_s, MAX_SETTLE_S):
            is_idle = not self.observe(pids) and all(map(procfs.is_idle, pids))
            if is_idle and was_idle and now_s() >= began_s + at_least_s:
                return
            was_idle = is_idle
            pause(SETTLE_INTERVAL_S)

    def include_period(self, began_s: float, ended_s: float) -> None:
        """Count the workloads that appeared during a start that hacore has not observed to its end."""
        record = self._record = self._record or self._reconstruct(began_s)
        workloads = [found for found, at_s in side_effects.list_workloads().items() if began_s < at_s <= ended_s]
        if record.appeared is not None:
            record.appeared = list((dict.fromkeys(workloads, Suspicion.DURING_REQUEST) | dict(record.appeared)).items())

    # ------------------------------------------------------------------------------------------------- containment

    def check_containment(self, pids: Collection[int], *managed: str) -> Containment:
        """Return whether the end of these processes, and of the units ``managed``, is the end of the service."""
        started_s = side_effects.find_start_s(pids)
        record = self._record or (None if started_s is None else self._reconstruct(started_s, *managed))
        if record is None:
            return Containment(True, "nothing of it is on this node; its side effects show only while it runs")
        if path := record.engine or next((server.path for server in side_effects.find_servers(pids)), ""):
            return Containment(False, f"it is a client of {path}, whose server may work on for it")
        if new := self._find_new(record, record.requests):
            return Containment(False, f"{_describe(new)} appeared since its start, and may belong to it")
        return Containment(True, "it consists of processes that hacore can kill, and has no visible side effects")

    # -------------------------------------------------------------------------------------------------------- stop

    @property
    def is_stopping(self) -> bool:
        """Whether hacore has begun a stop that has not succeeded."""
        return self._record is not None and self._record.is_stopping

    @property
    def stop_failure(self) -> str:
        """The text that :meth:`record_stop_failure` has recorded since the last start."""
        return self._record.stop_failure if self._record else ""

    def record_stop_failure(self, failure: str) -> None:
        """Keep the reason for which a stop has failed."""
        self._save(msgspec.structs.replace(self._record or self._reconstruct(now_s()), stop_failure=failure))

    def begin_stop(self, pids: Collection[int], *managed: str) -> None:
        """Record what can be seen only while the service's processes exist."""
        started_s = side_effects.find_start_s(pids)
        record = self._record = self._record or (None if started_s is None else self._reconstruct(started_s))
        if record is None:
            return
        record.managed, record.is_stopping = record.managed or [*managed], True
        self._was_attached = self.observe(pids) and bool(record.engine)
        self._suspects_at_stop = set(self._find_suspects(record))
        if pids and record.appeared:  # what the service has outlived, such as a set-up container, was not its work
            record.appeared = [(found, level) for found, level in record.appeared if found in self._suspects_at_stop]
        self._rivals_at_stop = {path for found in self._find_rivals(record).values() for path in found}
        with suppress(OSError):  # a full disk must not prevent a stop
            self._save(record)

    def finish_stop(self, until_s: float, *, was_orderly: bool) -> list[Leftover]:
        """Wait for the end of the side effects, and return those that remain. ``was_orderly``: nothing was killed."""
        if not was_orderly and (record := self._record):
            if self._was_attached and not any(found.is_workload for found in self._suspects_at_stop):
                self._save(msgspec.structs.replace(record, began_s=0))  # its container must be older than the client
            self._suspects_at_stop = set()
        while leftovers := self.list_leftovers():
            if now_s() >= until_s:
                return leftovers
            pause(POLL_INTERVAL_S)
        self.forget()
        return []

    def list_leftovers(self) -> list[Leftover]:
        """Return the side effects that keep the service on this node once its processes have ended."""
        if not (remains := self._find_remains()):
            return []
        return [Leftover(f"it has left {_describe(remains)}; end that, or if it is unrelated, delete {self.path}")]

    def forget(self) -> None:
        """Remove the record."""
        with suppress(OSError):
            self.path.unlink()

    # --------------------------------------------------------------------------------------------------- ownership

    def list_own_workloads(self) -> list[str]:
        """Return the short names of the workloads that the start has requested, and that fit no other service."""
        if (record := self._record) is None:
            return []
        requested = {found for found, level in record.appeared or () if level >= Suspicion.DURING_REQUEST}
        rivals = self._find_rivals(record) if requested else {}
        return sorted(found.short_name for found in requested if found.is_workload and rivals.get(found) == set())

    def _find_new(self, record: _Record, requested: Collection[str] = ()) -> set[SideEffect]:
        """Return the side effects that are newer than the service, and that no driver and no dependency explains.

        No dependency explains a unit that the words ``requested`` name.
        """
        if not self._find_newer(record):  # the usual case, which needs no records of other services
            return set()
        directory = self.path.parent
        managed = _list_managed(directory)  # before and after the search: other services start and stop meanwhile
        new = self._find_newer(record)
        managed |= {*record.managed, *_list_managed(directory)}
        nested = {found for found in new if found.is_workload and not found.is_system_unit}
        new = {found for found in new - nested if found.short_name.removeprefix("_") not in managed}
        units = [found.short_name for found in new if found.is_workload and found.name.endswith(".service")]
        automatic = systemctl.find_automatic(self.sid, units)
        return nested | {found for found in new if found.short_name not in automatic or found.is_named_in(requested)}

    def _find_newer(self, record: _Record) -> set[SideEffect]:
        held, workloads = _survey_machine(tuple(record.interfaces))
        new = {found for found in held.keys() - record.before if not held[found] or found.is_named_in(self._words)}
        new |= {found for found, started_s in workloads.items() if started_s > record.began_s}
        if not {"su", "runuser", "sudo"} & {Path(word).name for word in self._words}:
            new = {found for found in new if not found.is_su_session}
        return new

    def _find_suspects(self, record: _Record) -> dict[SideEffect, Suspicion]:
        """Return the side effects that exist, and that may belong to the service."""
        suspects = {}
        is_quadlet = {"--cgroups", "split"} <= self._words  # its container is in the service's own control group
        programs = set() if is_quadlet else {Path(word).name for word in self._words}
        for found in self._find_new(record):
            if found.is_named_in(self._words):
                suspects[found] = Suspicion.NAMED
            elif found.guest_id:  # guests are services of their own, which start and arrive at any time
                continue
            elif (suspicion := _get_suspicion(record, found)) is not None:
                suspects[found] = suspicion
            elif found.is_workload and (record.engine or found.is_made_by(programs)):
                suspects[found] = Suspicion.LATER
        return suspects

    def _find_rivals(self, record: _Record) -> dict[SideEffect, set[Path]]:
        """Return the suspects that fit no other service better, each with the services that they fit as well."""
        suspects = self._find_suspects(record)
        others = self._read_others() if suspects else {}
        rivals = {}
        for found, suspicion in suspects.items():
            theirs = {path: level for path, other in others.items() if (level := dict(other.appeared or ()).get(found))}
            if all(level <= suspicion for level in theirs.values()):
                rivals[found] = {path for path, level in theirs.items() if level == suspicion}
        return rivals

    def _find_remains(self) -> set[SideEffect]:
        """Return the side effects that keep the service on this node.

        A suspect is doubtful if it came later, or fits another service as well. Doubtful suspects are cleared only by
        evidence that the service's own side effect was another one, which has ended.
        """
        if (record := self._record) is None or not (rivals := self._find_rivals(record)):
            return set()
        existing, others = self._find_new(record), self._read_others()
        early = {found for found in rivals if _get_suspicion(record, found) or found.is_named_in(self._words)}
        if certain := {found for found in early if not rivals[found]}:
            return certain
        stopping = [path for path in self._rivals_at_stop if path not in others or others[path].is_stopping]
        has_ended_with_stop = len(self._suspects_at_stop - existing) > len(stopping)
        has_ended_before = any(found.is_workload and found not in existing for found, _ in record.appeared or ())
        is_one_per_rival = len(early) <= len({path for found in early for path in rivals[found]})
        return set() if has_ended_with_stop or (has_ended_before and is_one_per_rival) else set(rivals)

    # ----------------------------------------------------------------------------------------------------- records

    def _reconstruct(self, began_s: float, *managed: str) -> _Record:
        """Return a record for an adopted service. Mounts and addresses have no age, so only named ones count."""
        record = _take_snapshot(began_s)
        if {"mount", "ip"} & {Path(word).name for word in self._words}:
            record.before = {found for found in record.before if not found.is_named_in(self._words)}
        record.managed, record.appeared = [*managed], []
        return record

    def _save(self, record: _Record) -> None:
        self._record = record
        make_private_directory(self.path.parent)
        replace_private(self.path, msgspec.json.encode(record))

    def _read_others(self) -> dict[Path, _Record]:
        return {path: record for path, record in _read_all(self.path.parent).items() if path != self.path}


@share_calls
def _read_all(directory: Path) -> dict[Path, _Record]:
    records = {}
    for path in directory.glob("*.footprint"):
        with suppress(ServiceError):  # an unreadable record clears no suspect
            if record := _read(path):
                records[path] = record
    return records


def _list_managed(directory: Path) -> set[str]:
    return {name for record in _read_all(directory).values() for name in record.managed}


@share_calls
def _survey_machine(interfaces: tuple[int, ...]) -> tuple[dict[SideEffect, bool], dict[SideEffect, float]]:
    """Return the mounts and addresses, and the workloads."""
    return side_effects.list_mounts() | side_effects.list_addresses(interfaces), side_effects.list_workloads()


def _get_suspicion(record: _Record, found: SideEffect) -> Suspicion | None:
    """Return how the side effect is tied to the start of a service; None if it did not appear during that start."""
    if record.appeared is None:
        return Suspicion.DURING_REQUEST if record.hands_over and found.is_workload else Suspicion.DURING_START
    return dict(record.appeared).get(found)


def _split_words(commands: str) -> set[str]:
    words = {word.rstrip("/") for word in re.findall(r"[\w./:@+-]+", commands)}
    return words | {word.partition("/")[0] for word in words}  # an address without its prefix length


def _take_snapshot(began_s: float) -> _Record:
    before = {*side_effects.list_mounts(), *side_effects.list_addresses(())}
    return _Record(boot_id(), began_s, before, [index for index, _ in socket.if_nameindex()])


def _read(path: Path) -> _Record | None:
    try:
        with path.open("rb", buffering=0) as file:
            record = msgspec.json.decode(file.read(), type=_Record)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except (OSError, ValueError, msgspec.DecodeError) as problem:
        raise ServiceError(f"cannot read {path}: {problem}; delete it if its service has left nothing") from problem
    return record if record.boot == boot_id() else None


def _describe(found: Collection[SideEffect]) -> str:
    return f"{min(found)} and {len(found) - 1} more" if len(found) > 1 else str(min(found))
