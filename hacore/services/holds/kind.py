"""The questions that each kind of hold answers about this node."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping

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


def select_present(names: Collection[str], present: Collection[str]) -> dict[str, Leftover | Unknown]:
    """Return the answer of :meth:`HoldKind.find_active` for a kind that can list all that is ``present``."""
    return {name: Leftover(f"it still holds {name}") for name in names if name in present}
