"""The cluster file: services, rules, fence devices and settings in one TOML file. See docs/howto/cluster-file.md.

The daemons leave out what they cannot read. A file is written by a person, so here every mistake is an error.
"""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from difflib import get_close_matches
from math import inf
from pathlib import Path
from typing import Annotated, Any, Literal, TypeAlias

import msgspec
from msgspec.structs import fields

from hacore.admin.api.settings import SETTINGS, format_default, is_duration, list_settings, nest_timing, parse_setting
from hacore.core.documents.checks import Check, validate_checks
from hacore.core.documents.redaction import MASK, find_masks, mask_secrets
from hacore.core.documents.rules import Rule
from hacore.core.documents.schema import (
    SERVICE_SETTINGS,
    FenceDevice,
    Resource,
    SettingField,
    Settings,
    check_node,
    check_sid,
    dump,
    parse_memory,
)
from hacore.core.errors import HacoreError, InvalidInputError, RefusedError
from hacore.core.protocol.requests import JSON
from hacore.node.stores.encoding import encode_value

SERVICE_KEYS = (*SERVICE_SETTINGS, "config", "health", "member_health", "holds")
"""The fields of a Resource that a file determines. Its ``node`` counts only when the service is added."""


class ClusterFileError(InvalidInputError):
    """A mistake in a cluster file. The message begins with the key at which it is."""


class LevelledDevice(FenceDevice):
    """A fence device. Levels are tried in order, and all devices of a level must report off."""

    level: Annotated[int, msgspec.Meta(ge=1)] = 1


class ClusterFile(msgspec.Struct):
    """The configuration of a hacore cluster."""

    nodes: list[str] = []
    store_members: list[str] | None = None
    """The machines of which a majority must run, for ``hacore plan failures``. None stands for the nodes."""
    settings: dict[str, Any] = {}
    """By name, such as ``timing.outage``."""
    services: dict[str, Resource] = {}
    """The node of a service is "" if the file leaves it open."""
    rules: dict[str, Rule] = {}
    fence_devices: dict[str, list[LevelledDevice]] = {}
    node_memory: dict[str, str] = {}
    """The memory of each node, for ``hacore plan failures``."""


# --------------------------------------------------------------------------------------------------------- reading


def read_cluster_file(path: Path) -> ClusterFile:
    """Return the content of a file, checked as far as that is possible without a cluster. Raises ClusterFileError."""
    return parse_tables(read_tables(path))


def read_tables(path: Path) -> dict[str, JSON]:
    """Return the unchecked tables of a file. Raises ClusterFileError."""
    try:
        raw = tomllib.loads(path.read_text(encoding="utf-8"))
    except OSError as problem:
        raise ClusterFileError(f"{path}: {problem.strerror}") from None
    except (ValueError, RecursionError) as problem:
        raise ClusterFileError(f"{path} is not valid TOML: {problem}") from None
    if not raw:  # with --prune, a failed export would otherwise remove everything
        raise ClusterFileError(f"{path} is empty; `hacore export` prints a file to begin with")
    return raw


def parse_tables(raw: Mapping[str, JSON]) -> ClusterFile:
    """Do the same as :func:`read_cluster_file` for the tables of a file."""
    _check_keys(raw, ClusterFile.__struct_fields__)
    for section, table in raw.items():
        entries = table.items() if isinstance(table, dict) else enumerate([table])
        for name, entry in entries:
            with locate(section, name):
                encode_value("value", entry)  # TOML also has dates, NaN and NUL
    for place in find_masks(raw):
        alternative = "" if place[-1] in {"command", "http"} else ', or { file = "/PATH" }'
        with locate(*place):
            raise InvalidInputError(f"{MASK} stands for a hidden value; write the value{alternative}")
    return ClusterFile(
        _parse_machines(raw, "nodes"),
        _parse_machines(raw, "store_members") if "store_members" in raw else None,
        _parse_settings(_get_table(raw, "settings")),
        {sid: _parse_service(sid, entry) for sid, entry in _get_table(raw, "services").items()},
        {id_: _convert(entry, Rule, "rules", id_) for id_, entry in _get_table(raw, "rules").items()},
        {node: _parse_devices(node, entry) for node, entry in _get_table(raw, "fence_devices").items()},
        node_memory={
            node: _parse_node_memory(raw, node, text) for node, text in _get_table(raw, "node_memory").items()
        },
    )


