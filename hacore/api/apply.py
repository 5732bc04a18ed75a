"""The methods of ``Cluster`` that print its configuration as a cluster file, and make it agree with one."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import chain
from pathlib import Path
from typing import NamedTuple, Self

import msgspec
from msgspec.structs import replace

from hacore.api import goals
from hacore.api.cluster_file import (
    SERVICE_KEYS,
    ClusterFile,
    format_key,
    group_levels,
    locate,
    read_cluster_file,
    to_tables,
)
from hacore.api.differences import Difference, find_differences
from hacore.api.fencing import check_new_device, list_devices
from hacore.api.lookup import refuse_group_member, require_member
from hacore.api.operation import Operation
from hacore.api.service_config import changed_start_settings, count_change
from hacore.api.services import RESTARTABLE_STATES, find_start_obstacles, refuse_starters, warn_of_old_instance
from hacore.api.settings import check_timing, merge_settings
from hacore.api.status import StatusWarning, WarningCode
from hacore.api.store_access import Connection, describe_service, read_unchecked, update_all
from hacore.documents.redaction import find_masks, mask_secrets
from hacore.documents.rules import NodeAffinity, Rule, StartOrder, find_cycles, rules_of
from hacore.documents.schema import (
    MEMBERS,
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
    status_of,
)
from hacore.documents.validation import find_invalid_parts, leave_out_invalid
from hacore.errors import InvalidInputError, NotFoundError, RefusedError
from hacore.manager.change_rules import check_change
from hacore.manager.dry_run import Plan, plan, with_documents
from hacore.manager.first_nodes import assign_first_nodes
from hacore.protocol.requests import JSON, Snapshot

READ_KEYS = (RESOURCES, RULES, SETTINGS, MEMBERS, STATUS)
"""The documents on which the result of an apply depends."""


class Export(NamedTuple):
    """A cluster file, and the keys in it whose values are masked."""

    text: str
    masked: tuple[str, ...]


@dataclass(frozen=True, kw_only=True)
class Applied(Operation):
    """An applied file. ``wait`` returns when its services are in their requested states, and a new timing is used."""

    differences: tuple[Difference, ...]
    """Empty if the cluster agreed with the file already."""
    plan: Plan
    restarts: tuple[str, ...]
    """The running services that are restarted. Without ``restart``, there is a warning for each instead."""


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


def export(cluster: Connection, *, secrets: bool = False) -> Export:
    """Return the configuration as a cluster file. Without ``secrets``, passwords and environment variables are masked.

    Raises RefusedError while a part of the configuration is invalid, because the file would lack it.
    """
    seen = _read_valid(cluster)
    tables = to_tables(*Configuration.from_snapshot(seen))
    if not secrets:  # only within these, because a service or a rule may be named like a secret
        for entry in chain(tables["services"].values(), *tables["fence_devices"].values()):
            entry.update(mask_secrets(entry))
    try:
        text = msgspec.toml.encode({"nodes": members_of(seen), **tables}).decode()
    except TypeError:
        raise RefusedError("a value is null, which TOML lacks; see `hacore config` and `hacore settings`") from None
    return Export(text, tuple(map(format_key, find_masks(tables))))


def apply(
    cluster: Connection, path: Path, *, prune: bool = False, restart: bool = False, dry_run: bool = False
) -> Applied:
    """Make the configuration agree with a cluster file, in one transaction. With ``dry_run``, nothing is changed.

    What the file does not name remains; with ``prune`` it is removed, or gets its default. With ``restart``, running
    services are restarted if a change needs that. Raises InvalidInputError with the place of a mistake, and
    RefusedError for a change that ``add``, ``change`` or ``remove`` would refuse.
    """
    file = read_cluster_file(path)
    attempts: list[tuple[Snapshot, Configuration, list[StatusWarning]]] = []

    def change(snapshot: Snapshot) -> dict[str, JSON]:
        new = _merge(cluster.directory, snapshot, file, prune=prune, restart=restart)
        check_configuration(snapshot, new)
        attempts.append((snapshot, new, list(_check_on_this_machine(cluster.directory, snapshot, new))))
        stored = Configuration.from_snapshot(snapshot).to_documents()
        return {key: value for key, value in new.to_documents().items() if value != stored[key]}

    seen = _read_valid(cluster)
    if dry_run:
        change(seen)
    else:
        update_all(cluster.store, change, READ_KEYS)
    seen, new, warnings = attempts[-1]
    outdated = _find_outdated(seen, new)
    warnings += _warn(seen, file, new, {} if restart else outdated)
    awaited: list[goals.Goal] = [partial(goals.request_progress, sid) for sid in file.services]
    if new.settings.timing != settings_of(seen).timing:
        awaited.append(goals.timing_progress)
    return Applied(
        cluster,
        partial(goals.combined_progress, awaited),
        "the file is applied, and hacore keeps trying; see `hacore status`",
        tuple(warnings),
        differences=tuple(find_differences(to_tables(*Configuration.from_snapshot(seen)), to_tables(*new))),
        plan=plan(seen, partial(_preview, new), describe=describe_service),
        restarts=tuple(outdated) if restart else (),
    )


def _read_valid(cluster: Connection) -> Snapshot:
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
        services[sid] = _change_service(old.services[sid], wanted, restart=restart) if sid in old.services else wanted
    settings = replace(settings, fencing={node: levels for node, levels in fencing.items() if levels})
    return place(snapshot, Configuration(settings, services, kept.rules | file.rules))


def _change_service(old: Resource, wanted: Resource, *, restart: bool) -> Resource:
    new = replace(old, **{key: getattr(wanted, key) for key in SERVICE_KEYS})
    return count_change(new, restart=restart) if changed_start_settings(old.config, new.config) else new


def place(snapshot: Snapshot, new: Configuration) -> Configuration:
    """Return the configuration with a node for each service, chosen by its own rules and settings."""
    return new._replace(services=assign_first_nodes(with_documents(snapshot, new.to_documents()), new.services))


def check_configuration(snapshot: Snapshot, new: Configuration) -> None:
    """Raise ClusterFileError or RefusedError unless ``new`` may replace the documents. Does no input or output."""
    old, records = Configuration.from_snapshot(snapshot), status_of(snapshot).services
    for sid in sorted(new.services.keys() - old.services.keys()):
        with locate("services", sid, "node"):
            require_member(snapshot, new.services[sid].node)
    for sid in sorted(old.services.keys() - new.services.keys()):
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
        if rule != old.rules.get(id_):
            with locate("rules", id_):
                _check_rule(snapshot, new.services, rule, cycles.get(id_, ""))
    check_change(snapshot, with_documents(snapshot, new.to_documents()), describe_service)


def _check_rule(snapshot: Snapshot, services: dict[str, Resource], rule: Rule, cycle: str) -> None:
    for node in rule.nodes if isinstance(rule, NodeAffinity) else ():
        require_member(snapshot, node)
    for sid in (*rule.resources, *(rule.after if isinstance(rule, StartOrder) else ())):
        refuse_group_member(services, sid)
        if sid not in services:
            raise NotFoundError(f"there is no service {sid}")
    if cycle:
        raise InvalidInputError(cycle)


def _check_on_this_machine(directory: Path, snapshot: Snapshot, new: Configuration) -> Iterator[StatusWarning]:
    """Run the checks that need this machine's drivers, fence agents or corosync; yield their warnings."""
    old = Configuration.from_snapshot(snapshot)
    for sid in sorted(new.services.keys() - old.services.keys()):
        if new.services[sid].state != "ignored":
            refuse_starters(directory, sid, new.services[sid])
        yield from warn_of_old_instance(directory, sid, new.services[sid])
    _check_devices(list_devices(old.settings), list_devices(new.settings))
    if new.settings.timing != old.settings.timing:
        with locate("settings", "timing"):
            yield from check_timing(directory, new.settings)


