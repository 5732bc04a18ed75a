"""The questions that each kind of hold answers about this node."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping
from pathlib import Path

from hacore.core.evidence.hold_rules import Activity
from hacore.core.evidence.observations import Leftover, Unknown
from hacore.core.operations.driver import ServiceError, Starters


class HoldKind(ABC):
    """Observes the holds of one kind, whose names are ``KIND:WHAT``. It never mounts or activates one.

    Its methods may raise OSError and :class:`ServiceError`. The answer is then unknown, which never counts as absent.
    """

    @abstractmethod
    def find_active(self, names: Collection[str]) -> Mapping[str, Leftover | Unknown]:
        """Return those of the holds that are active on this node, or may be."""

    def is_evident(self, name: str) -> bool:
        """Whether a cheap look shows the hold. Each search for second copies asks that, so it should run no program."""
        return isinstance(self.find_active([name]).get(name), Leftover)

    def observe_activity(self, name: str, _seen: Collection[str] | None, _since_s: float, /) -> Activity | Unknown:
        """Return what is active of a hold whose service runs here. Each probe asks that, so it should be cheap, too.

        The further arguments are :attr:`HoldVerdict.seen` of the last probe, and when the service was started.
        """
        if self.is_evident(name):
            return Activity((name,))
        found = self.find_active([name]).get(name)
        if isinstance(found, Unknown):
            return found
        return Activity((name,)) if found else Activity()

    def is_shareable(self, _name: str, /) -> bool:
        """Whether many nodes may have this hold, which is active here."""
        return False

    def stop_copy(self, name: str) -> None:
        """End a hold whose service belongs on another node, if nothing else on this node can depend on it."""
        raise ServiceError(f"hacore does not end {name}, because other programs on that node may use it")

    def check_starters(self, _names: Collection[str], /) -> Starters:
        """Search for anything but hacore that would activate these holds here."""
        return Starters(())

    def check_boot_starters(self, _names: Collection[str], /) -> Starters:
        """Search for the starters that are no reason to refuse a start: see :meth:`Inspectable.check_boot_starters`."""
        return Starters(())


class Hold(ABC):
    """One hold of the service ``sid``, of which a disk or an agent's parameters show more than its name does.

    Like :class:`HoldKind`, it only observes, and its methods may raise OSError and :class:`ServiceError`.
    """

    @property
    @abstractmethod
    def name(self) -> str:
        """``KIND:WHAT``, as an operator would declare it."""

    @abstractmethod
    def find_holder(self, sid: str, /) -> str:
        """Return what the kernel still has of it, for operators; "" if it has nothing."""

    def check_boot_starters(self, _sid: str, /) -> Starters:
        """Search for what would activate it when this node boots, or when its disk appears."""
        return Starters(())

    def check_prerequisites(self, _sid: str, _home: Path, /) -> None:  # noqa: B027 - most holds need nothing
        """Raise :class:`NotProvisionedError` if this node could not have it. The path is that of the node's files."""

    def find_fault(self, _sid: str, _home: Path, /) -> str:
        """Return what the kernel shows to be wrong with it, while its agent reports that it runs; else ""."""
        return ""

    def require_releasable(self, _sid: str, /) -> None:  # noqa: B027 - most holds can always be released
        """Raise :class:`ServiceError` if an attempt to release it would hang in the kernel."""


class StorageKind(HoldKind):
    """A kind whose names are enough to make a :class:`Hold`. ``make_hold`` gets what follows the colon."""

    def __init__(self, make_hold: Callable[[str], Hold]) -> None:
        self._make_hold = make_hold

    def find_active(self, names: Collection[str]) -> Mapping[str, Leftover | Unknown]:
        holders = {hold.name: hold.find_holder(hold.name) for hold in self._make_holds(names)}
        return {name: Leftover(f"it still holds {name}: {holder}") for name, holder in holders.items() if holder}

    def check_starters(self, names: Collection[str], /) -> Starters:
        return Starters((), managed=tuple(names))  # so that the mounts of a declared pool need no declaration

    def check_boot_starters(self, names: Collection[str], /) -> Starters:
        return Starters.join(hold.check_boot_starters(hold.name) for hold in self._make_holds(names))

    def _make_holds(self, names: Collection[str]) -> list[Hold]:
        return [self._make_hold(name.partition(":")[2]) for name in names]


def select_present(names: Collection[str], present: Collection[str]) -> dict[str, Leftover | Unknown]:
    """Return the answer of :meth:`HoldKind.find_active` for a kind that can list all that is ``present``."""
    return {name: Leftover(f"it still holds {name}") for name in names if name in present}