@contextmanager
def locate(*place: str | int) -> Iterator[None]:
    """Turn an error into a ClusterFileError that names this place in the file."""
    try:
        yield
    except (HacoreError, msgspec.ValidationError) as problem:
        text, _, inner = str(problem).partition(" - at `$")
        key = format_key(place) + inner.removesuffix("`").replace("[...]", "")
        raise ClusterFileError(f"{key}: {text}") from None


def format_key(place: tuple[str | int, ...]) -> str:
    """Format a place as a dotted key of TOML, such as ``services."proc:web".state``."""

    def format_step(step: str | int) -> str:
        if isinstance(step, int):
            return f"[{step}]"
        return f".{step}" if re.fullmatch(r"[\w-]+", step, re.ASCII) else f".{json.dumps(step)}"

    return "".join(map(format_step, place)).removeprefix(".")


def _check_keys(table: Mapping[str, JSON], known: Collection[str], *place: str | int) -> None:
    for key in table:
        if key not in known:
            similar = get_close_matches(key, known, n=1)
            advice = f"did you mean {similar[0]}?" if similar else f"known keys: {', '.join(known)}"
            raise ClusterFileError(f"{format_key((*place, key))}: unknown key; {advice}")


def _get_table(table: Mapping[str, JSON], key: str, *place: str) -> dict[str, JSON]:
    with locate(*place, key):
        return msgspec.convert(table.get(key, {}), dict[str, JSON])


def _convert(table: JSON, kind: Any, *place: str | int) -> Any:
    """Convert a table to a struct. Unlike msgspec's errors, these name the entry."""
    with locate(*place):
        struct = msgspec.convert(table, kind)
    _check_keys(table, [*struct.__struct_fields__, *filter(None, [struct.__struct_config__.tag_field])], *place)
    return struct


def _parse_machines(raw: Mapping[str, JSON], key: str) -> list[str]:
    with locate(key):
        names = [check_node(name) for name in msgspec.convert(raw.get(key, []), list[str])]
        if twice := [name for name in names if names.count(name) > 1]:
            raise InvalidInputError(f"{twice[0]} is named twice")
    return names


def _parse_node_memory(raw: Mapping[str, JSON], node: str, value: JSON) -> str:
    _check_keys({node: value}, _parse_machines(raw, "nodes"), "node_memory")
    with locate("node_memory", node):
        if not parse_memory(text := msgspec.convert(value, str)):
            raise InvalidInputError("a node must have memory")
    return text


def _parse_settings(table: dict[str, JSON]) -> dict[str, JSON]:
    timing = {f"timing.{name}": value for name, value in _get_table(table, "timing", "settings").items()}
    plain = {name: value for name, value in table.items() if name != "timing"}
    for name, value in (plain | timing).items():
        with locate("settings", *name.split(".")):
            parse_setting(name, value)
    return plain | timing


def _parse_service(sid: str, entry: JSON) -> Resource:
    from hacore.admin.api.service_configs import validate

    table = _get_table({sid: entry}, sid, "services")
    _check_keys(table, ("node", *SERVICE_KEYS), "services", sid)
    with locate("services", sid):
        check_sid(sid)
        resource = msgspec.convert({"node": "", **table}, Resource)
        validate_checks(sid, resource)
    with locate("services", sid, "config"):
        validate(sid, resource.config)
    return resource


def _parse_devices(node: str, entry: JSON) -> list[LevelledDevice]:
    with locate("fence_devices", node):
        tables = msgspec.convert(entry, list[JSON])
    return [_convert(table, LevelledDevice, "fence_devices", node, number) for number, table in enumerate(tables)]


def group_levels(devices: list[LevelledDevice]) -> list[list[FenceDevice]]:
    """Return the devices of a node as in ``Settings.fencing``."""
    return [
        [FenceDevice(device.agent, device.parameters) for device in devices if device.level == level]
        for level in sorted({device.level for device in devices})
    ]


# --------------------------------------------------------------------------------------------------------- writing


def to_tables(settings: Settings, services: Mapping[str, Resource], rules: Mapping[str, Rule]) -> dict[str, JSON]:
    """Return the tables of the file that describes these documents. Defaults and the services' nodes are left out."""

    def describe(resource: Resource) -> JSON:
        stored = dump(resource)
        return {key: stored[key] for key in SERVICE_KEYS if key in stored}

    def list_devices(levels: list[list[FenceDevice]]) -> JSON:
        return [{"level": level, **dump(device)} for level, devices in enumerate(levels, 1) for device in devices]

    return {
        "settings": nest_timing(list_settings(settings)),
        "services": {sid: describe(resource) for sid, resource in sorted(services.items())},
        "rules": dump(dict(sorted(rules.items()))),
        "fence_devices": {node: list_devices(levels) for node, levels in sorted(settings.fencing.items())},
    }


