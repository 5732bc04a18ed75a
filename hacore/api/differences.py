"""The differences between two cluster files, without their secrets."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Literal, TypeAlias

from hacore.api.cluster_file import format_key
from hacore.documents.redaction import MASK, mask_secrets
from hacore.protocol.requests import JSON

Action: TypeAlias = Literal["add", "change", "remove"]


@dataclass(frozen=True)
class Difference:
    """A service, a rule, a setting, or the fence devices of a node."""

    action: Action
    section: str
    """``services``, ``rules``, ``settings`` or ``fence_devices``."""
    name: str
    values: Mapping[str, tuple[JSON, JSON]]
    """By key within the entry: the old and the new value. None is the default; the key of a plain setting is ""."""


def find_differences(old: Mapping[str, JSON], new: Mapping[str, JSON]) -> Iterator[Difference]:
    """Compare two results of ``to_tables``."""
    for section in new:
        for name in sorted({*old[section], *new[section]}):
            before, after = old[section].get(name), new[section].get(name)
            if before != after:
                exists = section == "settings" or (before is not None and after is not None)
                action: Action = "change" if exists else "add" if before is None else "remove"
                yield Difference(action, section, name, _compare(before, after))


def _compare(old: JSON, new: JSON) -> dict[str, tuple[JSON, JSON]]:
    before, after = dict(_flatten(old)), dict(_flatten(new))
    masked_before, masked_after = dict(_flatten(mask_secrets(old))), dict(_flatten(mask_secrets(new)))
    return {
        key: (
            masked_before.get(key, MASK) if key in before else None,
            masked_after.get(key, MASK) if key in after else None,
        )
        for key in before | after
        if before.get(key) != after.get(key)
    }


def _flatten(value: JSON, *place: str | int) -> Iterator[tuple[str, JSON]]:
    if isinstance(value, dict):
        for key, item in value.items():
            yield from _flatten(item, *place, key)
    elif isinstance(value, list) and any(isinstance(item, dict) for item in value):
        for number, item in enumerate(value):
            yield from _flatten(item, *place, number)
    elif value is not None:
        yield format_key(place), value
