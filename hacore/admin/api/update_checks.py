"""Refuses a key, a type or a kind of hold until the daemons of all nodes support it.

An older daemon ignores an unknown key, so it could start a database without its disk.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress

from hacore.admin.api.configuration import Draft
from hacore.admin.api.file_text import Mistakes
from hacore.admin.api.file_words import select_every_node
from hacore.core.documents.names import join_names
from hacore.core.documents.progress import read_schema_level
from hacore.core.documents.resources import SERVICE_SETTINGS, Resource
from hacore.core.documents.rules import NodeCheck
from hacore.core.documents.schema_levels import EVERY_NODE_LEVEL, HOLD_LEVELS, TYPE_KEY_LEVELS, TYPE_LEVELS
from hacore.core.documents.setting_fields import SettingField
from hacore.core.documents.settings_document import CLUSTER_SETTINGS, Settings
from hacore.core.errors import RefusedError
from hacore.core.operations.driver import ServiceError


def refuse_unsupported(change: Draft, mistakes: Mistakes) -> None:
    """Raise RefusedError if the change begins to use a feature that a node is not known to support."""
    node_levels = {node: read_schema_level(change.snapshot, node) for node in change.nodes}
    with mistakes.at("settings"):
        before = _list_used_settings(change.old.settings, CLUSTER_SETTINGS)
        _require_levels(before, _list_used_settings(change.settings, CLUSTER_SETTINGS), node_levels)
    for sid, resource in change.services.items():
        old = change.old.services.get(sid)
        if resource != old:
            with mistakes.at("services", sid):
                before = _list_used_features(sid, old) if old else {}
                _require_levels(before, _list_used_features(sid, resource), node_levels)
    old_entries = select_every_node(change.old.rules)
    for name, entry in select_every_node(change.rules).items():
        with mistakes.at("every_node", name):
            before = _list_used_keys(name, old_entries[name]) if name in old_entries else {}
            _require_levels(before, _list_used_keys(name, entry), node_levels)


def _list_used_keys(name: str, entry: NodeCheck) -> dict[str, int]:
    """Return the schema level of all in which an entry of every_node exceeds a rule of 0.3.0, by its description."""
    is_used = {
        f"the key unit of {name}": entry.check.unit,
        f"the key only_on of {name}": entry.nodes,
        f"watching {name} while no service needs it": not entry.resources,
    }
    return {feature: EVERY_NODE_LEVEL for feature, value in is_used.items() if value}


def _require_levels(before: Mapping[str, int], after: Mapping[str, int], node_levels: Mapping[str, int]) -> None:
    """Raise RefusedError if a node is below the level of a feature that is only in ``after``."""
    for feature in sorted(after.keys() - before.keys()):
        outdated = [node for node, level in node_levels.items() if level < after[feature]]
        if outdated:
            raise describe_unsupported(feature, outdated)


def list_outdated_nodes(change: Draft, level: int) -> list[str]:
    """Return the nodes that are not known to have reached this schema level."""
    return [node for node in change.nodes if read_schema_level(change.snapshot, node) < level]


def describe_unsupported(feature: str, outdated: Sequence[str]) -> RefusedError:
    """Return the refusal of a feature that these nodes lack."""
    return RefusedError(
        f"{feature} is new, and hacore on {join_names(outdated)} has not reported that it supports it; "
        "update and start hacore on all nodes first: see `hacore node update --help`"
    )


def _list_used_settings(values: Resource | Settings, fields: Mapping[str, SettingField]) -> dict[str, int]:
    """Return the schema level of each setting that differs from its default, by its description."""
    levels = {}
    for name, field in fields.items():
        if getattr(values, name) != field.default:
            levels[f"the setting {name.removesuffix('_s')}"] = field.setting.level
    return levels


def _list_used_features(sid: str, resource: Resource) -> dict[str, int]:
    """Return the schema level of each setting, kind of hold, type and key of the service, by its description."""
    from hacore.services.registry import list_parts

    levels = _list_used_settings(resource, SERVICE_SETTINGS)
    for hold in resource.holds:
        kind = hold.partition(":")[0]
        levels[f"the kind of hold {kind}"] = HOLD_LEVELS.get(kind, 0)
    with suppress(ServiceError):  # another check refuses an invalid definition
        for part in list_parts(sid, resource.config):
            kind = part.sid.partition(":")[0]
            levels[f"the type {kind}"] = TYPE_LEVELS.get(kind, 0)
            for key in part.config:
                levels[f"the key {key.removesuffix('_s')} of {part.sid}"] = TYPE_KEY_LEVELS.get((kind, key), 0)
    return levels
