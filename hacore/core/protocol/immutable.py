"""The base class of immutable values."""

from typing import dataclass_transform

from msgspec import Struct, field


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
class Immutable(Struct, frozen=True):
    """A struct whose subclasses are all frozen. msgspec inherits that option; the decorator tells type checkers so."""
