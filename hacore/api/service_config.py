"""The configuration of a service, as callers give it and read it."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from typing import Literal, TypeAlias, TypedDict

import msgspec

from hacore.api.arguments import convert_argument
from hacore.documents.checks import KINDS, validate_checks
from hacore.documents.redaction import refuse_masks
from hacore.documents.schema import Resource, dump
from hacore.errors import ArgumentError, InvalidInputError
from hacore.protocol.requests import JSON

RequestedState: TypeAlias = Literal["started", "stopped", "disabled", "ignored"]


class ServiceOptions(TypedDict, total=False):
    """The keyword arguments of ``add`` and ``change``. They mean the same as the options of ``hacore add``."""

    command: str
    """The shell command of a ``proc`` service."""
    members: Sequence[str]
    """The members of a ``group``, in start order."""
    settings: Mapping[str, JSON]
    """Settings of the service's type, such as ``{"parameters.ip": "192.0.2.7"}``. None restores the default."""
    secrets: Mapping[str, str]
    """By ``environment.NAME`` or ``parameters.NAME``: the absolute path of a file that each node reads."""
    state: RequestedState
    max_restart: int
    failback: bool
    fence_if_stuck: bool
    if_isolated: Literal["reset", "kill", "default"]
    shared_storage: bool
    comment: str
    stop_timeout_s: float
    memory: str
    """With a unit, such as ``48G``."""
    cpus: float
    priority: int
    rebalance: bool
    health: Mapping[str, JSON]
    """Changes of the health check, such as ``{"tcp": "127.0.0.1:5432", "retries": 5}``. ``{}`` removes the check."""
    member_health: Mapping[str, Mapping[str, JSON]]
    """The same for the members of a ``group``, by the name after the colon."""


class ServiceConfig(msgspec.Struct, frozen=True):
    """The configuration of a service. The fields are the keys of ``hacore config --json``."""

    node: str
    state: str
    """The requested state."""
    max_restart: int
    max_relocate: int
    failback: bool
    fence_if_stuck: bool
    if_isolated: str
    shared_storage: bool
    comment: str
    lock: str
    memory: str
    cpus: float
    priority: int
    rebalance: bool
    config: dict[str, JSON]
    """The settings of the service's type. Environment variables and passwords are hidden."""
    health: dict[str, JSON]
    member_health: dict[str, JSON]


def apply_options(resource: Resource, options: ServiceOptions) -> Resource:
    """Return the resource, changed by the options. Raises ArgumentError."""
    # Other fields of a resource, such as its node and its versions, must change only after their own checks.
    if unknown := sorted(options.keys() - ServiceOptions.__optional_keys__):
        raise ArgumentError(f"unknown option '{unknown[0]}'; known: {', '.join(ServiceOptions.__annotations__)}")
    refuse_masks(options.get("settings"))
    config = dict(resource.config)
    for key, value in convert_argument("settings", options.get("settings", {}), dict[str, JSON]).items():
        _set_path(config, key.split("."), value)
    for key, path in convert_argument("secrets", options.get("secrets", {}), dict[str, str]).items():
        if not re.fullmatch(r"([^.]+\.)?(environment|parameters)\.[^.]+", key) or not path.startswith("/"):
            raise ArgumentError(f"'{key}={path}' is not KEY=/FILE with the key environment.NAME or parameters.NAME")
        _set_path(config, key.split("."), {"file": path})
    config |= {key: value for key, value in options.items() if key in {"command", "members", "stop_timeout_s"}}
    try:
        # As the nodes will read them: a tuple becomes a list.
        changed = json.loads(json.dumps({"config": config, **_change_checks(resource, options)}))
        if "if_isolated" in options:
            changed["reset_if_fenced"] = False  # it would outrank the new value
        return msgspec.convert({**dump(resource), **options, **changed}, Resource)
    except (msgspec.ValidationError, TypeError, UnicodeEncodeError) as problem:
        raise ArgumentError(f"invalid option: {problem}") from None


def _change_checks(resource: Resource, options: ServiceOptions) -> dict[str, JSON]:
    """Return the fields with health checks. The check of a former member is removed with the member."""

    def change(old: JSON, new: Mapping[str, JSON]) -> dict[str, JSON]:
        refuse_masks(new)
        replaced = KINDS if any(kind in new for kind in KINDS) else ()
        kept = old.items() if new and isinstance(old, dict) else ()
        return {**{key: value for key, value in kept if key not in replaced}, **new}

    health, members = resource.health, resource.member_health
    if "health" in options:
        health = change(health, convert_argument("health", options["health"], dict[str, JSON]))
    if "members" in options:
        names = {str(member).partition(":")[2] for member in options["members"]}
        members = {name: check for name, check in members.items() if name in names}
    changes = convert_argument("member_health", options.get("member_health", {}), dict[str, dict[str, JSON]])
    members = members | {name: change(members.get(name), new) for name, new in changes.items()}
    return {"health": health, "member_health": {name: check for name, check in members.items() if check}}


def configure(sid: str, resource: Resource, options: ServiceOptions) -> Resource:
    """Apply the options, and raise InvalidInputError unless the type of the service accepts the result."""
    from hacore.drivers.services import ServiceError, validate

    new = apply_options(resource, options)
    try:
        validate(sid, new.config)
    except ServiceError as problem:
        raise InvalidInputError(str(problem)) from None
    validate_checks(sid, new)
    return new


def _set_path(config: dict[str, JSON], path: list[str], value: JSON) -> None:
    """Set the value at the path, or delete it if the value is None. Dictionaries on the way are copied, not changed."""
    key, *deeper = path
    if deeper:
        inner = config.get(key, {})
        if not isinstance(inner, dict):
            raise ArgumentError(f"'{key}' is not a group of settings, but {inner!r}")
        config[key] = dict(inner)
        _set_path(config[key], deeper, value)
    elif value is None:
        config.pop(key, None)
    else:
        config[key] = value


def changed_start_settings(old: Mapping[str, JSON], new: Mapping[str, JSON]) -> tuple[str, ...]:
    """Return the names of the settings that differ and take effect only when the service starts."""
    from hacore.drivers.services import split_config

    before, after = split_config(old)[0], split_config(new)[0]
    return tuple(sorted(key for key in {*before, *after} if before.get(key) != after.get(key)))


def count_change(resource: Resource, *, restart: bool) -> Resource:
    """Return the resource with a new version, so that a service that runs with an older one is recognized."""
    version = resource.version + 1
    restart_version = version if restart else resource.restart_version
    return msgspec.structs.replace(resource, version=version, restart_version=restart_version)
