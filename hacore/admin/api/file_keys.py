"""The keys of services and rules in a cluster file, with their types: the source of the checks and of the schema."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from math import inf
from typing import Annotated, Any, Literal, NamedTuple, TypeAlias

import msgspec
from msgspec import Meta
from msgspec.structs import fields

from hacore.admin.api.file_text import Mistake, Place
from hacore.admin.api.file_words import NODE_RULES, OWN_RULES, STORED_STATES, list_member_keys
from hacore.core.documents.checks import Check
from hacore.core.documents.schema import SERVICE_SETTINGS, SettingField, check_sid, parse_memory
from hacore.core.documents.time_units import parse_duration
from hacore.core.errors import HacoreError
from hacore.core.protocol.requests import JSON
from hacore.services.registry import SERVICE_TYPES, find_driver
from hacore.services.settings import Flag, convert_setting
from hacore.spelling import suggest_closest

_DURATION_SCHEMA = {"pattern": r"^([0-9]+(\.[0-9]+)? ?(d|h|min|ms|m|s|$) ?)+$", "minimum": 0}
Duration: TypeAlias = Annotated[str | float, Meta(extra_json_schema=_DURATION_SCHEMA, description='such as "30s"')]
_SIZE_SCHEMA = {"pattern": r"^([0-9]+(\.[0-9]+)? ?[KMGTkmgt]([Ii]?[Bb])?|0|)$"}
Size: TypeAlias = Annotated[str, Meta(extra_json_schema=_SIZE_SCHEMA, description='a size such as "48G"')]
Text: TypeAlias = Annotated[str, Meta(description="a text in quotes")]
Nodes: TypeAlias = Annotated[list[str], Meta(description='a list of nodes, such as ["alpha"]')]
Services: TypeAlias = Annotated[list[str], Meta(description='a list of services, such as ["proc:db"]')]
_Priorities: TypeAlias = Annotated[
    list[str] | dict[str, int], Meta(description="a list of nodes, or priorities such as { alpha = 2, beta = 1 }")
]


class Key(NamedTuple):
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


def _declare_fields(struct: type[msgspec.Struct]) -> dict[str, Key]:
    kinds = {str: Text, int: Annotated[int, Meta(description="a whole number, without quotes")]}
    return {
        field.name.removesuffix("_s"): Key(
            Duration if field.name.endswith("_s") else kinds.get(field.type, field.type), is_required=field.required
        )
        for field in fields(struct)
    }


_HEALTH = Key(_declare_fields(Check), "A health check, with one of command, http and tcp.")
_COMMON = {
    "node": Key(Text, "Where it runs already, or is started first. Counts only when the service is added."),
    **{name: _declare_setting(declared) for name, declared in SERVICE_SETTINGS.items()},
    "health": _HEALTH,
    "holds": Key(Annotated[list[str], Meta(description='a list such as ["mount:/srv"]')], "What its commands create."),
    **{key: Key(Nodes if key in NODE_RULES else Services, text) for key, text in OWN_RULES.items()},
}
_MEMBERS = {"members": Key(Services, "The members in start order. NAME.KEY is a setting of one.", is_required=True)}
RULE_KEYS = {
    "services": Key(Services, is_required=True),
    **{key: _COMMON[key] for key in ("avoid", "after", "requires")},
    "prefer": Key(_Priorities, OWN_RULES["prefer"]),
    **dict.fromkeys(("together", "apart", "if_possible", "strict", "disable"), Key(Flag)),
    "timeout": Key(Duration, "With after or requires: the longest wait."),
    "check": Key(_HEALTH.kind, "Run only on nodes where this check passes."),
    "comment": Key(Text),
}
_REPLACED_KEYS = {
    "resources": "write services",
    "member_health": "write MEMBER.health",
    **dict.fromkeys(("nodes", "on"), "write prefer or avoid"),
    **dict.fromkeys(
        ("type", "affinity"), "remove it; a rule has prefer, avoid, together, apart, after, requires or check"
    ),
    "restart": "write requires in place of after",
}


def _list_type_keys(sid: str, table: Mapping[str, JSON]) -> dict[str, Key]:
    """Return the keys of the type's form that fits the table best. Raises ServiceError for an unknown type."""
    forms = [_declare_fields(form) for form in find_driver(sid).settings]
    undeclared = dict.fromkeys(table, Key(Any)) | {"stop_timeout": Key(Duration)}
    return max(forms, key=lambda keys: len(keys.keys() & table.keys()), default=undeclared)


