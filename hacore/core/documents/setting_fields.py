"""How a setting of a service or of the cluster is declared."""

# No `from __future__ import annotations`: msgspec would compile the text of each annotation in every process.
from collections.abc import Mapping
from math import inf
from typing import Any, get_args

import msgspec
from msgspec import Struct

from hacore.core.documents.time_units import format_duration
from hacore.core.protocol.requests import JSON

MAX_FACTOR = 1e6
"""A limit for numbers of processors and for ratios, so that products remain finite."""


class Setting(Struct, frozen=True, eq=False):
    """Declares a field as a setting. Options, file keys, the API's arguments, checks and reference follow from it."""

    help: str
    metavar: str = "N"
    """Stands for the value in the help."""
    choices: Mapping[str, str] = {}
    """The allowed values, each with its meaning."""
    minimum: float | None = None
    maximum: float = inf
    """Only together with ``minimum``. Infinity is never allowed."""
    level: int = 0
    """The :data:`SCHEMA_LEVEL` that has introduced it. A new setting gets the highest level so far, plus one."""
    new_default: bool | str | None = None
    """For a setting of the cluster: its default in clusters that were created since 0.4.0, if that is another one.

    These clusters store the value, so the field's own default always is what an absent value means to a daemon.
    """

    def check(self, name: str, value: Any) -> None:
        """Raise ValueError if the value is outside the limits."""
        if self.choices and value not in self.choices:
            raise ValueError(f"{name} '{value}' is not one of {', '.join(self.choices)}")
        if self.minimum is None or (self.minimum <= value <= self.maximum and value != inf):
            return
        if self.maximum == inf:
            raise ValueError(f"{name} must be at least {self.minimum:g}")
        raise ValueError(f"{name} must be between {self.minimum:g} and {self.maximum:.0f}")


class SettingField(Struct, frozen=True):
    """A field that is declared as a setting."""

    name: str
    type: type
    default: Any
    setting: Setting

    @property
    def is_duration(self) -> bool:
        """Whether the value is stored in seconds, and written with a unit of time."""
        return self.name.endswith("_s")

    @property
    def key(self) -> str:
        """The name that operators write: that of the field, without the ``_s`` of a duration."""
        return self.name.removesuffix("_s")

    def show(self, value: JSON) -> JSON:
        """Return a stored value as operators write it. An invalid value stays as it is."""
        if self.is_duration and type(value) in {int, float}:
            return format_duration(value)
        return value


def find_settings(struct: type[Struct]) -> dict[str, SettingField]:
    found = {}
    for info in msgspec.structs.fields(struct):
        match get_args(info.type):
            case (kind, Setting() as setting):
                found[info.name] = SettingField(info.name, kind, info.default, setting)
    return found


ISOLATION_POLICIES = {
    "reset": "its watchdog resets the node",
    "kill": "the node kills the service and stays up, unless it finds that this is not enough",
}
