"""The options of ``add`` and ``change``, and the versions by which a change that needs a restart is recognized."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Mapping
from typing import Any, TypeAlias

import msgspec
from msgspec.structs import replace

from hacore.admin.api.attachment_keys import store_attachments
from hacore.admin.api.disk_name_checks import adopt_corrections
from hacore.admin.api.file_words import NEEDS, OWN_RULES, list_type_fields
from hacore.admin.api.setting_text import SettingText, parse_setting_text
from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.attachments import IP_LAST
from hacore.core.documents.checks import KINDS
from hacore.core.documents.document_codec import dump
from hacore.core.documents.redaction import refuse_masks
from hacore.core.documents.resources import SERVICE_SETTINGS, Resource
from hacore.core.documents.time_units import parse_duration
from hacore.core.errors import ArgumentError
from hacore.core.protocol.requests import JSON

ServiceOptions: TypeAlias = Mapping[str, Any]
"""The keyword arguments of ``add`` and ``change``: see docs/reference/api.md."""
TYPE_SETTINGS = ("command", "user", "members", "stop_timeout_s")
"""The settings of types that have an option of their own."""
CHECK_OPTIONS = frozenset({"health", "member_health"})
_ATTACHMENT_OPTIONS = {"ips": "ip", "disks": "disk", IP_LAST: IP_LAST}
"""The key of the cluster file that each of these options sets."""
_OPTION_TYPES: dict[str, Any] = {
    **dict.fromkeys((*SERVICE_SETTINGS, *TYPE_SETTINGS, *OWN_RULES, "holds"), Any),
    "members": list[str],
    NEEDS: list[str],
    "ips": list[str],
    "disks": list[str],
    IP_LAST: bool,
    "settings": dict[str, JSON],
    "secrets": dict[str, str],
    "health": dict[str, JSON],
    "member_health": dict[str, dict[str, JSON]],
}
"""All options. Those of any type are checked as fields of the resulting service."""


def check_option_types(options: ServiceOptions) -> None:
    """Raise ArgumentError for an option that is unknown, or has a wrong type."""
    for name, value in options.items():
        # Other fields of a resource, such as its node and its versions, must change only after their own checks.
        if name not in _OPTION_TYPES:
            raise ArgumentError(f"unknown option '{name}'; known: {', '.join(_OPTION_TYPES)}")
        try:
            msgspec.convert(value, _OPTION_TYPES[name])
        except (msgspec.ValidationError, UnicodeEncodeError) as problem:
            raise ArgumentError(f"invalid {name}: {problem}") from None


def apply_options(sid: str, resource: Resource, options: ServiceOptions) -> Resource:
    """Return the resource, changed by the checked options other than rules. Raises ArgumentError."""
    refuse_masks(options.get("settings"))
    refuse_masks(options.get("command"), "command")
    config = dict(resource.config)
    members = [*resource.part_ids(), *options.get("members", ())]
    sections = {member.partition(":")[2]: member for member in members}
    for key, value in options.get("settings", {}).items():
        _change_setting(config, sid, sections, key, value)
    for key, path in options.get("secrets", {}).items():
        if not re.fullmatch(r"([^.]+\.)?(environment|parameters)\.[^.]+", key) or not path.startswith("/"):
            raise ArgumentError(f"'{key}={path}' is not KEY=/FILE with the key environment.NAME or parameters.NAME")
        _set_path(config, key.split("."), {"file": path})
    config |= {key: value for key, value in options.items() if key in TYPE_SETTINGS}
    attachments = {key: options[name] for name, key in _ATTACHMENT_OPTIONS.items() if name in options}
    config = store_attachments(sid, config, attachments)
    try:
        # As the nodes will read them: a tuple becomes a list.
        changed = json.loads(json.dumps({"config": config, **_change_checks(resource, options)}))
        return msgspec.convert({**dump(resource), **options, **changed}, Resource)
    except (msgspec.ValidationError, TypeError, UnicodeEncodeError) as problem:
        raise ArgumentError(f"invalid option: {problem}") from None


def _change_setting(config: dict[str, JSON], sid: str, sections: Mapping[str, str], key: str, value: JSON) -> None:
    """Store one of ``settings`` in ``config``. ``sections`` has the ids of a group's parts by their names."""
    path = _split_key(key, sections)
    section = []
    if len(path) > 1 and path[0] in sections:
        sid = sections[path[0]]
        section.append(path.pop(0))
    if len(path) == 1 and f"{path[0]}_s" in list_type_fields(sid):
        path[0] += "_s"
        if value is not None:
            value = parse_duration(value)
    elif isinstance(value, SettingText):
        value = parse_setting_text(sid, path, str(value))
    _set_path(config, [*section, *path], value)


def _change_checks(resource: Resource, options: ServiceOptions) -> dict[str, JSON]:
    """Return the fields with health checks. The check of a former member is removed with the member."""

    def change(old: JSON, new: Mapping[str, JSON]) -> dict[str, JSON]:
        refuse_masks(new)
        replaced = KINDS if any(kind in new for kind in KINDS) else ()
        kept = old.items() if new and isinstance(old, dict) else ()
        return {**{key: value for key, value in kept if key not in replaced}, **new}

    health, members = resource.health, resource.member_health
    if "health" in options:
        health = change(health, options["health"])
    if "members" in options:
        names = {member.partition(":")[2] for member in options["members"]}
        members = {name: check for name, check in members.items() if name in names}
    changes = options.get("member_health", {})
    members = members | {name: change(members.get(name), new) for name, new in changes.items()}
    return {"health": health, "member_health": {name: check for name, check in members.items() if check}}


def _split_key(key: str, sections: Collection[str]) -> list[str]:
    """Split a key at its dots, except for that in the name of a member such as ``backup.timer``."""
    path = key.split(".")
    section = ".".join(path[:2])
    return [section, *path[2:]] if section in sections else path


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
    from hacore.core.operations.driver import split_config

    before, after = split_config(old)[0], split_config(new)[0]
    return tuple(sorted(key.removeprefix("+") for key in {*before, *after} if before.get(key) != after.get(key)))


def count_change(resource: Resource, *, restart: bool) -> Resource:
    """Return the resource with a new version, so that a service that runs with an older one is recognized."""
    version = resource.version + 1
    restart_version = version if restart else resource.restart_version
    return replace(resource, version=version, restart_version=restart_version)


def update_version(view: ClusterView, sid: str, old: Resource, new: Resource, *, restart: bool) -> Resource:
    """Return ``new``, with the next version if a changed setting takes effect only at a start.

    A stable name for a disk that the service uses already is no such change. Raises RefusedError.
    """
    corrected = adopt_corrections(view, sid, old.config, new.config, restart=restart)
    if not changed_start_settings(corrected, new.config):
        return new
    new = count_change(new, restart=restart)
    old_parts = [sid, *old.list_part_ids(sid)]
    parts = new.list_part_ids(sid)
    added = old.added_versions | {part: new.version for part in parts if part not in old_parts}
    return replace(new, added_versions={part: added[part] for part in parts if part in added})
