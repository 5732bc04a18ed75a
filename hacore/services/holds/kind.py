"""The questions that each kind of hold answers about this node."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping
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

    def observe_activity(self, name: str, _seen: Collection[str], _since_s: float, /) -> Activity | Unknown:
        """Return what is active of a hold whose service runs here. Each probe asks that, so it should be cheap, too.

        The further arguments are the pieces that were active at the last probe, and when the service was started.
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


class Hold(ABC):
    """One hold of the service ``sid``, of which a disk or an agent's parameters show more than its name does.

    Like :class:`HoldKind`, it only observes, and its methods may raise OSError and :class:`ServiceError`.
    """

    @property
    @abstractmethod
    def name(self) -> str:
        """``KIND:WHAT``, as an operator would declare it."""

    @abstractmethod
    def find_holder(self, sid: str) -> str:
        """Return what the kernel still has of it, for operators; "" if it has nothing."""

    def check_starters(self, _sid: str, /) -> Starters:
        """Search for anything but hacore that would activate it here."""
        return Starters((), managed=(self.name,))

    def check_prerequisites(self, _sid: str, _home: Path, /) -> None:  # noqa: B027 - most holds need nothing
        """Raise :class:`NotProvisionedError` if this node could not have it. Lock files go into the directory."""


def select_present(names: Collection[str], present: Collection[str]) -> dict[str, Leftover | Unknown]:
    """Return the answer of :meth:`HoldKind.find_active` for a kind that can list all that is ``present``."""
    return {name: Leftover(f"it still holds {name}") for name in names if name in present}
