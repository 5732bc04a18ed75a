"""Validation of services' configurations, with one clear line about the first error.

The configuration of a ``proc`` service:

    {"command": "shell command line" or ["program", "argument", ...],
     "stop_timeout_s": 10, "directory": "/", "environment": {"NAME": "value", "OTHER": {"file": "/path/of/its/value"}}}

Everything but the command is optional.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TypeAlias

from hacore.linux.file_access import SecretFileError, is_secret_file, read_secret
from hacore.operations.driver import Config, ServiceError, is_duration

ConfiguredText: TypeAlias = str | Mapping[str, str]
"""A text, or the file that contains it on each node."""


@dataclass(frozen=True, slots=True)
class ProcConfig:
    """The validated configuration of a ``proc`` service."""

    command: tuple[str, ...]
    shell_word: str = ""
    """The first word of a shell command line, if it is a plain word."""
    directory: str = "/"
    environment: Mapping[str, ConfiguredText] = field(default_factory=dict)

    @classmethod
    def from_config(cls, sid: str, config: Config) -> ProcConfig:
        """Validate ``config``. Raises :class:`ServiceError` with the first error, in one line."""
        validate_keys(sid, config, "command", "stop_timeout_s", "directory", "environment")
        _require("command" in config, f"{sid}: 'command' is missing")
        command, word = _parse_command(sid, config["command"])
        validate_durations(sid, config, "stop_timeout_s")
        directory = config.get("directory", "/")
        _require(_is_text(directory) and directory.startswith("/"), f"{sid}: 'directory' must be an absolute path")
        return cls(command, word, directory, parse_environment(sid, config.get("environment", {})))


def _require(condition: bool, message: str) -> None:
    if not condition:
        raise ServiceError(message)


def _is_text(value: object) -> bool:
    return isinstance(value, str) and "\0" not in value


def validate_keys(sid: str, config: Config, *known: str) -> None:
    """Raise :class:`ServiceError` if the configuration has any key that is not in ``known``."""
    for key in config:
        _require(key in known, f"{sid}: unknown key {key!r} (known: {', '.join(known)})")


def validate_durations(sid: str, config: Config, *keys: str) -> None:
    """Raise :class:`ServiceError` if one of these keys is set to anything but a number of seconds."""
    for key in keys:
        _require(is_duration(config.get(key, 0)), f"{sid}: {key!r} must be a number of seconds, 0 or more")


def _parse_command(sid: str, value: object) -> tuple[tuple[str, ...], str]:
    if isinstance(value, str):
        _require(value.strip() != "", f"{sid}: 'command' is empty")
        _require(_is_text(value), f"{sid}: 'command' contains a zero byte")
        word = re.match(r"\s*([\w./][\w./+-]*)(?=\s|$)", value)
        return ("/bin/sh", "-c", value), word[1] if word else ""
    _require(isinstance(value, (list, tuple)), f"{sid}: 'command' must be a shell command line or a list of words")
    assert isinstance(value, (list, tuple))
    _require(all(_is_text(word) for word in value), f"{sid}: 'command' must be a list of strings without zero bytes")
    _require(len(value) > 0 and value[0] != "", f"{sid}: 'command' is empty")
    return tuple(value), ""


def read_text(sid: str, value: ConfiguredText) -> str:
    """Return a configured text. Raises :class:`ServiceError` if it is in a file that cannot be read."""
    try:
        return value if isinstance(value, str) else read_secret(value["file"])
    except SecretFileError as problem:
        raise ServiceError(f"{sid}: cannot read the secret in {problem}") from None


def parse_environment(sid: str, value: object) -> Mapping[str, ConfiguredText]:
    """Return the setting ``environment``. Raises :class:`ServiceError` if it is invalid."""
    _require(isinstance(value, Mapping), f"{sid}: 'environment' must map names to strings")
    assert isinstance(value, Mapping)
    for name, text in value.items():
        _require(_is_text(name) and name != "" and "=" not in name, f"{sid}: 'environment': bad name {name!r}")
        _require(
            _is_text(text) or is_secret_file(text), f"{sid}: 'environment': {name} must be a string without zero bytes"
        )
        _require(
            not name.startswith("HACORE_"),
            f"{sid}: 'environment' may not set {name}: names that begin with HACORE_ are reserved",
        )
    return dict(value)
