"""The keys of a cluster file, with their types: the source of the checks and of the schema."""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import cache
from math import inf
from typing import Annotated, Any, Literal, TypeAlias

import msgspec
from msgspec import Meta, Struct
from msgspec.structs import fields, replace

from hacore.admin.api.attachment_keys import list_free_keys
from hacore.admin.api.cluster_settings import SETTINGS, nest_timing
from hacore.admin.api.file_text import Mistakes, Place, format_key
from hacore.admin.api.file_words import NEEDS, NEEDS_HELP, NODE_RULES, OWN_RULES, STORED_STATES, list_member_keys
from hacore.core.documents.attachments import IP_LAST
from hacore.core.documents.checks import KINDS, Check
from hacore.core.documents.memory_sizes import parse_memory
from hacore.core.documents.resources import SERVICE_SETTINGS
from hacore.core.documents.setting_fields import SettingField
from hacore.core.documents.time_units import parse_duration
from hacore.core.errors import InvalidInputError
from hacore.core.protocol.requests import JSON
from hacore.services.registry import SERVICE_TYPES, find_driver
from hacore.services.settings import Flag, SecretFile, convert_setting
from hacore.spelling import find_closest, suggest_closest

_DURATION_SCHEMA = {"pattern": r"^([0-9]+(\.[0-9]+)? ?(d|h|min|ms|m|s|$) ?)+$", "minimum": 0}
Duration: TypeAlias = Annotated[str | float, Meta(extra_json_schema=_DURATION_SCHEMA, description='such as "30s"')]
_SIZE_SCHEMA = {"pattern": r"^([0-9]+(\.[0-9]+)? ?[KMGTkmgt]([Ii]?[Bb])?|0|)$"}
Size: TypeAlias = Annotated[str, Meta(extra_json_schema=_SIZE_SCHEMA, description='a size such as "48G"')]
Text: TypeAlias = Annotated[str, Meta(description="a text in quotes")]
Nodes: TypeAlias = Annotated[list[str], Meta(description='a list of nodes, such as ["alpha"]')]
Services: TypeAlias = Annotated[list[str], Meta(description='a list of services, such as ["proc:db"]')]
Table: TypeAlias = Annotated[dict[str, Any], Meta(description='a table, as in [settings] or [services."proc:web"]')]
_Priorities: TypeAlias = Annotated[
    list[str] | dict[str, int], Meta(description="a list of nodes, or priorities such as { alpha = 2, beta = 1 }")
]


class Key(Struct, frozen=True):
    """What a key may contain."""

    kind: Any
    """A type for msgspec, or the keys of an inner table."""
    help: str = ""
    is_required: bool = False


Keys: TypeAlias = Mapping[str, Key]


def _declare_setting(declared: SettingField) -> Key:
    setting = declared.setting
    kind: Any = {bool: Flag, str: Text}.get(declared.type)
    if choices := tuple(STORED_STATES if declared.name == "state" else setting.choices):
        kind = Annotated[Literal[choices], Meta(description=f"one of {', '.join(choices)}")]
    elif declared.is_duration:
        kind = Duration
    elif setting.metavar == "SIZE":
        kind = Size
    elif kind is None:
        text = "a whole number" if declared.type is int else "a number"
        limits: dict[str, Any] = {}
        if setting.minimum is not None:
            text, limits["ge"] = f"{text} of at least {setting.minimum:g}", setting.minimum
        if setting.maximum != inf:
            text, limits["le"] = f"{text} and at most {setting.maximum:.0f}", setting.maximum
        kind = Annotated[declared.type, Meta(description=f"{text}, without quotes", **limits)]
    return Key(kind, setting.help)


@cache
def _declare_fields(struct: type[Struct]) -> dict[str, Key]:
    kinds = {str: Text, int: Annotated[int, Meta(description="a whole number, without quotes")]}
    return {
        field.name.removesuffix("_s"): Key(
            Duration if field.name.endswith("_s") else kinds.get(field.type, field.type), is_required=field.required
        )
        for field in fields(struct)
    }