def _check_devices(old: list[tuple[str, FenceDevice]], new: list[tuple[str, FenceDevice]]) -> None:
    for number, (node, device) in enumerate(new):
        if new.count((node, device)) > old.count((node, device)):
            with locate("fence_devices", node):
                check_new_device(device, new[:number] + new[number + 1 :])


def _find_outdated(snapshot: Snapshot, new: Configuration) -> dict[str, tuple[str, ...]]:
    """Return the services that keep running, with their changed settings that take effect only at a start."""
    old, records = resources_of(snapshot), status_of(snapshot).services
    return {
        sid: changed
        for sid, resource in new.services.items()
        if resource.state == "started" and sid in old and sid in records and records[sid].state in RESTARTABLE_STATES
        if (changed := changed_start_settings(old[sid].config, resource.config))
    }


def _warn(
    snapshot: Snapshot, file: ClusterFile, new: Configuration, outdated: Mapping[str, Collection[str]]
) -> Iterator[StatusWarning]:
    if file.nodes and {*file.nodes} != {*members_of(snapshot)}:
        text = f"the file has the nodes {', '.join(file.nodes)}, but the cluster has {', '.join(members_of(snapshot))}"
        yield StatusWarning(WarningCode.NODES_DIFFER, "", f"{text}; change the file, or see `hacore member --help`")
    for sid, names in outdated.items():
        text = f"{sid} needs a restart for the change of {', '.join(names)}; run `hacore restart {sid}`"
        yield StatusWarning(WarningCode.RESTART_NEEDED, sid, text)
    old = resources_of(snapshot)
    for sid in file.services:
        if new.services[sid].state == "started" and sid in old and new.services[sid] != old[sid]:
            yield from find_start_obstacles(snapshot, sid)


def _preview(new: Configuration, settled: Snapshot) -> Snapshot:
    """A plan first completes the moves in progress, and these change the configured nodes."""
    nodes = {sid: resource.node for sid, resource in resources_of(settled).items()}
    services = {sid: replace(resource, node=nodes.get(sid, resource.node)) for sid, resource in new.services.items()}
    without_rebalancing = replace(new.settings, rebalance=False)
    return with_documents(settled, Configuration(without_rebalancing, services, new.rules).to_documents())
