"""The cluster file: services, rules, fence devices and settings in one TOML file. See docs/howto/cluster-file.md.

The daemons leave out what they cannot read. A file is written by a person, so here every mistake is an error.
"""

from __future__ import annotations

import json
import tomllib
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from math import inf
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, TypeAlias

import msgspec
from msgspec.structs import fields

from hacore.admin.api.arguments import suggest_name
from hacore.admin.api.cluster_settings import (
    SETTINGS,
    format_default,
    is_duration,
    list_settings,
    nest_timing,
    parse_setting,
)
from hacore.admin.api.file_text import ClusterFileError, Mistake, Place, add_lines, format_key, locate
from hacore.admin.api.file_words import (
    NODE_RULES,
    OWN_RULES,
    drop_own_rules,
    list_member_keys,
    name_own_rule,
    show_own_rules,
    show_rule,
    show_service,
    store_own_rule,
    store_rule,
    store_service,
)
from hacore.core.documents.checks import validate_checks
from hacore.core.documents.redaction import MASK, find_masks, mask_secrets
from hacore.core.documents.rules import Rule
from hacore.core.documents.schema import (
    SERVICE_SETTINGS,
    FenceDevice,
    Resource,
    SettingField,
    Settings,
    check_node,
    dump,
    parse_memory,
)
from hacore.core.errors import InvalidInputError, RefusedError
from hacore.core.protocol.requests import JSON
from hacore.node.stores.encoding import encode_value

SERVICE_KEYS = (*SERVICE_SETTINGS, "config", "health", "member_health", "holds")
"""The fields of a Resource that a file determines. Its ``node`` counts only when the service is added."""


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
    """Also those that stand in the tables of services."""
    fence_devices: dict[str, list[LevelledDevice]] = {}
    node_memory: dict[str, str] = {}
    """The memory of each node, for ``hacore plan failures``."""


# --------------------------------------------------------------------------------------------------------- reading


class Names(NamedTuple):
    """The nodes and services that a file may name besides its own services. Without nodes, those of the file count."""

    nodes: Collection[str] = ()
    services: Collection[str] = ()


def read_cluster_file(path: Path, known: Names | None = None) -> ClusterFile:
    """Return the content of a file. With ``known``, the names in rules are checked, too. Raises InvalidInputError."""
    with add_lines(path):
        return parse_tables(read_tables(path), known)


def read_tables(path: Path) -> dict[str, JSON]:
    """Return the unchecked tables of a file. Raises InvalidInputError."""
    try:
        raw = tomllib.loads(path.read_text(encoding="utf-8"))
    except OSError as problem:
        raise InvalidInputError(f"{path}: {problem.strerror}") from None
    except (ValueError, RecursionError) as problem:
        raise InvalidInputError(f"{path} is not valid TOML: {problem}") from None
    if not raw:  # with --prune, a failed export would otherwise remove everything
        raise InvalidInputError(f"{path} is empty; `hacore export` prints a file to begin with")
    return raw


def parse_tables(raw: Mapping[str, JSON], known: Names | None = None) -> ClusterFile:
    """Do the same as :func:`read_cluster_file` for the tables of a file. The ClusterFileError has all mistakes."""
    reader = _Reader(raw, known)
    file = reader.read()
    if reader.mistakes:
        raise ClusterFileError(*reader.mistakes)
    return file