_TCP = Key(Annotated[str, Meta(description='HOST:PORT in quotes, such as "127.0.0.1:5432"')])
_HEALTH = Key(_declare_fields(Check) | {"tcp": _TCP}, "A health check, with one of command, http and tcp.")
_COMMON = {
    "node": Key(Text, "Where it runs already, or is started first. Counts only when the service is added."),
    **{declared.key: _declare_setting(declared) for declared in SERVICE_SETTINGS.values()},
    "health": _HEALTH,
    "holds": Key(Annotated[list[str], Meta(description='a list such as ["mount:/srv"]')], "What its commands create."),
    NEEDS: Key(Annotated[list[str], Meta(description='a list such as ["haproxy"]')], NEEDS_HELP),
    **{key: Key(Nodes if key in NODE_RULES else Services, text) for key, text in OWN_RULES.items()},
}
_Addresses: TypeAlias = Annotated[str | list[str], Meta(description='an address such as "10.0.0.50/24", or a list')]
_Disks: TypeAlias = Annotated[str | list[str], Meta(description='a disk such as "UUID=...:/srv/data", or a list')]
_ATTACHMENTS = {
    "ip": Key(_Addresses, "The virtual addresses that move with it, each as ADDRESS/PREFIX."),
    "disk": Key(_Disks, "The shared disks that move with it, each as DEVICE:/DIRECTORY."),
    IP_LAST: Key(Flag, "Add its addresses after its start, and remove them before its stop, as a file server needs."),
}
_MEMBERS = {"members": Key(Services, "The members in start order. NAME.KEY is a setting of one.", is_required=True)}
RULE_KEYS = {
    "services": Key(Services, is_required=True),
    **{key: _COMMON[key] for key in ("avoid", "after", "requires")},
    "prefer": Key(_Priorities, OWN_RULES["prefer"]),
    **dict.fromkeys(("together", "apart", "if_possible", "strict", "disable"), Key(Flag)),
    "timeout": Key(Duration, "With after or requires: the longest wait."),
    "comment": Key(Text),
}
EVERY_NODE_KEYS = {
    "unit": Key(Text, "The systemd unit that must be active, such as haproxy.service. hacore does not start it."),
    "health": Key({**_HEALTH.kind}, "A test with one of command, http and tcp. By default every 2s, with 2 retries."),
    "only_on": Key(Nodes, "The nodes that have it, if not all do."),
    "disable": Key(Flag),
    "comment": Key(Text),
}
DEVICE_KEYS = {
    "agent": Key(Text, "A program of fence-agents, such as fence_ipmilan.", is_required=True),
    "parameters": Key(dict[str, Annotated[str | SecretFile, Meta(description='a text, or { file = "/PATH" }')]]),
    "level": Key(
        Annotated[int, Meta(ge=1, description="a whole number of at least 1")],
        "Levels are tried in order, and all devices of a level must report off.",
    ),
}
FILE_KEYS = {
    "nodes": Key(Nodes),
    "store_members": Key(Nodes, "The machines of which a majority must run, for `hacore plan failures`."),
    **dict.fromkeys(("settings", "every_node", "services", "rules", "fence_devices", "node_memory"), Key(Table)),
}
_RULE_ADVICE = "remove it; a rule has prefer, avoid, together, apart, after or requires"
_CLONE_ADVICE = 'let systemd run it, name its unit in [every_node.NAME], and give other services needs = ["NAME"]'
_OTHER_WORDS = {
    "": {"health": "write health.KEY in the table of its service", "timing": "write [settings.timing]"},
    "services": {
        "config": "write its keys without config.",
        "member_health": "write MEMBER.health",
        "healthcheck": "write health",
        "clone": _CLONE_ADVICE,
        "env": "write environment",
        **dict.fromkeys(("class", "type"), 'remove it; the id begins with the type, as in [services."unit:nginx"]'),
        "provider": 'write agent = "PROVIDER:AGENT" in a service of the type ocf',
        "enabled": "write state",
        "restart": "remove it; hacore restarts a failed service automatically",
        "target-role": "write state",
        "resource-stickiness": "write failback = false",
        "migration-threshold": "write max_restart",
        "location": "write prefer or only_on",
        "nodes": "write prefer or only_on",
        "colocation": "write together or apart",
        "order": "write requires or after",
        "depends_on": "write requires or after",
    },
    "every_node": {
        "check": "write health",
        "services": 'write needs = ["NAME"] in the tables of these services',
        "nodes": "write only_on",
    },
    "rules": {
        "check": 'write health in a table [every_node.NAME], and needs = ["NAME"] in the tables of the services',
        "resources": "write services",
        "nodes": "write prefer or avoid",
        "only_on": "write prefer, and strict = true",
        "never_on": "write avoid, and strict = true",
        "type": _RULE_ADVICE,
        "affinity": _RULE_ADVICE,
        "restart": "write requires in place of after",
    },
}
"""By section: the advice for keys of hacore 0.2.0, of other tools, and of other sections."""