def check_service(sid: str, table: JSON, *place: str) -> Iterator[Mistake]:
    """Yield the mistakes in the keys of a service, and in the types of their values."""
    if not isinstance(table, dict):
        yield Mistake(place, "must be a table")
        return
    keys: dict[str, Key] = {}
    try:
        if not check_sid(sid).startswith("group:"):
            keys = _list_type_keys(sid, table)
            keys[sid] = Key({key: keys.pop(key) for key in _COMMON if key in keys}) if sid in table else Key(Any)
        else:
            keys |= _MEMBERS
            for key, member in list_member_keys(sid, table).items():
                settings = table.get(key, {})
                inner = _list_type_keys(member, settings if isinstance(settings, dict) else {})
                keys[key] = Key(inner | {"health": _HEALTH})
                table = {key: {}, **table}  # a member may have required settings
    except HacoreError as problem:
        yield Mistake(place, str(problem).removeprefix(f"{sid}: "))
        keys = dict.fromkeys(table, Key(Any))
    if sid not in table:
        keys.pop(sid, None)
    if isinstance(old := table.get("config"), dict) and "config" not in keys:
        for key in old:
            yield Mistake((*place, "config", key), f"write {key.removesuffix('_s')}, without config.")
        table = {key: value for key, value in table.items() if key != "config"}
        keys = {name: key._replace(is_required=False) for name, key in keys.items()}
    yield from check_table(table, keys | _COMMON, *place)


def check_table(table: JSON, keys: Keys, *place: str | int) -> Iterator[Mistake]:
    """Yield a mistake for each key that is unknown or missing, or whose value has the wrong type."""
    if not isinstance(table, dict):
        yield Mistake(place, "must be a table")
        return
    advice = {name: suggest_key(name, keys) for name in table if name not in keys}
    yield from (Mistake((*place, name), f"unknown key; {text}") for name, text in advice.items())
    for name, key in keys.items():
        if name in table:
            yield from _check_value(table[name], key.kind, (*place, name))
        elif key.is_required and not {f"write {name}", f"did you mean {name}?"} & {*advice.values()}:
            yield Mistake(place, f"{name} is missing")


def _check_value(value: JSON, kind: Any, place: Place) -> Iterator[Mistake]:
    if isinstance(kind, dict):
        yield from check_table(value, kind, *place)
        return
    try:
        if kind is Duration:
            parse_duration(value)
        elif kind is Size:
            parse_memory(str(value))
        convert_setting("", value, kind)
    except HacoreError as problem:
        yield Mistake(place, str(problem).lstrip(": "))


def suggest_key(name: str, known: Collection[str]) -> str:
    """Return what to write in place of an unknown key."""
    if name.removesuffix("_s") in known:
        return f'write {name.removesuffix("_s")}, with a unit, such as "30s"'
    if name in _REPLACED_KEYS and ("services" in known or name == "member_health") and "nodes" not in known:
        return _REPLACED_KEYS[name]
    return suggest_closest(name, known, f"the keys are {', '.join(known)}")


# ----------------------------------------------------------------------------------------------------- JSON Schema


def describe_keys(keys: Keys) -> dict[str, JSON]:
    """Return the JSON Schema of a table."""
    properties = {}
    for name, key in keys.items():
        schema = describe_keys(key.kind) if isinstance(key.kind, dict) else msgspec.json.schema(key.kind)
        properties[name] = _adapt_patterns(schema) | ({"description": key.help} if key.help else {})
    required = [name for name, key in keys.items() if key.is_required]
    return {"type": "object", "properties": properties, "required": required, "additionalProperties": False}


def _adapt_patterns(schema: JSON) -> JSON:
    """Return a schema whose regular expressions are JavaScript's, which lacks two anchors of Python."""
    if isinstance(schema, dict):
        return {key: _adapt_patterns(value) for key, value in schema.items()}
    if isinstance(schema, list):
        return [_adapt_patterns(item) for item in schema]
    return schema.replace(r"\A", "^").replace(r"\Z", "$") if isinstance(schema, str) else schema


def describe_services() -> dict[str, JSON]:
    """Return the JSON Schema of the table ``services``, for the types that this machine has."""
    by_id: dict[str, JSON] = {}
    members: list[JSON] = []
    for name, driver in SERVICE_TYPES.load_all()[0].items():
        forms = [_declare_fields(form) for form in driver.settings]
        by_id[f"^{name}:"] = _allow_any([describe_keys(keys | _COMMON) for keys in forms])
        members += [describe_keys(keys | {"health": _HEALTH}) for keys in forms] or [{"type": "object"}]
    by_id["^group:"] = describe_keys(_MEMBERS | _COMMON) | {"additionalProperties": _allow_any(members)}
    return {"type": "object", "patternProperties": by_id, "additionalProperties": False}


def _allow_any(schemas: list[JSON]) -> JSON:
    if len(schemas) > 1:
        return {"anyOf": schemas}
    return schemas[0] if schemas else {"type": "object"}