class _Reader:
    """Converts the tables of a file, and continues after a mistake."""

    def __init__(self, raw: Mapping[str, JSON], known: Names | None) -> None:
        self.mistakes: list[Mistake] = []
        self._raw, self._known, self._file = raw, known, ClusterFile()

    @contextmanager
    def _note(self, *place: str | int) -> Iterator[None]:
        """Record an error as a mistake at this place, and skip the rest of the block."""
        try:
            with locate(*place):
                yield
        except ClusterFileError as error:
            self.mistakes += error.mistakes

    def _accept(self, mistakes: Iterable[Mistake]) -> bool:
        """Record the mistakes, and return whether there were none."""
        found = list(mistakes)
        self.mistakes += found
        return not found

    def _list_entries(self, section: str) -> Iterator[tuple[str, JSON]]:
        """Yield the entries of a section, except those with a mask, or with a value that cannot be stored."""
        table = self._raw.get(section, {})
        if not isinstance(table, dict):
            self.mistakes.append(Mistake((section,), "must be a table"))
            return
        for name, entry in table.items():
            count = len(self.mistakes)
            with self._note(section, name):
                encode_value("value", entry)  # TOML also has dates, NaN and NUL
                self._accept(map(_describe_mask, find_masks(entry, section, name)))
            if len(self.mistakes) == count:
                yield name, entry

    def read(self) -> ClusterFile:
        from hacore.admin.api.file_keys import Key, check_table

        raw, file = self._raw, self._file
        self._accept(check_table(raw, dict.fromkeys(ClusterFile.__struct_fields__, Key(Any))))
        for key in ("nodes", "store_members"):
            if key in raw:
                with self._note(key):
                    setattr(file, key, _parse_machines(raw[key]))
        for name, value in self._list_entries("settings"):
            self._read_setting(name, value)
        for sid, table in self._list_entries("services"):
            self._read_service(sid, table)
        for id_, table in self._list_entries("rules"):
            self._read_rule(id_, table)
        for node, devices in self._list_entries("fence_devices"):
            self._read_devices(node, devices)
        for node, size in self._list_entries("node_memory"):
            self._accept(_find_unknown("node", [node], file.nodes, "node_memory", node))
            with self._note("node_memory", node):
                if not parse_memory(size := str(size)):
                    raise InvalidInputError("a node must have memory")
                file.node_memory[node] = size
        return file

    def _read_setting(self, name: str, value: JSON) -> None:
        if name == "timing" and isinstance(value, dict):
            for inner, item in value.items():
                self._read_setting(f"timing.{inner}", item)
            return
        with self._note("settings", *name.split(".")):
            parse_setting(name, value)
            self._file.settings[name] = value

    def _read_service(self, sid: str, table: JSON) -> None:
        from hacore.admin.api.file_keys import check_service
        from hacore.admin.api.service_configs import validate

        place, mistakes = ("services", sid), list(check_service(sid, table, "services", sid))
        if self._accept(mistakes):
            with self._note(*place):
                resource = self._file.services[sid] = msgspec.convert(
                    {"node": "", **store_service(sid, table)}, Resource
                )
                validate(sid, resource.config)
                validate_checks(sid, resource)
        if not isinstance(table, dict):
            return
        wrong = {mistake.place for mistake in mistakes}
        for key, value in table.items():
            if value and (*place, key) not in wrong:
                if key == "node":
                    self._check_names([value], [], *place, key)
                elif key in OWN_RULES:
                    self._read_own_rule(sid, key, value)

    def _read_own_rule(self, sid: str, key: str, names: list[str]) -> None:
        nodes, sids = (names, []) if key in NODE_RULES else ([], names)
        if self._check_names(nodes, sids, "services", sid, key):
            with self._note("services", sid, key):
                self._file.rules[name_own_rule(sid, key)] = store_own_rule(sid, key, names)

    def _read_rule(self, id_: str, table: JSON) -> None:
        from hacore.admin.api.file_keys import RULE_KEYS, check_table

        mistakes = list(check_table(table, RULE_KEYS, "rules", id_))
        is_valid, wrong = self._accept(mistakes), {mistake.place[-1] for mistake in mistakes}
        for key in ("services", "after", "requires", "prefer", "avoid"):
            if isinstance(table, dict) and key in table and key not in wrong:
                nodes, sids = (table[key], []) if key in NODE_RULES else ([], table[key])
                is_valid &= self._check_names(nodes, sids, "rules", id_, key)
        if is_valid:
            with self._note("rules", id_):
                if id_ in self._file.rules:
                    raise InvalidInputError("the table of that service has this rule already; remove one of them")
                self._file.rules[id_] = store_rule(table)

    def _check_names(self, nodes: Iterable[str], sids: Iterable[str], *place: str) -> bool:
        """Record the unknown names, and return whether there were none."""
        if self._known is None:
            return True
        tables = self._raw.get("services")
        tables = tables if isinstance(tables, dict) else {}
        # A later check explains that a rule cannot name the member of a group.
        members = [
            it
            for sid, table in tables.items()
            if isinstance(table, dict)
            for it in list_member_keys(sid, table).values()
        ]
        mistakes = list(
            _find_unknown("service", [it for it in sids if it not in members], [*tables, *self._known.services], *place)
        )
        if known_nodes := self._known.nodes or self._file.nodes:
            mistakes += _find_unknown("node", nodes, known_nodes, *place)
        return self._accept(mistakes)

    def _read_devices(self, node: str, tables: JSON) -> None:
        from hacore.admin.api.file_keys import Key, check_table

        self._check_names([node], [], "fence_devices", node)
        if not isinstance(tables, list):
            self.mistakes.append(Mistake(("fence_devices", node), f"begin each device with [[fence_devices.{node}]]"))
            return
        devices = self._file.fence_devices[node] = []
        keys = {field.name: Key(Any, is_required=field.required) for field in fields(LevelledDevice)}
        for number, table in enumerate(tables):
            if self._accept(check_table(table, keys, "fence_devices", node, number)):
                with self._note("fence_devices", node, number):
                    devices.append(msgspec.convert(table, LevelledDevice))


