"""The configuration of a service: the settings with which it was started, and the timeouts that apply now."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import NamedTuple, TypeGuard

from hacore.protocol.requests import JSON

Config = Mapping[str, JSON]


class Member(NamedTuple):
    """A member of a group, or a service that is no group."""

    sid: str
    config: Config


def is_duration(value: object) -> TypeGuard[float]:
    """Whether the value is a finite number of seconds that is not negative."""
    return isinstance(value, (int, float)) and not isinstance(value, bool) and 0 <= value < math.inf


def get_duration_s(config: Config, key: str, default_s: float) -> float:
    """Return the configured duration, or ``default_s`` if it is missing or invalid: nothing may prevent a stop."""
    value = config.get(key)
    return float(value) if is_duration(value) else default_s


def split_config(config: Config) -> tuple[dict[str, JSON], dict[str, JSON]]:
    """Return the settings that take effect when a service starts, and those that take effect at once: its timeouts."""
    if "members" in config:  # a group has a section per member
        sections = {key: split_config(value) for key, value in config.items() if isinstance(value, Mapping)}
        at_start = {key: value for key, value in config.items() if key not in sections}
        at_start |= {key: settings for key, (settings, _) in sections.items() if settings}
        return at_start, {key: timeouts for key, (_, timeouts) in sections.items() if timeouts}
    at_once = {key: value for key, value in config.items() if key.endswith("_timeout_s")}
    return {key: value for key, value in config.items() if key not in at_once}, at_once


def join_config(at_start: Config, at_once: Config) -> dict[str, JSON]:
    """Return the configuration that :func:`split_config` splits into these parts."""
    sections = {key: value for key, value in at_start.items() if isinstance(value, Mapping)}
    return {
        **at_start,
        **{key: {**sections[key], **value} if key in sections else value for key, value in at_once.items()},
    }


def with_timeouts_of(config: Config, started: Config | None) -> Config:
    """Return the configuration with which a service was started, with the current timeouts; the current one if none is
    recorded."""
    return config if started is None else join_config(started, split_config(config)[1])


def possible_configs(config: Config, started: Config | None) -> list[Config]:
    """Return the configurations with which a service may run: as it was started, and as it is configured now."""
    recorded = with_timeouts_of(config, started)
    return [recorded] if config in ({}, recorded) else [recorded, config]
