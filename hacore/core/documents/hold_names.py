"""The names of holds, such as ``mount:/srv``. Documents and drivers have them as text, which only this module spells.

A *hold* is something outside a service's processes that only one node may have.
"""

# No `from __future__ import annotations`: msgspec would compile the text of each annotation in every process.
import re
from collections.abc import Iterable
from typing import ClassVar

from msgspec import Struct

NOTHING = "nothing"
"""In ``holds``: the service calls an engine or ``mount``, but nothing is left of that after its stop."""
_DECLARATION = re.compile(
    r"(?!.*,\w+:)"  # a list with commas would be one name, which no stop finds
    rf"({NOTHING}|container:[\w.-]+|guest:[^/]+|unit:[^/]+\.(service|scope)|mount:(/[^/]+)+|address:[0-9a-f.:]+"
    r"|(vg|pool|luks):\w[\w+.-]*)"
)


class HoldName(Struct, frozen=True):
    """``KIND:TARGET``, which ``str`` returns. Each kind is a subclass."""

    kind: ClassVar[str]
    target: str

    def __str__(self) -> str:
        return f"{self.kind}:{self.target}"

    @classmethod
    def list_targets(cls, names: Iterable[str]) -> list[str]:
        """Return the targets of those names that are of this kind."""
        return [hold.target for hold in map(parse_hold, names) if isinstance(hold, cls)]


class AddressName(HoldName, frozen=True):
    kind = "address"


class ContainerName(HoldName, frozen=True):
    kind = "container"


class GuestName(HoldName, frozen=True):
    kind = "guest"


class LuksName(HoldName, frozen=True):
    kind = "luks"


class LunName(HoldName, frozen=True):
    kind = "lun"


class MountName(HoldName, frozen=True):
    kind = "mount"


class PoolName(HoldName, frozen=True):
    kind = "pool"


class ThinPoolName(HoldName, frozen=True):
    kind = "thinpool"


class UnitName(HoldName, frozen=True):
    kind = "unit"


class VolumeGroupName(HoldName, frozen=True):
    kind = "vg"


PROVIDER_KINDS = (VolumeGroupName, LuksName, PoolName)
"""The kinds that create block devices."""
STORAGE_KINDS = (MountName, *PROVIDER_KINDS)
_TYPES_BY_KIND = {subclass.kind: subclass for subclass in HoldName.__subclasses__()}


def parse_hold(name: str) -> HoldName | None:
    """Return the typed name; None if it has no known kind, as NOTHING or the workload of a user."""
    kind, colon, target = name.partition(":")
    return _TYPES_BY_KIND[kind](target) if colon and kind in _TYPES_BY_KIND else None


def select_holds(names: Iterable[str], *kinds: type[HoldName]) -> list[str]:
    """Return those of the names that are of these kinds."""
    return [name for name in names if isinstance(parse_hold(name), kinds)]


def list_kinds(names: Iterable[str]) -> set[str]:
    """Return the kinds in the names, including NOTHING and the kinds of plug-ins."""
    return {name.partition(":")[0] for name in names}


def check_declaration(name: str) -> None:
    """Raise ValueError unless an operator may declare the name."""
    if not _DECLARATION.fullmatch(name):
        raise ValueError(
            f"holds has '{name}'; write container:NAME, guest:NAME, mount:/DIRECTORY, address:IP, "
            f"unit:NAME.service, vg:NAME, pool:NAME, luks:NAME or {NOTHING}"
        )
