"""Record the side effects of a service's starts. :mod:`hacore.core.evidence.side_effects` has the rules."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.hold_names import (
    NOTHING,
    PROVIDER_KINDS,
    STORAGE_KINDS,
    ContainerName,
    GuestName,
    MountName,
    select_holds,
)
from hacore.core.evidence.hold_rules import Activity
from hacore.core.evidence.observations import Leftover, Unknown
from hacore.core.evidence.side_effects import (
    Baseline,
    Footprint,
    list_appeared,
    list_foreign,
    list_mounted_since,
    list_unexplained,
)
from hacore.core.operations.driver import Part, ServiceError, Starters
from hacore.core.protocol.reasons import Cause, Reason


class SideEffectHost(ABC):
    """The side effects on a node, and its footprints. Each method may raise :class:`ServiceError`."""

    @abstractmethod
    def read(self, part: Part) -> Footprint:
        """Return the footprint of this boot; an empty one if there is none."""

    @abstractmethod
    def read_all(self) -> Iterable[Footprint]:
        """Return the footprints of this boot that can be read."""

    @abstractmethod
    def write(self, part: Part, footprint: Footprint) -> None:
        """Replace the footprint, so that the next LRM finds it."""

    @abstractmethod
    def take_baseline(self, pids: Collection[int] = ()) -> Baseline:
        """Return the machine as it is now. Its time is the start of the oldest of these processes, if there are any."""

    @abstractmethod
    def list_newer(self, baseline: Baseline) -> Mapping[str, bool]:
        """Return the side effects that have appeared since, each with whether only root can have created it."""

    @abstractmethod
    def list_mounted_disks(self) -> Collection[str]:
        """Return the mounts of root that are writable, and that only one node may have."""

    @abstractmethod
    def find_held(self, names: Collection[str]) -> Mapping[str, Leftover | Unknown]:
        """Return those of the side effects that may exist, each with the observation."""

    @abstractmethod
    def list_shareable(self, names: Collection[str]) -> Collection[str]:
        """Return those of the holds that are active here, and that many nodes may have, as a network file system."""

    @abstractmethod
    def observe_activity(self, name: str, seen: Collection[str] | None, since_s: float) -> Activity | Unknown:
        """Return what is active of a hold whose service was started at ``since_s``, and has had the pieces ``seen``."""

    @abstractmethod
    def is_evident(self, name: str) -> bool:
        """Whether a cheap look shows the hold on this node. The answer False is no evidence of its end."""

    @abstractmethod
    def stop_copy(self, name: str) -> None:
        """End a hold whose service belongs on another node. Raises :class:`ServiceError` if that could do harm."""

    @abstractmethod
    def check_starters(self, names: Collection[str]) -> Starters:
        """Search for anything but hacore that would activate these holds, such as a restart policy or fstab."""


class Footprints(Struct, frozen=True):
    """The side effects of one service. Its methods may raise :class:`ServiceError`."""

    host: SideEffectHost
    holds: Collection[str] = ()
    unrelated: Collection[str] = ()
    """See :class:`hacore.core.protocol.job_requests.Job` for both."""

    @property
    def declared(self) -> list[str]:
        """The side effects that the service has declared."""
        return [name for name in self.holds if name != NOTHING]

    def observe_declared(self) -> list[Leftover | Unknown]:
        """Return the declared side effects that have not ended, and that only one node may have."""
        held = self.host.find_held(self.declared)
        shareable = self.host.list_shareable(held) if held else ()
        return [found for name, found in held.items() if name not in shareable]

    def check_starters(self) -> Starters:
        """Search the declared containers and guests, whose starters are a reason to refuse a start."""
        layers = select_holds(self.holds, *PROVIDER_KINDS)  # so that the mounts of a declared pool need no declaration
        return replace(self._check_engines(self.holds), managed=tuple(layers))

    def check_boot_starters(self) -> Starters:
        """Search the declared storage. Its starters refuse no start: see :meth:`Inspectable.check_boot_starters`."""
        return self.host.check_starters(select_holds(self.holds, *STORAGE_KINDS))

    def _check_engines(self, names: Iterable[str]) -> Starters:
        return self.host.check_starters(select_holds(names, ContainerName, GuestName))

    def is_disk(self, part: Part) -> bool:
        """Whether the part is a disk, or is known to manage a mount."""
        if part.sid.startswith("disk:"):
            return True
        with suppress(ServiceError):
            return bool(select_holds(self.host.read(part).managed, MountName))
        return False

    def record_start(self, part: Part, managed: tuple[str, ...], *, is_watched: bool) -> None:
        """Record that a start begins. It lasts until :meth:`update` ends it, also if the LRM is killed meanwhile."""
        earlier: tuple[str, ...] = ()
        late: tuple[str, ...] = ()
        with suppress(ServiceError):  # a damaged footprint must not keep the service down
            earlier = self.update(part)
            late = self.list_late_mounts([part])
        baseline = self.host.take_baseline() if is_watched else None
        self.host.write(part, Footprint(managed, baseline, is_watched, earlier, is_own_start=True, late_mounts=late))

    def record_adoption(self, part: Part, managed: tuple[str, ...]) -> None:
        """Record what a service manages that was found running, such as a guest after a live move."""
        self.host.write(part, replace(self.host.read(part), managed=managed))

    def record_end(self, part: Part) -> None:
        """Record that the processes have ended. If that fails, the next probe or start does it."""
        with suppress(ServiceError):  # a full disk must not prevent a stop
            if self.host.read(part) != Footprint():
                self.host.write(part, Footprint(appeared=self.update(part), late_mounts=self.list_late_mounts([part])))

    def update(self, part: Part, *, is_start_pending: bool = False, is_watched: bool = False) -> tuple[str, ...]:
        """Return what has appeared during the starts, and record that the start has ended unless it is pending.

        ``is_watched``: the part runs, and its commands may mount a disk.
        """
        old = self.host.read(part)
        newer = self.host.list_newer(old.baseline) if old.baseline and old.is_starting else {}
        names = self._drop_managed(list_appeared(old, newer))
        # Explained ones stay without a check, so that the warning returns if an operator removes the declaration.
        unexplained = list_unexplained(names, self.holds, self.unrelated)
        ended = {*unexplained}.difference(self.host.find_held(unexplained))
        appeared = tuple(name for name in names if name not in ended)
        new = replace(old, is_starting=old.is_starting and is_start_pending, appeared=appeared)
        if is_watched and new.baseline is None and new.adopted_mounts is None:
            new.adopted_mounts = tuple(sorted(self.host.list_mounted_disks()))
        if new != old:
            with suppress(ServiceError):  # the next probe finds at least as much
                self.host.write(part, new)
        return appeared

    def list_late_mounts(self, parts: Iterable[Part]) -> tuple[str, ...]:
        """Return the disks that were mounted while these parts ran, and that no type of service manages."""
        mounts = self.host.list_mounted_disks()
        names = {name for part in parts for name in list_mounted_since(self.host.read(part), mounts)}
        return tuple(self._drop_managed(names))

    def find_undeclared_starter(self, appeared: Iterable[str]) -> Reason | None:
        """Return what else would start those side effects that are unexplained; None if nothing is found."""
        if names := list_unexplained(appeared, self.holds, self.unrelated):
            with suppress(ServiceError):  # it only completes a warning
                starters = self._check_engines(names)
                if starters.found:
                    advice = "; ".join(starters.advice)
                    return Reason(Cause.OTHER, "", "; ".join(starters.found), advice=advice).shorten()
        return None

    def explain_survivor(self, part: Part, baseline: Baseline | None) -> str:
        """Return which side effect a kill may leave; "" if there is none."""
        if self.declared:
            return f"it holds {self.declared[0]}, which a kill of its processes does not end"
        newer = self.host.list_newer(baseline) if baseline else {}
        names = self._drop_managed({*newer, *self.host.read(part).appeared})
        found = list_unexplained(names, self.holds, self.unrelated)
        return f"{' and '.join(found)} appeared since its start, and may belong to it" if found else ""

    def _drop_managed(self, names: Collection[str]) -> list[str]:
        # The footprints are read after the survey, because each is written before its service's side effects appear.
        return list_foreign(names, self.host.read_all()) if names else []
