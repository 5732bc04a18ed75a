"""Exports the configuration as a cluster file, and applies such a file."""

from __future__ import annotations

from collections.abc import Collection
from functools import partial
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from hacore.admin.api import goals
from hacore.admin.api.arguments import (
    refuse_group_member,
    require_member,
)
from hacore.admin.api.cluster_file import (
    SERVICE_KEYS,
    ClusterFile,
    format_key,
    group_levels,
    locate,
    mask_tables,
    merge_tables,
    parse_tables,
    read_cluster_file,
    read_tables,
)
from hacore.admin.api.configuration import Configuration, Revision, read_valid
from hacore.admin.api.service_options import update_version
from hacore.admin.api.settings import export_settings, list_settings, merge_settings
from hacore.admin.api.store_access import StoreConnection
from hacore.admin.api.write_path import Applied, conclude, is_outdated, warn_of_services, write_configuration
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.request_conditions import warn_of_other_nodes
from hacore.core.documents.node_reports import sizes_of
from hacore.core.documents.redaction import find_masks
from hacore.core.documents.rules import (
    list_named_services,
    rules_of,
)
from hacore.core.documents.schema import (
    Resource,
    members_of,
    resources_of,
    status_of,
)
from hacore.core.errors import NotFoundError, RefusedError
from hacore.core.protocol.requests import JSON, Snapshot
from hacore.linux.clock import time_of_day_s


class Export(NamedTuple):
    """A cluster file, and the reasons why it could not be applied to an empty cluster as it is."""

    text: str
    warnings: tuple[str, ...]


class FileEditor(StoreConnection):
    """The methods of ``Cluster`` for cluster files."""

    def export(self, *, secrets: bool = False) -> Export:
        """Return the configuration as a cluster file.

        Without ``secrets``, passwords and environment variables are masked.

        Raises RefusedError while a part of the configuration is invalid, because the file would lack it.
        """
        seen = read_valid(self)
        tables = _export_tables(self.directory, Configuration.from_snapshot(seen))
        if not secrets:
            tables = mask_tables(tables)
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

    def apply(self, path: Path, *, prune: bool = False, restart: bool = False, dry_run: bool = False) -> Applied:
        """Make the configuration agree with a cluster file, in one transaction.

        What the file does not name remains; with ``prune`` it is removed, or gets its default. With ``restart``,
        running services are restarted if a change needs that. Done when the services of the file are in their requested
        states, and a new timing is used. Raises InvalidInputError with the place of a mistake, and RefusedError for a
        change that ``add``, ``change`` or ``remove`` would refuse.
        """
        file = read_cluster_file(path)
        # An unreadable service would count as new, and could be placed on another node than the one that runs it.
        read_valid(self)
        edit = partial(_merge_file, self.directory, file, prune=prune, restart=restart)
        return _conclude_file(self, file, write_configuration(self, edit, dry_run=dry_run, locate=locate))

    def apply_edits(self, original: Path, edited: Path, *, restart: bool = False, dry_run: bool = False) -> Applied:
        """Apply the differences between two cluster files: the text of ``export()``, and an edited copy.

        Other changes since the export remain, and so do the secrets whose masks are in their places. Done when the
        changed services are in their requested states. Raises like ``apply`` with ``prune``, and RefusedError if an
        edited key was also changed in the cluster.
        """
        before, after = read_tables(original), read_tables(edited)
        read_valid(self)
        files: list[ClusterFile] = []

        def merge(snapshot: Snapshot, old: Configuration) -> Configuration:
            stored = _export_tables(self.directory, old)
            merged = merge_tables(before, after, stored)
            changed = {sid: entry for sid, entry in merged["services"].items() if entry != stored["services"].get(sid)}
            files.append(parse_tables({**merged, "services": changed}))
            spared = merged["services"].keys() - changed.keys()
            return _merge_file(self.directory, files[-1], snapshot, old, prune=True, restart=restart, spared=spared)

        revision = write_configuration(self, merge, dry_run=dry_run, locate=locate)
        return _conclude_file(self, files[-1], revision)


def _export_tables(directory: Path, configuration: Configuration) -> dict[str, JSON]:
    return configuration.to_tables() | {"settings": export_settings(directory, configuration.settings)}


def _conclude_file(cluster: StoreConnection, file: ClusterFile, revision: Revision) -> Applied:
    awaited: list[goals.Goal] = []
    for sid in file.services:
        written = revision.new.services[sid]
        if written.state != "ignored":
            awaited += partial(goals.admit_definition, sid, written), partial(goals.search_other_nodes, sid)
        awaited.append(partial(goals.reach_state, sid, written.state))
    if revision.new.settings.timing != revision.old.settings.timing:
        awaited.append(goals.use_timing)
    warnings = (*warn_of_other_nodes(file.nodes, revision.new.nodes), *warn_of_services(revision, file.services))
    return conclude(cluster, revision, *awaited, warnings=warnings)


def _merge_file(
    directory: Path,
    file: ClusterFile,
    snapshot: Snapshot,
    old: Configuration,
    *,
    prune: bool,
    restart: bool,
    spared: Collection[str] = (),
) -> Configuration:
    """Return the configuration with the entries of the file. The services in ``spared`` are not pruned."""
    kept, changes = old, file.settings
    if prune:
        unpruned = {sid: resource for sid, resource in old.services.items() if sid in spared}
        kept = Configuration(replace(old.settings, fencing={}), unpruned, {}, old.nodes)
        changes = dict.fromkeys(list_settings(old.settings)) | changes
    services, view = dict(kept.services), ClusterView(snapshot, time_of_day_s())
    for sid, wanted in file.services.items():
        resource = _merge_service(old.services[sid], wanted, restart=restart) if sid in old.services else wanted
        if restart and is_outdated(view, sid, resource):  # also by an earlier change
            resource = replace(resource, restart_version=resource.version)
        services[sid] = resource
    new = Configuration(merge_settings(directory, kept.settings, changes), services, kept.rules | file.rules, old.nodes)
    check_file(snapshot, file, new)
    return new.with_fence_devices({node: group_levels(devices) for node, devices in file.fence_devices.items()})


def _merge_service(old: Resource, wanted: Resource, *, restart: bool) -> Resource:
    new = replace(old, **{key: getattr(wanted, key) for key in SERVICE_KEYS})
    if old.state == "ignored" and new.state != "ignored" and wanted.node:  # it comes under management, like a new one
        new = replace(new, node=wanted.node)
    return update_version(old, new, restart=restart)


def check_file(snapshot: Snapshot, file: ClusterFile, new: Configuration) -> None:
    """Raise an error if the file names a node or a service that does not exist, or prunes a service that may run."""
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
    for id_, rule in file.rules.items():
        for sid in list_named_services(rule):
            if sid in removed or (sid not in new.services and rule != old.rules.get(id_)):
                with locate("rules", id_):
                    refuse_group_member(new.services, sid)
                    raise NotFoundError(f"there is no service {sid}")
