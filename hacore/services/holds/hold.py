"""The questions that each kind of hold answers about this node."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection
from pathlib import Path
from typing import TypeVar, cast

from msgspec import Struct

from hacore.core.documents.hold_names import HoldName
from hacore.core.evidence.hold_rules import Activity
from hacore.core.evidence.observations import Unknown
from hacore.core.operations.driver import ServiceError, Starters

T = TypeVar("T")


class Identity(Struct, frozen=True):
    """One thing that a node sees under the name of a hold."""

    key: str
    """The same on all nodes and under all names, such as ``WWID=naa.6001``; "" for a disk that shows nothing unique."""
    uuid: str = ""
    """That of its file system, volume group or pool, as :mod:`hacore.core.documents.disk_records` stores it."""


class UnknownHoldError(ServiceError):
    """One hold may be active or not. The answers about other holds count all the same."""


class Hold(ABC):
    """Something outside the processes of the service ``sid`` that only one node may have.

    It never mounts or activates anything. Its methods may raise OSError and :class:`ServiceError`. The answer is then
    unknown, which never counts as absent. ``home`` is the directory of the node's files.
    """

    name: str
    """As an operator would declare it."""

    def identify(self, _sid: str, _home: Path, /) -> set[Identity]:
        """Return all that has its name here and now. That is more than one thing only if the name is ambiguous.

        Returns nothing if this node does not see it or cannot read it, or if it has no identity beyond this node.
        """
        return set()

    @abstractmethod
    def observe(self, sid: str, /) -> str:
        """Return what the kernel has of it, for operators; "" if it has nothing."""

    def check_prerequisites(self, _sid: str, _home: Path, /) -> None:  # noqa: B027 - most holds need nothing
        """Raise :class:`NotProvisionedError` if this node could not have it."""

    def check_starters(self, _sid: str, /) -> Starters:
        """Search for anything but hacore that would activate it here, as at a boot, or when its disk appears."""
        return Starters(())

    # ---------------------------------------------------------------------------- special cases of an observation

    def describe_leftover(self, holder: str) -> str:
        """Return an answer of :meth:`observe` as a clause about the service."""
        return f"it still holds {self.name}: {holder}"

    def is_evident(self) -> bool:
        """Whether a cheap look shows it. Each search for second copies asks that, so it should run no program."""
        return bool(self.observe(self.name))

    def observe_activity(self, _seen: Collection[str] | None, _since_s: float, /) -> Activity | Unknown:
        """Return what is active of it while its service runs here. Each probe asks that, so it should be cheap, too.

        The arguments are :attr:`HoldVerdict.seen` of the last probe, and when the service was started.
        """
        return Activity((self.name,)) if self.observe(self.name) else Activity()

    def is_shareable(self) -> bool:
        """Whether many nodes may have it, given that it is active here."""
        return False

    def find_fault(self, _sid: str, _home: Path, /) -> str:
        """Return what the kernel shows to be wrong with it, while its agent reports that it runs; else ""."""
        return ""

    # ----------------------------------------------------------------------------------------------------- ending

    def require_releasable(self, _sid: str, /) -> None:  # noqa: B027 - most holds can always be released
        """Raise :class:`ServiceError` if an attempt to release it would hang in the kernel."""

    def stop_copy(self) -> None:
        """End it because its service belongs on another node, if nothing else on this node can depend on it."""
        raise ServiceError(f"hacore does not end {self.name}, because other programs on that node may use it")


class Survey:
    """One look at this node. It reads each list once, however many holds ask for it."""

    def __init__(self) -> None:
        self._lists: dict[object, object] = {}

    def read(self, list_all: Callable[[], T]) -> T:
        """Return the result of the function's first call in this survey."""
        if list_all not in self._lists:
            self._lists[list_all] = list_all()
        return cast("T", self._lists[list_all])


class SideEffect(Hold):
    """A hold that any command may create, so that only its name is known. Until it is declared, it has no owner.

    The machine lists all of a kind at once. An instance therefore serves only one ``survey``.
    """

    def __init__(self, name: HoldName, survey: Survey) -> None:
        self.name = str(name)
        self.target = name.target
        self.survey = survey

    def describe_leftover(self, holder: str) -> str:
        return f"it still holds {holder}"
