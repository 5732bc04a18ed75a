"""The questions that each kind of hold answers about this node."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping
from pathlib import Path

from hacore.core.evidence.observations import Leftover, Unknown
from hacore.core.operations.driver import Starters


class HoldKind(ABC):
    """Observes the holds of one kind, whose names are ``KIND:WHAT``. It never mounts, activates or writes.

    Its methods may raise OSError and :class:`ServiceError`. The answer is then unknown, which never counts as absent.
    """

    @abstractmethod
    def find_active(self, names: Collection[str]) -> Mapping[str, Leftover | Unknown]:
        """Return those of the holds that are active on this node, or may be."""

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
