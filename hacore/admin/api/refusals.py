"""Refusals of a change that are reported together, and the options that would avoid them."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TypeVar

from msgspec import Struct

from hacore.core.errors import RefusedError

E = TypeVar("E", bound=Exception)


class UndeclaredError(RefusedError):
    """The service must declare these ``holds``."""

    def __init__(self, message: str, holds: Sequence[str]) -> None:
        super().__init__(message)
        self.holds = holds


class Replacement(Struct, frozen=True):
    """A service of another type that does the same work as a refused one."""

    old_sid: str
    new_sid: str
    setting: str
    """The new service's ``KEY=VALUE``."""
    preparation: str
    """The shell command that retires the old service on a node."""


class ReplaceableError(RefusedError):
    """The service is refused, but its ``replacement`` would not be."""

    def __init__(self, message: str, replacement: Replacement) -> None:
        super().__init__(message)
        self.replacement = replacement


class SeveralRefusalsError(RefusedError):
    """The message has one line per refusal."""

    def __init__(self, refusals: Sequence[RefusedError]) -> None:
        super().__init__("\n".join(map(str, refusals)))
        self.refusals = refusals


def raise_refusals(refusals: Iterable[RefusedError]) -> None:
    """Raise the refusals as one error, without duplicates, if there are any."""
    distinct = [*{str(refusal): refusal for refusal in refusals}.values()]
    if len(distinct) > 1:
        raise SeveralRefusalsError(distinct) from None
    if distinct:
        raise distinct[0] from None


def split_refusals(error: E) -> Sequence[E | RefusedError]:
    """Return the single errors that an error consists of."""
    return error.refusals if isinstance(error, SeveralRefusalsError) else [error]
