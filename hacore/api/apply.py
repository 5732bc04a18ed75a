"""The methods of ``Cluster`` that print its configuration as a cluster file, and make it agree with one."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain
from pathlib import Path
from typing import NamedTuple, Self

import msgspec
from msgspec.structs import replace

from hacore.api import goals
from hacore.api.arguments import refuse_group_member, require_member
from hacore.api.cluster_file import (
    FORMER_SERVICE_KEYS,
    SERVICE_KEYS,
    ClusterFile,
    Difference,
    find_differences,
    format_key,
    group_levels,
    locate,
    read_cluster_file,
    to_tables,
)
from hacore.api.disk_conflicts import check_disks
from hacore.api.fencing import ask_agent, list_devices, require_new_target
from hacore.api.operation import Operation
from hacore.api.service_config import changed_start_settings, count_change
from hacore.api.services import RESTARTABLE_STATES, check_new_service, warn_of_old_instance
from hacore.api.settings import check_timing, merge_settings
from hacore.api.store_access import StoreConnection, describe_service, read_unchecked, update_all
from hacore.documents.node_reports import sizes_of
from hacore.documents.redaction import find_masks, mask_secrets
from hacore.documents.rules import Rule, find_cycles, list_named_nodes, list_named_services, rules_of
from hacore.documents.schema import (
    MEMBERS,
    RESOURCES,
    RULES,
    SETTINGS,
    STATUS,
    Resource,
    Settings,
    dump,
    members_of,
    resources_of,
    settings_of,
    started_version,
    status_of,
)
from hacore.documents.validation import find_invalid_parts, leave_out_invalid
from hacore.drivers.fence_agents import AgentMetadata
from hacore.errors import InvalidInputError, NotFoundError, RefusedError
from hacore.explain.cluster_view import ClusterView
from hacore.explain.conditions import Condition, WarningCode, find_request_warnings
from hacore.linux.clock import time_of_day_s
from hacore.manager.dry_run import Plan, assign_first_nodes, check_change, is_search_needed, plan, with_documents
from hacore.protocol.requests import JSON, Snapshot

READ_KEYS = (RESOURCES, RULES, SETTINGS, MEMBERS, STATUS)
"""The documents on which the result of an apply depends."""


class Export(NamedTuple):
    """A cluster file, and the reasons why it could not be applied to an empty cluster as it is."""

    text: str
    warnings: tuple[str, ...]


@dataclass(frozen=True, kw_only=True)
class Applied(Operation):
    """An applied file. ``wait`` returns when its services are in their requested states, and a new timing is used."""

    differences: tuple[Difference, ...]
    """Empty if the cluster agreed with the file already."""
    plan: Plan
    restarts: tuple[str, ...]
    """The running services that are restarted. Without ``restart``, there is a warning for each instead."""

    @property
    def is_changed(self) -> bool:
        """Whether anything was written, or would be after a dry run."""
        return bool(self.differences or self.restarts)


class Configuration(NamedTuple):
    """The documents that a cluster file determines."""

    settings: Settings
    services: dict[str, Resource]
    rules: dict[str, Rule]

    @classmethod
    def from_snapshot(cls, snapshot: Snapshot) -> Self:
        return cls(settings_of(snapshot), resources_of(snapshot), rules_of(snapshot))

    def to_documents(self) -> dict[str, JSON]:
        return {SETTINGS: dump(self.settings), RESOURCES: dump(self.services), RULES: dump(self.rules)}


def export(cluster: StoreConnection, *, secrets: bool = False) -> Export:
    """Return the configuration as a cluster file. Without ``secrets``, passwords and environment variables are masked.

    Raises RefusedError while a part of the configuration is invalid, because the file would lack it.
    """
    seen = _read_valid(cluster)
    tables = to_tables(*Configuration.from_snapshot(seen))
    if not secrets:  # only within these, because a service or a rule may be named like a secret
        checks = [rule["check"] for rule in tables["rules"].values() if "check" in rule]
        for entry in chain(tables["services"].values(), checks, *tables["fence_devices"].values()):
            entry.update(mask_secrets(entry))
    if any(service.memory for service in resources_of(seen).values()):
        sizes = sizes_of(seen, {}).nodes
        tables["node_memory"] = {node: f"{sizes[node].maxmem >> 20}M" for node in members_of(seen) if node in sizes}
    try:
        text = msgspec.toml.encode({"nodes": members_of(seen), **tables}).decode()
    except TypeError:
        raise RefusedError("a value is null, which TOML lacks; see `hacore config` and `hacore settings`") from None
    warnings = [f"{format_key(key)} is masked; to show it, add --secrets" for key in find_masks(tables)]
    warnings += (
        f"rule {id_} names {sid}, which does not exist; remove that from the file"
        for id_, rule in rules_of(seen).items()
        for sid in list_named_services(rule)
        if sid not in tables["services"]
    )
    return Export(text, tuple(warnings))


def apply(
    cluster: StoreConnection, path: Path, *, prune: bool = False, restart: bool = False, dry_run: bool = False
) -> Applied:
    """Make the configuration agree with a cluster file, in one transaction. With ``dry_run``, nothing is changed.

    What the file does not name remains; with ``prune`` it is removed, or gets its default. With ``restart``, running
    services are restarted if a change needs that. Raises InvalidInputError with the place of a mistake, and
    RefusedError for a change that ``add``, ``change`` or ``remove`` would refuse.
    """
    file, machine = read_cluster_file(path), _MachineChecks(cluster.directory)
    attempts: list[tuple[Snapshot, Configuration, Configuration, list[Condition]]] = []

    def change(snapshot: Snapshot) -> dict[str, JSON]:
        old = Configuration.from_snapshot(snapshot)
        new = _merge(cluster.directory, snapshot, file, prune=prune, restart=restart)
        check_configuration(snapshot, file, new)
        attempts.append((snapshot, old, new, list(machine.run(old, new, members_of(snapshot)))))
        stored = old.to_documents()
        return {key: value for key, value in new.to_documents().items() if value != stored[key]}

    seen = _read_valid(cluster)
    if dry_run:
        change(seen)
    else:
        update_all(cluster.store, change, READ_KEYS)
    seen, old, new, warnings = attempts[-1]
    awaited: list[goals.Goal] = [partial(goals.admitted_progress, sid) for sid in file.services]
    if new.settings.timing != old.settings.timing:
        awaited.append(goals.timing_progress)
    restarts = (sid for sid in file.services if sid in old.services and _is_outdated(seen, sid, new.services[sid]))
    return Applied(
        cluster,
        partial(goals.combined_progress, awaited),
        "the file is applied, and hacore keeps trying; see `hacore status`",
        (*warnings, *_warn(seen, file, old, new)),
        differences=tuple(find_differences(to_tables(*old), to_tables(*new))),
        plan=plan(seen, partial(_preview, old, new), describe=describe_service),
        restarts=tuple(
            sid for sid in restarts if new.services[sid].restart_version > old.services[sid].restart_version
        ),
    )


def _read_valid(cluster: StoreConnection) -> Snapshot:
    """An unreadable service would count as new, and could be placed on another node than the one that runs it."""
    seen = read_unchecked(cluster.store)
    for part in find_invalid_parts(seen):
        if part.key in READ_KEYS:
            raise RefusedError(f"{part}; `hacore status` shows how to repair that")
    return leave_out_invalid(seen)


def _merge(directory: Path, snapshot: Snapshot, file: ClusterFile, *, prune: bool, restart: bool) -> Configuration:
    old = Configuration.from_snapshot(snapshot)
    kept = Configuration(Settings(), {}, {}) if prune else old
    stored_names = [name for name in dump(old.settings) if name not in {"timing", "fencing"}]
    stored_names += [f"timing.{name}" for name in old.settings.timing]
    settings = merge_settings(directory, old.settings, dict.fromkeys(stored_names if prune else ()) | file.settings)
    fencing = kept.settings.fencing | {node: group_levels(devices) for node, devices in file.fence_devices.items()}
    services = dict(kept.services)
    for sid, wanted in file.services.items():
        resource = _change_service(old.services[sid], wanted, restart=restart) if sid in old.services else wanted
        if restart and _is_outdated(snapshot, sid, resource):  # also by an earlier change
            resource = replace(resource, restart_version=resource.version)
        services[sid] = resource
    settings = replace(settings, fencing={node: levels for node, levels in fencing.items() if levels})
    return place(snapshot, Configuration(settings, services, kept.rules | file.rules))


def _change_service(old: Resource, wanted: Resource, *, restart: bool) -> Resource:
    new = replace(old, **{key: getattr(wanted, key) for key in (*SERVICE_KEYS, *FORMER_SERVICE_KEYS)})
    if old.state == "ignored" != new.state and wanted.node:  # it comes under management, like a new one
        new = replace(new, node=wanted.node)
    return count_change(new, restart=restart) if changed_start_settings(old.config, new.config) else new


def place(snapshot: Snapshot, new: Configuration) -> Configuration:
    """Return the configuration with a node for each service, chosen by its own rules and settings."""
    return new._replace(services=assign_first_nodes(with_documents(snapshot, new.to_documents()), new.services))


def check_configuration(snapshot: Snapshot, file: ClusterFile, new: Configuration) -> None:
    """Raise ClusterFileError or RefusedError unless ``new`` may replace the documents. Does no input or output."""
    old, records = Configuration.from_snapshot(snapshot), status_of(snapshot).services
    for sid, wanted in file.services.items():
        if wanted.node:
            with locate("services", sid, "node"):
                require_member(snapshot, wanted.node)
    removed = old.services.keys() - new.services.keys()
    for sid in sorted(removed):
        if sid in records and records[sid].state != "stopped":
            raise RefusedError(
                f"{sid} is not in the file, and may be running on {records[sid].node}; nothing was changed; run "
                f"`hacore remove {sid} --stop`, or apply a file in which its state is disabled first"
            )
    for node in sorted(new.settings.fencing.keys() - old.settings.fencing.keys()):
        with locate("fence_devices", node):
            require_member(snapshot, node)
    cycles = dict(find_cycles(new.rules))
    for id_, rule in new.rules.items():
        if rule != old.rules.get(id_) or not removed.isdisjoint(list_named_services(rule)):
            with locate("rules", id_):
                _check_rule(snapshot, new.services, rule, cycles.get(id_, ""))
    check_change(snapshot, with_documents(snapshot, new.to_documents()), describe_service)


def _check_rule(snapshot: Snapshot, services: dict[str, Resource], rule: Rule, cycle: str) -> None:
    for node in list_named_nodes(rule):
        require_member(snapshot, node)
    for sid in list_named_services(rule):
        refuse_group_member(services, sid)
        if sid not in services:
            raise NotFoundError(f"there is no service {sid}")
    if cycle:
        raise InvalidInputError(cycle)


def _list_added(old: Configuration, new: Configuration) -> list[str]:
    """Return the services that come under management."""
    ignored_before = {sid for sid in new.services if sid not in old.services or old.services[sid].state == "ignored"}
    return sorted(sid for sid in ignored_before if new.services[sid].state != "ignored")


class _MachineChecks:
    """The checks that need this machine's drivers, fence agents or corosync.

    Agents are slow, so each device is validated only once: otherwise every repeated transaction could conflict again.
    """

    def __init__(self, directory: Path) -> None:
        self._directory, self._metadata = directory, dict[str, AgentMetadata]()

    def run(self, old: Configuration, new: Configuration, nodes: Sequence[str]) -> Iterator[Condition]:
        """Yield the warnings. Raises ClusterFileError and RefusedError."""
        check_disks(old.services, new.services)
        for sid in _list_added(old, new):
            yield from check_new_service(self._directory, sid, new.services, nodes)
            yield from warn_of_old_instance(self._directory, sid, new.services[sid])
        before, devices = list_devices(old.settings), list_devices(new.settings)
        for number, (node, device) in enumerate(devices):
            if devices.count((node, device)) > before.count((node, device)):
                with locate("fence_devices", node):
                    metadata = self._metadata[repr(device)] = self._metadata.get(repr(device)) or ask_agent(device)
                    require_new_target(device, metadata, devices[:number] + devices[number + 1 :])
        if new.settings.timing != old.settings.timing:
            with locate("settings", "timing"):
                yield from check_timing(self._directory, new.settings)


def _is_outdated(snapshot: Snapshot, sid: str, resource: Resource) -> bool:
    """Whether the service should run, and runs with an older version than this one."""
    record = status_of(snapshot).services.get(sid) if resource.state == "started" and resource.version else None
    if record is None or not record.running or record.state not in RESTARTABLE_STATES:
        return False
    return started_version(snapshot, sid, record.node) < resource.version


def _warn(snapshot: Snapshot, file: ClusterFile, old: Configuration, new: Configuration) -> Iterator[Condition]:
    members = members_of(snapshot)
    if file.nodes and {*file.nodes} != {*members}:
        text = f"the file has the nodes {', '.join(file.nodes)}, but the cluster has {', '.join(members)}"
        yield Condition(WarningCode.NODES_DIFFER, "", f"{text}; change the file, or see `hacore member --help`")
    changed = [sid for sid in file.services if sid in old.services and new.services[sid] != old.services[sid]]
    searched = [sid for sid in changed if is_search_needed(snapshot, sid, new.services[sid], describe_service)]
    view = ClusterView(with_documents(snapshot, new.to_documents()), time_of_day_s())
    advice: dict[str, list[WarningCode]] = {sid: [] for sid in file.services}
    for sid in changed:
        if new.services[sid].state == "started":
            advice[sid].append(WarningCode.STOP_QUEUED)
    for sid in (*_list_added(old, new), *searched):
        advice[sid].append(WarningCode.NODES_UNCHECKED)
    yield from find_request_warnings(view, advice)


def _preview(old: Configuration, new: Configuration, settled: Snapshot) -> Snapshot:
    """A plan first completes the moves in progress, and these change the configured nodes."""
    nodes = {sid: now.node for sid, now in resources_of(settled).items() if now.node != old.services[sid].node}
    services = {sid: replace(resource, node=nodes.get(sid, resource.node)) for sid, resource in new.services.items()}
    without_rebalancing = replace(new.settings, rebalance=False)
    return with_documents(settled, Configuration(without_rebalancing, services, new.rules).to_documents())
