"""The configuration of a cluster (services, rules, settings, fence devices and nodes), and a change of it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cached_property
from typing import Literal, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.api.cluster_settings import list_settings, nest_timing
from hacore.admin.api.config_versions import note_change
from hacore.admin.api.file_text import format_key
from hacore.admin.api.file_words import (
    drop_own_rules,
    mask_entry,
    select_every_node,
    show_every_node,
    show_needs,
    show_own_rules,
    show_rule,
    show_service,
)
from hacore.admin.api.store_access import StoreConnection, describe_service, read_unchecked
from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.disk_records import IDENTITIES, identities_of
from hacore.core.documents.document_catalog import list_report_keys
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import (
    ADMITTED,
    COMMANDS,
    DYNAMIC_STATS,
    MEMBERS,
    PAIR_KEY,
    RESOURCES,
    RULES,
    SETTINGS,
    STATIC_STATS,
    STATUS,
    UPDATE,
)
from hacore.core.documents.instructions import DrainNode, ResumeNode, append_command, list_instructions
from hacore.core.documents.load_figures import dynamic_stats_of, static_stats_of
from hacore.core.documents.manager_status import status_of
from hacore.core.documents.needed_mounts import follow_services
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.operator_documents import commands_of, update_of
from hacore.core.documents.resources import Admitted, admitted_of, resources_of
from hacore.core.documents.rule_edits import drop_services
from hacore.core.documents.rules import rules_of
from hacore.core.documents.secret_masks import MASK
from hacore.core.documents.settings_document import FenceDevice, settings_of
from hacore.core.documents.validation import find_invalid_parts, leave_out_invalid
from hacore.core.errors import RefusedError
from hacore.core.findings.codes import Finding
from hacore.core.manager.dry_run import (
    Plan,
    assign_first_nodes,
    plan,
    with_documents,
)
from hacore.core.manager.queries import list_managed
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Snapshot
from hacore.linux.clock import time_of_day_s

READ_KEYS = (RESOURCES, RULES, SETTINGS, MEMBERS, STATUS, ADMITTED, PAIR_KEY)
"""The documents on which an edit and its checks depend."""


class Configuration:
    """A copy of the documents that operators write. A cluster file determines all but the ``nodes``."""

    def __init__(self, snapshot: Snapshot) -> None:
        self.settings = settings_of(snapshot)
        self.nodes = list(node_names_of(snapshot))
        self.services = dict(resources_of(snapshot))
        self.rules = dict(rules_of(snapshot))

    def to_documents(self) -> dict[str, JSON]:
        return {
            SETTINGS: dump(self.settings),
            RESOURCES: dump(self.services),
            RULES: dump(self.rules),
            MEMBERS: self.nodes,
        }

    def to_tables(self) -> dict[str, JSON]:
        """Return the tables of the cluster file for this configuration, without defaults and the services' nodes."""

        entries = select_every_node(self.rules)

        def describe(sid: str) -> JSON:
            stored = {key: value for key, value in dump(self.services[sid]).items() if key != "node"}
            return show_service(sid, stored) | show_needs(sid, entries) | show_own_rules(sid, self.rules)

        def list_devices(levels: list[list[FenceDevice]]) -> JSON:
            return [
                dump(device) | ({"level": level} if level > 1 else {})
                for level, devices in enumerate(levels, 1)
                for device in devices
            ]

        rules = drop_own_rules(self.rules, self.services)
        return {
            "settings": nest_timing(list_settings(self.settings)),
            "every_node": {name: show_every_node(dump(entry)) for name, entry in entries.items()},
            "services": {sid: describe(sid) for sid in sorted(self.services)},
            "rules": {id_: show_rule(dump(rules[id_])) for id_ in sorted(rules.keys() - entries.keys())},
            "fence_devices": {node: list_devices(levels) for node, levels in sorted(self.settings.fencing.items())},
        }

    def set_fence_devices(self, levels: Mapping[str, list[list[FenceDevice]]]) -> None:
        """Give these nodes these levels of devices."""
        fencing = {node: kept for node, kept in {**self.settings.fencing, **levels}.items() if kept}
        self.settings = replace(self.settings, fencing=fencing)

    def remove_service(self, sid: str) -> None:
        """Remove a service, also from the rules. Rules that lose their meaning are removed."""
        self.services.pop(sid, None)
        self.rules = drop_services(drop_own_rules(self.rules, [sid]), {sid})