def _list_type_keys(sid: str, table: JSON) -> dict[str, Key]:
    """Return the keys of the type's form that fits the table best. Raises ServiceError for an unknown type."""
    names = [*table] if isinstance(table, dict) else []
    undeclared = dict.fromkeys(names, Key(Any)) | {"stop_timeout": Key(Duration)}
    forms = map(_declare_fields, find_driver(sid).settings)  # type: ignore[arg-type] # classes are hashable
    return dict(max(forms, key=lambda keys: len(keys.keys() & names), default=undeclared))


def _add_attachment_keys(sid: str, table: Mapping[str, JSON], keys: Keys) -> dict[str, Key]:
    """Return the keys with ``ip`` and ``disk``. The type of the same name still requires its key."""
    added = dict(keys)
    for name in list_free_keys(sid, table):
        added[name] = replace(_ATTACHMENTS[name], is_required=name in keys and keys[name].is_required)
    return added


def read_service(sid: str, table: JSON, mistakes: Mistakes) -> dict[str, JSON]:
    """Do the same as :func:`read_table` for a service, whose keys depend on its type."""
    place = ("services", sid)
    if not isinstance(table, dict):
        return read_table(table, _COMMON, mistakes, *place)
    keys = dict.fromkeys(table, Key(Any))  # if the type or the members are unknown
    with mistakes.at(*place):
        if members := list_member_keys(sid, table):
            keys = {key: Key(_list_type_keys(it, table.get(key)) | {"health": _HEALTH}) for key, it in members.items()}
            table = {key: {} for key in members} | table  # a member may have required settings
        if sid.startswith("group:"):
            keys |= _MEMBERS
        else:
            keys = _list_type_keys(sid, table)
            if sid in table:  # see show_service
                keys[sid] = Key({key: keys.pop(key) for key in _COMMON if key in keys})
    return read_table(table, _add_attachment_keys(sid, table, keys) | _COMMON, mistakes, *place)


def read_table(table: JSON, keys: Keys, mistakes: Mistakes, *place: str | int) -> dict[str, JSON]:
    """Return the valid keys of a table, with seconds in ``KEY_s`` for a duration. Record wrong and missing keys."""
    if not isinstance(table, dict):
        mistakes.add(f"must be a table; the keys are {', '.join(keys)}", *place)
        return {}
    valid, meant = dict[str, JSON](), {*table}
    for name, value in table.items():
        if name in keys:
            with mistakes.at(*place, name):
                valid |= _read_value(name, value, keys[name].kind, mistakes, (*place, name))
        elif advice := _suggest_key(name, keys, place):
            mistakes.add(f"unknown key; {advice}", *place, name)
            meant.update(_list_meant_keys(name, keys))
        else:
            mistakes.add(f"unknown key; the keys are {', '.join(keys)}", *place, name)
    for name, key in keys.items():
        if key.is_required and name not in meant:
            mistakes.add(f"{name} is missing", *place)
    # If the kind of a check is misspelt or has a wrong value, that is its only mistake.
    if keys is _HEALTH.kind and table and meant & {*KINDS} <= valid.keys():
        with mistakes.at(*place):
            msgspec.convert(valid, Check)
    return valid


