"""The configuration of a cluster (services, rules, settings, fence devices and nodes), and a change of it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cached_property
from typing import Literal, Self, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.api.cluster_settings import list_settings, nest_timing
from hacore.admin.api.file_text import format_key
from hacore.admin.api.file_words import drop_own_rules, mask_entry, show_own_rules, show_rule, show_service
from hacore.admin.api.store_access import StoreConnection, describe_service, read_unchecked
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.codes import Condition
from hacore.core.documents.redaction import MASK
from hacore.core.documents.rules import (
    Rule,
    rules_of,
)
from hacore.core.documents.schema import (
    ADMITTED,
    MEMBERS,
    PAIR_KEY,
    RESOURCES,
    RULES,
    SETTINGS,
    STATUS,
    FenceDevice,
    Resource,
    Settings,
    dump,
    members_of,
    resources_of,
    settings_of,
)
from hacore.core.documents.validation import find_invalid_parts, leave_out_invalid
from hacore.core.errors import RefusedError
from hacore.core.manager.dry_run import (
    Plan,
    assign_first_nodes,
    plan,
    with_documents,
)
from hacore.core.manager.queries import list_managed
from hacore.core.protocol.requests import JSON, Snapshot
from hacore.linux.clock import time_of_day_s

READ_KEYS = (RESOURCES, RULES, SETTINGS, MEMBERS, STATUS, ADMITTED, PAIR_KEY)
"""The documents on which an edit and its checks depend."""


class Configuration(Struct, frozen=True):
    """The documents that operators write. A cluster file determines all but the ``nodes``."""

    settings: Settings
    services: dict[str, Resource]
    rules: dict[str, Rule]
    nodes: list[str]

    @classmethod
    def from_snapshot(cls, snapshot: Snapshot) -> Self:
        return cls(settings_of(snapshot), resources_of(snapshot), rules_of(snapshot), members_of(snapshot))

    def to_documents(self) -> dict[str, JSON]:
        return {
            SETTINGS: dump(self.settings),
            RESOURCES: dump(self.services),
            RULES: dump(self.rules),
            MEMBERS: self.nodes,
        }

    def to_tables(self) -> dict[str, JSON]:
        """Return the tables of the cluster file for this configuration, without defaults and the services' nodes."""

        def describe(sid: str) -> JSON:
            stored = {key: value for key, value in dump(self.services[sid]).items() if key != "node"}
            return show_service(sid, stored) | show_own_rules(sid, self.rules)

        def list_devices(levels: list[list[FenceDevice]]) -> JSON:
            return [
                dump(device) | ({"level": level} if level > 1 else {})
                for level, devices in enumerate(levels, 1)
                for device in devices
            ]

        rules = drop_own_rules(self.rules, self.services)
        return {
            "settings": nest_timing(list_settings(self.settings)),
            "services": {sid: describe(sid) for sid in sorted(self.services)},
            "rules": {id_: show_rule(dump(rules[id_])) for id_ in sorted(rules)},
            "fence_devices": {node: list_devices(levels) for node, levels in sorted(self.settings.fencing.items())},
        }

    def with_service(self, sid: str, resource: Resource) -> Self:
        """Return the configuration with this service added or replaced."""
        return replace(self, services={**self.services, sid: resource})

    def with_fence_devices(self, levels: Mapping[str, list[list[FenceDevice]]]) -> Self:
        """Return the configuration in which these nodes have these levels of devices."""
        fencing = {node: kept for node, kept in {**self.settings.fencing, **levels}.items() if kept}
        return replace(self, settings=replace(self.settings, fencing=fencing))


Action: TypeAlias = Literal["add", "change", "remove"]


class Difference(Struct, frozen=True):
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
    masked_before, masked_after = dict(_flatten(mask_entry(old))), dict(_flatten(mask_entry(new)))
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


class Revision(Struct, frozen=True, dict=True):
    """A checked change of the configuration."""

    snapshot: Snapshot
    """The documents before the change."""
    old: Configuration
    new: Configuration
    warnings: tuple[Condition, ...] = ()

    @cached_property
    def result(self) -> Snapshot:
        """The documents after the change, before any daemon has reacted."""
        return with_documents(self.snapshot, find_writes(self.old, self.new))

    @cached_property
    def before(self) -> ClusterView:
        return ClusterView(self.snapshot, time_of_day_s())

    @cached_property
    def after(self) -> ClusterView:
        return ClusterView(self.result, time_of_day_s())

    @cached_property
    def newly_managed(self) -> set[str]:
        """The services that are added, or no longer ignored."""
        return list_managed(self.new.services).keys() - list_managed(self.old.services).keys()

    def list_restart_requests(self) -> list[str]:
        """Return the services whose restart the change requests."""
        old, new = self.old.services, self.new.services
        return [sid for sid in new if sid in old and new[sid].restart_version > old[sid].restart_version]

    @cached_property
    def plan(self) -> Plan:
        """What the master does because of the change."""
        return plan(self.snapshot, self._apply_to_settled, describe=describe_service)

    def _apply_to_settled(self, settled: Snapshot) -> Snapshot:
        # A plan first completes the queued commands and the moves in progress, which change nodes and states.
        current, services = resources_of(settled), {}
        for sid, resource in self.new.services.items():
            old = self.old.services.get(sid)
            if resource == old:
                services[sid] = current[sid]
            elif old and current[sid].node != old.node:
                services[sid] = replace(resource, node=current[sid].node)
            else:
                services[sid] = resource
        without_rebalancing = replace(self.new.settings, rebalance=False)
        return with_documents(
            settled, replace(self.new, settings=without_rebalancing, services=services).to_documents()
        )


def find_writes(old: Configuration, new: Configuration) -> dict[str, JSON]:
    stored = old.to_documents()
    return {key: value for key, value in new.to_documents().items() if value != stored[key]}


def place(snapshot: Snapshot, new: Configuration) -> Configuration:
    """Return the configuration with a node for each service, chosen by its own rules and settings."""
    if all(resource.node for resource in new.services.values()):
        return new
    return replace(new, services=assign_first_nodes(with_documents(snapshot, new.to_documents()), new.services))


def read_valid(cluster: StoreConnection) -> Snapshot:
    """Read all documents. Raises RefusedError while a part of the configuration is invalid."""
    seen = read_unchecked(cluster.store)
    for part in find_invalid_parts(seen):
        if part.key in READ_KEYS:
            raise RefusedError(f"{part}; `hacore status` shows how to repair that")
    return leave_out_invalid(seen)
