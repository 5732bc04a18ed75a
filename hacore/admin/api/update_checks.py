"""Refuses a setting, a type, a key or a kind of hold until all nodes have the version that knows it.

An older daemon ignores an unknown key, so it could start a database without its disk.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress

from hacore.admin.api.configuration import Draft
from hacore.admin.api.file_text import Mistakes
from hacore.core.documents.names import join_names
from hacore.core.documents.resources import SERVICE_SETTINGS, Resource
from hacore.core.documents.setting_fields import SettingField
from hacore.core.documents.settings_document import CLUSTER_SETTINGS, Settings
from hacore.core.documents.stored_format import explain_unsupported_nodes, list_outdated_nodes, list_unsupported_nodes
from hacore.core.errors import RefusedError
from hacore.core.operations.driver import ServiceError
from hacore.core.protocol import previous_release


def refuse_unsupported(change: Draft, mistakes: Mistakes) -> None:
    """Raise RefusedError if the change begins to use a feature that a node is not known to support."""
    unsupported = list_unsupported_nodes(change.snapshot)
    if unsupported and {*unsupported} <= {*change.nodes}:  # the removal of such a node is a way out
        raise RefusedError(explain_unsupported_nodes(change.snapshot))
    outdated = list_outdated_nodes(change.result)
    if not outdated:
        return
    with mistakes.at("settings"):
        before = _list_used_settings(change.old.settings, CLUSTER_SETTINGS)
        _refuse_missing(_list_used_settings(change.settings, CLUSTER_SETTINGS) - before, outdated)
    for sid, resource in change.services.items():
        old = change.old.services.get(sid)
        if resource != old:
            with mistakes.at("services", sid):
                before = _list_used_features(sid, old) if old else set()
                _refuse_missing(_list_used_features(sid, resource) - before, outdated)


def _refuse_missing(features: set[str], outdated: Sequence[str]) -> None:
    """Raise RefusedError if the previous release lacks one of these features."""
    if missing := features & previous_release.MISSING_FEATURES:
        raise RefusedError(
            f"{min(missing)} is new, and hacore on {join_names(outdated)} has not reported that it supports it; "
            "update and start hacore on all nodes first: see `hacore node update --help`"
        )


def _list_used_settings(values: Resource | Settings, fields: Mapping[str, SettingField]) -> set[str]:
    """Describe each setting that differs from its default."""
    return {f"the setting {field.key}" for field in fields.values() if getattr(values, field.name) != field.default}


def _list_used_features(sid: str, resource: Resource) -> set[str]:
    """Describe each setting, kind of hold, type and key of the service."""
    from hacore.services.registry import list_parts

    features = _list_used_settings(resource, SERVICE_SETTINGS)
    for hold in resource.holds:
        features.add(f"the kind of hold {hold.partition(':')[0]}")
    with suppress(ServiceError):  # another check refuses an invalid definition
        for part in list_parts(sid, resource.config):
            kind = part.sid.partition(":")[0]
            features.add(f"the type {kind}")
            features.update(f"the key {key.removesuffix('_s')} of the type {kind}" for key in part.config)
    return features