Action: TypeAlias = Literal["add", "change", "remove"]


class Difference(Struct, frozen=True):
    """A service, a rule, a setting, or the fence devices of a node."""

    action: Action
    section: str
    """``every_node``, ``services``, ``rules``, ``settings`` or ``fence_devices``."""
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


class Draft(Configuration):
    """The configuration after a change. It begins as a copy of the ``old`` one, which an edit then changes in place.

    The properties are computed once, so an edit may use only ``before``.
    """

    def __init__(self, snapshot: Snapshot, edited: Snapshot | None = None) -> None:
        """``snapshot`` has the documents before the change, and ``edited`` those after it, if they are known."""
        super().__init__(edited or snapshot)
        self.snapshot, self.old = snapshot, Configuration(snapshot)
        self.warnings: tuple[Finding, ...] = ()
        self.placed: set[str] = set()
        """The new services whose node the operator has left open."""
        self._cleanup: dict[str, JSON] = {}
        """The writes to other documents that belong to the change."""

    def forget_machine(self, node: str, *, keeps_devices: bool = False) -> None:
        """Drop the node's fence devices, drain, update and reports, so that no machine with its name inherits them.

        Its lock, heartbeat, LRM status and registration stay, because fencing and the guard against clones need them.
        """
        # With an inherited device, fencing would switch the old machine off, and recover services that still run.
        if not keeps_devices:
            self.set_fence_devices({node: []})
        for key in list_report_keys(node):
            if self.snapshot[key].revision:
                self._cleanup[key] = None
        if update_of(self.snapshot).node == node:
            self._cleanup[UPDATE] = None
        pending = commands_of(self.snapshot)
        is_drain_queued = DrainNode(node) in list_instructions(pending.queue)
        if is_drain_queued or node in status_of(self.snapshot).maintenance:
            self._cleanup[COMMANDS] = dump(append_command(pending, ResumeNode(node), time_of_day_s()))

    def forget_figures(self) -> None:
        """Drop the sizes and the usage that operators have written for the nodes and services that are removed."""
        for key, read_stats in ((STATIC_STATS, static_stats_of), (DYNAMIC_STATS, dynamic_stats_of)):
            stats = read_stats(self.snapshot)
            for node in set(self.old.nodes).difference(self.nodes):
                stats.nodes.pop(node, None)
            for sid in self.old.services.keys() - self.services.keys():
                stats.services.pop(sid, None)
            if stats != read_stats(self.snapshot):
                self._cleanup[key] = dump(stats)

    def forget_identities(self) -> None:
        """Drop the identities of disks with their service, and those that a new service would inherit."""
        identities = identities_of(self.snapshot)
        ended = self.old.services.keys() ^ self.services.keys()
        if not ended.isdisjoint(identities):
            self._cleanup[IDENTITIES] = dump({sid: disks for sid, disks in identities.items() if sid not in ended})

    def count_check_changes(self) -> None:
        """Give the next version to the health checks that are changed."""
        for sid, old in self.old.services.items():
            new = self.services.get(sid, old)
            if (new.health, new.member_health) != (old.health, old.member_health):
                self.services[sid] = replace(new, check_version=old.check_version + 1)

    def note_config_changes(self) -> None:
        """Apply :func:`note_change` to the services that have another definition or version."""
        for sid, old in self.old.services.items():
            new = self.services.get(sid, old)
            if (new.config, new.version) != (old.config, old.version):
                self.services[sid] = note_change(self.before, sid, old, new)

    def follow_needed_mounts(self) -> None:
        """Note that the added services need all their mounts, and forget those of the removed ones."""
        self._cleanup |= follow_services(self.snapshot, self.old.services.keys(), self.services.keys())

    def keep_running_definitions(self) -> None:
        """Copy the old definition of a service that gets its first address or disk into the admitted ones.

        The master keeps no copy for a type such as ``proc``, whose id determines what it manages. Without one, it would
        admit the change at once, although another node may have that disk mounted.
        """
        admitted = admitted_of(self.snapshot)
        copies = {}
        for sid in self.redefined.intersection(status_of(self.snapshot).services).difference(admitted):
            old = self.old.services[sid]
            was_identified = describe_service(sid, old.config).is_identified_by_config
            if not was_identified and describe_service(sid, self.services[sid].config).is_identified_by_config:
                copies[sid] = Admitted(old.config, self.snapshot[RESOURCES].revision, old.version, old.restart_version)
        if copies:
            self._cleanup[ADMITTED] = dump({**admitted, **copies})

    def place_services(self) -> None:
        """Choose a node for each service that has none, by the new rules and settings."""
        self.placed = {sid for sid, resource in self.services.items() if not resource.node}
        if self.placed:
            self.services = assign_first_nodes(with_documents(self.snapshot, self.to_documents()), self.services)

    @cached_property
    def writes(self) -> dict[str, JSON]:
        """The documents that differ from the stored ones."""
        stored = self.old.to_documents()
        return {key: value for key, value in self.to_documents().items() if value != stored[key]} | self._cleanup

    @property
    def is_changed(self) -> bool:
        """Whether a value differs. The documents also differ if a default is only written in another way."""
        old = self.old
        before = old.settings, old.nodes, old.services, old.rules
        return (self.settings, self.nodes, self.services, self.rules) != before

    @cached_property
    def result(self) -> Snapshot:
        """The documents after the change, before any daemon has reacted."""
        return with_documents(self.snapshot, self.writes)

    @cached_property
    def before(self) -> ClusterView:
        return ClusterView(self.snapshot, time_of_day_s())

    @cached_property
    def after(self) -> ClusterView:
        return ClusterView(self.result, time_of_day_s())

    @cached_property
    def newly_managed(self) -> set[str]:
        """The services that are added, or no longer ignored."""
        return list_managed(self.services).keys() - list_managed(self.old.services)

    @cached_property
    def redefined(self) -> set[str]:
        """The services that were there before, with other settings of their types."""
        old = self.old.services
        return {sid for sid, resource in self.services.items() if sid in old and resource.config != old[sid].config}

    def list_restart_requests(self) -> list[str]:
        """Return the services whose restart the change requests."""
        old, new = self.old.services, self.services
        return [sid for sid in new if sid in old and new[sid].restart_version > old[sid].restart_version]

    @cached_property
    def plan(self) -> Plan:
        """What the master does because of the change."""
        return plan(self.snapshot, self._apply_to_settled, describe=describe_service)

    def _apply_to_settled(self, settled: Snapshot) -> Snapshot:
        # A plan first completes the queued commands and the moves in progress, which change nodes and states.
        current, services = resources_of(settled), dict(self.services)
        for sid in services.keys() & self.old.services:
            old = self.old.services[sid]
            if services[sid] == old:
                services[sid] = current[sid]
            elif current[sid].node != old.node:
                services[sid] = replace(services[sid], node=current[sid].node)
        settings = replace(self.settings, rebalance=False)
        return with_documents(settled, self.to_documents() | dump({SETTINGS: settings, RESOURCES: services}))


def read_valid(cluster: StoreConnection) -> Snapshot:
    """Read all documents. Raises RefusedError while a part of the configuration is invalid."""
    seen = read_unchecked(cluster.store)
    for part in find_invalid_parts(seen):
        if part.key in READ_KEYS:
            raise RefusedError(f"{part}; `hacore status` shows how to repair that")
    return leave_out_invalid(seen)