def _describe_mask(place: Place) -> Mistake:
    alternative = "" if place[-1] in {"command", "http"} else ', or { file = "/PATH" }'
    return Mistake(place, f"{MASK} stands for a hidden value; write the value{alternative}")


def _find_unknown(noun: str, names: Iterable[str], known: Collection[str], *place: str) -> Iterator[Mistake]:
    for name in names:
        if name not in known:
            yield Mistake(place, f"there is no {noun} {name}; {suggest_name(name, {*known})}")


def _get_table(table: Mapping[str, JSON], key: str, *place: str) -> dict[str, JSON]:
    with locate(*place, key):
        return msgspec.convert(table.get(key, {}), dict[str, JSON])


def _parse_machines(value: JSON) -> list[str]:
    from hacore.admin.api.file_keys import Nodes
    from hacore.services.settings import convert_setting

    names = [check_node(name) for name in convert_setting("it", value, Nodes)]
    if twice := [name for name in names if names.count(name) > 1]:
        raise InvalidInputError(f"{twice[0]} is named twice")
    return names


def group_levels(devices: list[LevelledDevice]) -> list[list[FenceDevice]]:
    """Return the devices of a node as in ``Settings.fencing``."""
    return [
        [FenceDevice(device.agent, device.parameters) for device in devices if device.level == level]
        for level in sorted({device.level for device in devices})
    ]


# --------------------------------------------------------------------------------------------------------- writing


def to_tables(settings: Settings, services: Mapping[str, Resource], rules: Mapping[str, Rule]) -> dict[str, JSON]:
    """Return the tables of the file that describes these documents. Defaults and the services' nodes are left out."""

    def describe(sid: str) -> JSON:
        stored = {key: value for key, value in dump(services[sid]).items() if key != "node"}
        return show_service(sid, stored) | show_own_rules(sid, rules)

    def list_devices(levels: list[list[FenceDevice]]) -> JSON:
        return [
            dump(device) | ({"level": level} if level > 1 else {})
            for level, devices in enumerate(levels, 1)
            for device in devices
        ]

    return {
        "settings": nest_timing(list_settings(settings)),
        "services": {sid: describe(sid) for sid in sorted(services)},
        "rules": {id_: show_rule(dump(rule)) for id_, rule in sorted(drop_own_rules(rules, services).items())},
        "fence_devices": {node: list_devices(levels) for node, levels in sorted(settings.fencing.items())},
    }


def mask_tables(tables: Mapping[str, JSON]) -> dict[str, JSON]:
    """Return a result of :func:`to_tables` without passwords and environment variables."""
    # Only within the entries, because a service, a rule or a node may be named like a secret.
    return {
        **tables,
        "services": {sid: _mask_entry(service) for sid, service in tables["services"].items()},
        "rules": {id_: _mask_entry(rule) for id_, rule in tables["rules"].items()},
        "fence_devices": {node: mask_secrets(devices) for node, devices in tables["fence_devices"].items()},
    }


def _mask_entry(entry: JSON) -> JSON:
    """Mask the secrets of an entry, but not the names of nodes and services in its rules."""
    if not isinstance(entry, dict):
        return mask_secrets(entry)
    return mask_secrets(entry) | {key: entry[key] for key in ("services", *OWN_RULES) if key in entry}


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
    """Return the JSON Schema of the file, for editors."""
    from hacore.admin.api.file_keys import RULE_KEYS, describe_keys, describe_services

    def describe_table(properties: Mapping[str, JSON]) -> JSON:
        return {"type": "object", "properties": dict(properties), "additionalProperties": False}

    schema = msgspec.json.schema(ClusterFile)
    types = {name: schema["$defs"][name] for name in ("ClusterFile", "LevelledDevice", "Secret")}
    for definition in types.values():
        definition["additionalProperties"] = False
    rules = {"type": "object", "additionalProperties": describe_keys(RULE_KEYS)}
    types["ClusterFile"]["properties"] |= {"services": describe_services(), "rules": rules}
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
    masked_before, masked_after = dict(_flatten(_mask_entry(old))), dict(_flatten(_mask_entry(new)))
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