def mask_tables(tables: Mapping[str, JSON]) -> dict[str, JSON]:
    """Return a result of :func:`to_tables` without passwords and environment variables."""
    # Only within the entries, because a service, a rule or a node may be named like a secret.
    return {
        **tables,
        "services": {sid: mask_secrets(service) for sid, service in tables["services"].items()},
        "rules": {id_: mask_secrets(rule) for id_, rule in tables["rules"].items()},
        "fence_devices": {node: mask_secrets(devices) for node, devices in tables["fence_devices"].items()},
    }


def _describe_setting(declared: SettingField) -> dict[str, JSON]:
    setting = declared.setting
    schema = {**msgspec.json.schema(declared.type), "description": setting.help, "default": declared.default}
    if setting.choices:
        schema["enum"] = list(setting.choices)
    if setting.minimum is not None:
        schema["minimum"] = setting.minimum
    if setting.maximum != inf:
        schema["maximum"] = setting.maximum
    return schema


def _describe_cluster_setting(name: str) -> dict[str, JSON]:
    schema = _describe_setting(SETTINGS[name]) | {"default": format_default(name)}
    if is_duration(name):
        schema["type"] = ["string", "number"]
    return {key: value for key, value in schema.items() if value is not None}


def make_schema() -> dict[str, JSON]:
    """Return the JSON Schema of the file, for editors. What a type of service accepts as ``config`` is left open."""

    def describe_table(properties: Mapping[str, JSON]) -> JSON:
        return {"type": "object", "properties": dict(properties), "additionalProperties": False}

    schema = msgspec.json.schema(ClusterFile)
    types = schema["$defs"]
    for definition in types.values():
        definition["additionalProperties"] = False
    service = {field.name: msgspec.json.schema(field.type) for field in fields(Resource)}
    service |= {name: _describe_setting(declared) for name, declared in SERVICE_SETTINGS.items()}
    service["health"] = msgspec.json.schema(Check)["$defs"]["Check"]
    service["member_health"]["additionalProperties"] = service["health"]
    types["Resource"] = describe_table({key: service[key] for key in ("node", *SERVICE_KEYS)})
    settings = nest_timing({name: _describe_cluster_setting(name) for name in SETTINGS})
    top = types.pop("ClusterFile")
    top["properties"]["settings"] = describe_table({**settings, "timing": describe_table(settings["timing"])})
    return {"$schema": "https://json-schema.org/draft/2020-12/schema", **top, "$defs": types}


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


# --------------------------------------------------------------------------------------------------------- merging


def merge_tables(
    original: Mapping[str, JSON], edited: Mapping[str, JSON], stored: Mapping[str, JSON]
) -> dict[str, JSON]:
    """Return the ``stored`` tables with the changes from ``original``, an earlier masked export, to ``edited``.

    A mask that is still in its place gets the stored value. Raises RefusedError if both sides have changed a key.
    """
    masked, merged = mask_tables(stored), dict(edited)
    for section in stored:
        versions = (_get_table(tables, section) for tables in (original, edited, masked, stored))
        merged[section] = _merge((section,), *versions)
    return merged


def _merge(place: tuple[str, ...], original: JSON, edited: JSON, masked: JSON, stored: JSON) -> JSON:
    """Merge the versions of one value. None stands for a missing key."""
    if edited in (original, masked):
        return stored
    versions = (original, edited, masked, stored)
    if all(isinstance(version, dict) for version in versions):
        merged = {key: _merge((*place, key), *(it.get(key) for it in versions)) for key in stored | edited}
        return {key: value for key, value in merged.items() if value is not None}
    if masked != original:
        change = "removed" if masked is None else f"set to {json.dumps(masked)}"
        raise RefusedError(
            f"{format_key(place)} was {change} while you were editing; nothing was changed; do the same in your "
            f"text, and change it afterwards"
        )
    if not all(isinstance(version, list) for version in versions):
        return edited
    if len(edited) == len(stored) == 1:
        return [_merge(place, *(version[0] for version in versions))]
    # By position, a fence device could get the password of another one.
    return [stored[masked.index(item)] if masked.count(item) == 1 else item for item in edited]