def _read_value(name: str, value: JSON, kind: Any, mistakes: Mistakes, place: Place) -> dict[str, JSON]:
    if isinstance(kind, dict):
        return {name: read_table(value, kind, mistakes, *place)}
    if kind is Duration:
        return {f"{name}_s": parse_duration(value)}
    if kind is _COMMON["state"].kind and value == "disabled":  # it could be taken for unmanaged
        raise InvalidInputError('write "stopped"')
    if kind is Size:
        parse_memory(str(value))
    convert_setting("", value, kind)
    return {name: value}


def _list_meant_keys(name: str, keys: Keys) -> list[str]:
    """Return the keys that an unknown one may stand for, so that they are not also reported as missing."""
    if name == "config":
        return [*keys]
    if name == "resources":
        return ["services"]
    return find_closest(name.removesuffix("_s"), keys)


def _suggest_key(name: str, keys: Keys, place: Place) -> str:
    """Return what to write in place of an unknown key; "" if there is no likely answer."""
    if name.removesuffix("_s") in keys:
        return f'write {name.removesuffix("_s")}, with a unit, such as "30s"'
    if ":" in name and not place:
        return f'write [services."{name}"]'
    inner = [f"{outer}.{it}" for outer, key in keys.items() if isinstance(key.kind, dict) for it in key.kind]
    words = _OTHER_WORDS.get(format_key(place[:-1]), {})
    return words.get(name) or suggest_closest(name, [*keys, *inner])


# ----------------------------------------------------------------------------------------------------- JSON Schema


def _describe_keys(keys: Keys) -> dict[str, JSON]:
    """Return the JSON Schema of a table."""
    properties = {}
    for name, key in keys.items():
        schema = _describe_keys(key.kind) if isinstance(key.kind, dict) else msgspec.json.schema(key.kind)
        properties[name] = schema | ({"description": key.help} if key.help else {})
    required = [name for name, key in keys.items() if key.is_required]
    return {"type": "object", "properties": properties, "required": required, "additionalProperties": False}


def make_schema() -> dict[str, JSON]:
    """Return the JSON Schema of the file, for editors. It has the types of service that this machine has."""
    settings = nest_timing({name: _declare_setting(declared) for name, declared in SETTINGS.items()})
    schema = _describe_keys(FILE_KEYS | {"settings": Key(settings | {"timing": Key(settings["timing"])})})
    sections = schema["properties"]
    sections["services"] |= {"patternProperties": _describe_services(), "additionalProperties": False}
    sections["every_node"]["additionalProperties"] = _describe_keys(EVERY_NODE_KEYS)
    sections["rules"]["additionalProperties"] = _describe_keys(RULE_KEYS)
    sections["fence_devices"]["additionalProperties"] = {"type": "array", "items": _describe_keys(DEVICE_KEYS)}
    sections["node_memory"]["additionalProperties"] = msgspec.json.schema(Size)
    # The regular expressions of JavaScript lack two anchors of Python.
    text = json.dumps(schema).replace(r"\\A", "^").replace(r"\\Z", "$")
    return {"$schema": "https://json-schema.org/draft/2020-12/schema", **json.loads(text)}


def _describe_services() -> dict[str, JSON]:
    """Return the JSON Schema of each type, by the pattern of its ids."""
    by_id: dict[str, JSON] = {}
    members: list[JSON] = []
    for name, driver in SERVICE_TYPES.load_all()[0].items():
        forms = [_declare_fields(form) for form in driver.settings]  # type: ignore[arg-type] # classes are hashable
        services = [_describe_keys(_add_attachment_keys(f"{name}:any", {}, keys) | _COMMON) for keys in forms]
        by_id[f"^{name}:"] = {"anyOf": services or [{"type": "object"}]}
        members += [_describe_keys(keys | {"health": _HEALTH}) for keys in forms] or [{"type": "object"}]
    group = _describe_keys(_MEMBERS | _ATTACHMENTS | _COMMON)
    for key in _ATTACHMENTS:  # a member may have that name
        group["properties"][key] = {"anyOf": [group["properties"][key], *members]}
    by_id["^group:"] = group | {"additionalProperties": {"anyOf": members}}
    return by_id
