"""The methods of ``Cluster`` that read and change its settings."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import msgspec

from hacore.api import goals
from hacore.api.operation import Operation
from hacore.api.store_access import StoreConnection, read, update
from hacore.config.directory import TIMING_NAMES, timing_of
from hacore.documents.schema import CLUSTER_SETTINGS, SETTINGS, Settings, dump, settings_of
from hacore.errors import InvalidInputError
from hacore.explain.conditions import Condition, WarningCode
from hacore.explain.findings import refuse_failures
from hacore.protocol.requests import JSON, Snapshot

SETTING_TYPES = {
    **{name: declared.type for name, declared in CLUSTER_SETTINGS.items()},
    **{f"timing.{name}": float for name in TIMING_NAMES},
}
"""The settings that ``change_settings`` accepts, and their types."""


def settings(cluster: StoreConnection) -> Settings:
    """Return the cluster's settings. The field ``fencing`` may contain passwords."""
    return settings_of(read(cluster.store))


def change_settings(cluster: StoreConnection, changes: Mapping[str, JSON]) -> Operation:
    """Change all of these settings, or none: ``{"scheduler": "static", "timing.round_s": 1}``. None is the default.

    Done when all nodes that are online use the new timing. Raises InvalidInputError for an invalid or unsafe value, and
    RefusedError for a timing that is too short for corosync's timeouts.
    """
    for name, value in changes.items():
        check_setting(name, value)
    changes_timing = any(name.startswith("timing.") for name in changes)
    warnings: list[Condition] = []

    def change(snapshot: Snapshot) -> Settings:
        new = merge_settings(cluster.directory, settings_of(snapshot), changes)
        warnings[:] = check_timing(cluster.directory, new) if changes_timing else ()
        return new

    update(cluster.store, SETTINGS, change)
    goal = goals.timing_progress if changes_timing else lambda _: goals.Progress("", done=True)
    return Operation(cluster, goal, "the change continues; see `hacore status`", tuple(warnings))


def merge_settings(directory: Path, current: Settings, changes: Mapping[str, JSON]) -> Settings:
    """Return the settings with changes as for :func:`change_settings`. Raises InvalidInputError."""
    from hacore.config.machine import load_config

    timing = {name.removeprefix("timing."): value for name, value in changes.items() if name.startswith("timing.")}
    store_defaults = load_config(directory).store.timing
    timing = {name: store_defaults.get(name) if value is None else value for name, value in timing.items()}
    plain = {name: value for name, value in changes.items() if not name.startswith("timing.")}
    merged = {**dump(current), **plain, "timing": _without_defaults({**current.timing, **timing})}
    try:
        return msgspec.convert(_without_defaults(merged), Settings)
    except msgspec.ValidationError as problem:
        raise InvalidInputError(str(problem)) from None


def check_timing(directory: Path, new: Settings) -> list[Condition]:
    """Return the warnings about a new timing. Raises as :func:`change_settings` does."""
    from hacore.api.store_checks import check_corosync

    timing_of(new)
    return [
        Condition(WarningCode.COROSYNC_TIMING, "", f"{finding.text}; {finding.fix}")
        for finding in refuse_failures(check_corosync(directory, new))
    ]


def check_setting(name: str, value: JSON) -> None:
    """Raise InvalidInputError for an unknown setting, and for text in place of a number or a boolean."""
    if name in TIMING_NAMES:
        raise InvalidInputError(f"unknown setting '{name}'; write timing.{name}={'' if value is None else value}")
    if name not in SETTING_TYPES:
        raise InvalidInputError(f"unknown setting '{name}'; known settings: {', '.join(SETTING_TYPES)}")
    if isinstance(value, str) and SETTING_TYPES[name] is not str:
        wanted = "true or false" if SETTING_TYPES[name] is bool else "a number"
        raise InvalidInputError(f"{name} is '{value}', but must be {wanted}")


def _without_defaults(values: dict[str, JSON]) -> dict[str, JSON]:
    return {name: value for name, value in values.items() if value is not None}
