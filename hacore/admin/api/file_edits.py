"""Exports the configuration as a cluster file, and applies such a file."""

from __future__ import annotations

from collections.abc import Collection
from functools import partial
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from hacore.admin.api import goals
from hacore.admin.api.arguments import (
    get_configured,
    require_member,
)
from hacore.admin.api.cluster_file import (
    SERVICE_KEYS,
    ClusterFile,
    Names,
    group_levels,
    mask_tables,
    merge_tables,
    parse_tables,
    read_cluster_file,
    read_tables,
)
from hacore.admin.api.cluster_settings import export_settings, list_settings, merge_settings
from hacore.admin.api.configuration import Configuration, Revision, read_valid
from hacore.admin.api.file_text import add_lines, format_key, locate, render_entries
from hacore.admin.api.file_words import drop_empty_tables, drop_own_rules
from hacore.admin.api.service_options import update_version
from hacore.admin.api.store_access import StoreConnection
from hacore.admin.api.write_path import Applied, conclude_services, is_outdated, warn_of_services, write_configuration
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.request_conditions import warn_of_other_nodes
from hacore.core.documents.node_reports import sizes_of
from hacore.core.documents.redaction import find_masks
from hacore.core.documents.rules import (
    list_named_nodes,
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
    tables: dict[str, JSON]
    """The same content, as ``--json`` prints it."""
    warnings: tuple[str, ...]


class FileEditor(StoreConnection):
    """The methods of ``Cluster`` for cluster files."""

    def export(self, sid: str | None = None, *, secrets: bool = False) -> Export:
        """Return the configuration as a cluster file; with ``sid``, only that service and the rules that name it.

        Without ``secrets``, passwords and environment variables are masked.

        Raises RefusedError while a part of the configuration is invalid, because the file would lack it.
        """
        seen = read_valid(self)
        tables = _export_tables(self.directory, Configuration.from_snapshot(seen))
        if not secrets:
            tables = mask_tables(tables)
        tables = {"nodes": members_of(seen), **tables}
        if sid:
            get_configured(resources_of(seen), sid)
            rules = {id_: it for id_, it in tables["rules"].items() if sid in list_named_services(rules_of(seen)[id_])}
            tables = {"services": {sid: tables["services"][sid]}, "rules": rules}
        elif any(service.memory for service in resources_of(seen).values()):
            sizes = {
                node: size.maxmem >> 20 for node, size in sizes_of(seen, {}).nodes.items() if node in tables["nodes"]
            }
            tables["node_memory"] = {node: f"{it}M" if it % 1024 else f"{it >> 10}G" for node, it in sizes.items()}
        try:
            text = "\n\n".join("\n".join(lines) for _, lines in render_entries(tables)) + "\n"
        except TypeError:
            raise RefusedError("a value is null, which TOML lacks; `hacore cluster document` shows it") from None
        warnings = [f"{format_key(key)} is masked; to show it, add --secrets" for key in find_masks(tables)]
        warnings += (
            f"rule {id_} names {name}, which does not exist; remove that from the file"
            for id_, rule in rules_of(seen).items()
            for name in sorted({*list_named_services(rule)} - resources_of(seen).keys())
        )
        return Export(text, tables, tuple(warnings))

    def apply(self, path: Path, *, prune: bool = False, restart: bool = False, dry_run: bool = False) -> Applied:
        """Make the configuration agree with a cluster file, in one transaction.

        What the file does not name remains; with ``prune`` it is removed, or gets its default. With ``restart``,
        running services are restarted if a change needs that. Done when the services of the file are in their requested
        states, and a new timing is used. Raises InvalidInputError with the place of a mistake, and RefusedError for a
        change that ``add``, ``change`` or ``remove`` would refuse.
        """
        # An unreadable service would count as new, and could be placed on another node than the one that runs it.
        file = read_cluster_file(path, _list_names(Configuration.from_snapshot(read_valid(self))))
        edit = partial(_merge_file, self.directory, file, prune=prune, restart=restart)
        with add_lines(path):
            revision = write_configuration(self, edit, dry_run=dry_run, locate=locate)
        return _conclude_file(self, file, revision)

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
            files.append(parse_tables({**merged, "services": changed}, _list_names(old)))
            spared = merged["services"].keys() - changed.keys()
            return _merge_file(self.directory, files[-1], snapshot, old, prune=True, restart=restart, spared=spared)

        with add_lines(edited):
            revision = write_configuration(self, merge, dry_run=dry_run, locate=locate)
        return _conclude_file(self, files[-1], revision)


def _list_names(old: Configuration) -> Names:
    """Return what a file may name. A name that a stored rule has already must not block other changes."""
    nodes = [node for rule in old.rules.values() for node in list_named_nodes(rule)]
    sids = [sid for rule in old.rules.values() for sid in list_named_services(rule)]
    members = [member for service in old.services.values() for member in service.part_ids()]
    return Names({*old.nodes, *nodes}, {*old.services, *sids, *members})


def _export_tables(directory: Path, configuration: Configuration) -> dict[str, JSON]:
    return configuration.to_tables() | {"settings": export_settings(directory, configuration.settings)}


def _conclude_file(cluster: StoreConnection, file: ClusterFile, revision: Revision) -> Applied:
    awaited: list[goals.Goal] = []
    for sid in file.services:
        written = revision.new.services[sid]
        if written.state != "ignored":
            awaited.append(partial(goals.admit_definition, sid, written))
    if revision.new.settings.timing != revision.old.settings.timing:
        awaited.append(goals.use_timing)
    warnings = (*warn_of_other_nodes(file.nodes, revision.new.nodes), *warn_of_services(revision, file.services))
    return conclude_services(cluster, revision, file.services, *awaited, warnings=warnings)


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
        others = drop_own_rules(old.rules, spared)
        own_rules = {id_: rule for id_, rule in old.rules.items() if id_ not in others}
        kept = Configuration(replace(old.settings, fencing={}), unpruned, own_rules, old.nodes)
        changes = dict.fromkeys(list_settings(old.settings)) | changes
    services, view = dict(kept.services), ClusterView(snapshot, time_of_day_s())
    for sid, wanted in file.services.items():
        resource = _merge_service(old.services[sid], wanted, restart=restart) if sid in old.services else wanted
        if restart and is_outdated(view, sid, resource):  # also by an earlier change
            resource = replace(resource, restart_version=resource.version)
        services[sid] = resource
    rules = drop_own_rules(kept.rules, file.services) | file.rules
    new = Configuration(merge_settings(directory, kept.settings, changes), services, rules, old.nodes)
    check_file(snapshot, file, new)
    return new.with_fence_devices({node: group_levels(devices) for node, devices in file.fence_devices.items()})


def _merge_service(old: Resource, wanted: Resource, *, restart: bool) -> Resource:
    new = replace(old, **{key: getattr(wanted, key) for key in SERVICE_KEYS})
    # A file cannot tell these apart, so they are no changes.
    if (old.state, new.state) == ("disabled", "stopped"):
        new = replace(new, state=old.state)
    if drop_empty_tables(old.config) == drop_empty_tables(new.config):
        new = replace(new, config=old.config)
    if old.state == "ignored" and new.state != "ignored" and wanted.node:  # it comes under management, like a new one
        new = replace(new, node=wanted.node)
    return update_version(old, new, restart=restart)


def check_file(snapshot: Snapshot, file: ClusterFile, new: Configuration) -> None:
    """Raise an error if the file names an unknown node, or prunes a service that may run or that a rule names."""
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
                f"`hacore remove {sid} --stop`, or apply a file in which its state is stopped first"
            )
    for id_, rule in new.rules.items():
        for sid in sorted(removed.intersection(list_named_services(rule))):
            with locate("rules", id_):
                raise NotFoundError(f"there is no service {sid}")
