"""Exports the configuration as a cluster file, and applies such a file."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.api import cluster_goals, goals, service_goals
from hacore.admin.api.arguments import (
    get_configured,
    get_managed,
    require_node,
)
from hacore.admin.api.cluster_file import ClusterFile, merge_rules, parse_tables, read_tables
from hacore.admin.api.cluster_settings import export_settings, list_settings, merge_settings
from hacore.admin.api.configuration import Configuration, Draft, read_valid
from hacore.admin.api.control import follow
from hacore.admin.api.disk_removals import record_disk_removals
from hacore.admin.api.file_keys import FILE_KEYS, read_table
from hacore.admin.api.file_text import FileText, Mistakes, format_key, render_entries
from hacore.admin.api.file_words import NEEDS, drop_empty_tables, drop_own_rules, mask_entry, select_every_node
from hacore.admin.api.limits import read_limited_tables
from hacore.admin.api.service_edits import CHECK_TIMEOUT_S, allow_another_stop
from hacore.admin.api.service_options import update_version
from hacore.admin.api.store_access import StoreConnection
from hacore.admin.api.write_path import (
    Applied,
    conclude,
    is_outdated,
    warn_of_services,
    withdraw_lacking,
    write_configuration,
)
from hacore.admin.explain.request_findings import warn_of_other_nodes
from hacore.core.documents.manager_status import status_of
from hacore.core.documents.names import join_names
from hacore.core.documents.node_reports import sizes_of
from hacore.core.documents.redaction import find_masks
from hacore.core.documents.resources import SERVICE_SETTINGS, Resource
from hacore.core.documents.rule_edits import drop_services, keep_nodes, list_named_nodes, list_named_services
from hacore.core.documents.rules import Rule, StartOrder
from hacore.core.documents.secret_masks import mask_secrets
from hacore.core.documents.stored_format import convert_snapshot
from hacore.core.errors import OperationFailedError, RefusedError, WaitTimeoutError
from hacore.core.protocol.requests import JSON

_SERVICE_FIELDS = (*SERVICE_SETTINGS, "config", "health", "member_health", "holds")
"""The fields of a Resource that a file determines. Its ``node`` counts only when the service is added."""


class Export(Struct, frozen=True):
    """A cluster file, and the reasons why it could not be applied to an empty cluster as it is."""

    text: str
    tables: dict[str, JSON]
    """The same content, as ``--json`` prints it."""
    warnings: tuple[str, ...]


class _MergeOptions(Struct, frozen=True):
    """How a file is put into the configuration: see :meth:`FileEditor.apply`."""

    prune: bool
    restart: bool
    allow_disk_removal: bool
    with_state: Collection[str]
    """The services whose tables have the key ``state``."""


class FileEditor(StoreConnection):
    """The methods of ``Cluster`` for cluster files."""

    def export(self, sid: str | None = None, *, secrets: bool = False) -> Export:
        """Return the configuration as a cluster file; with ``sid``, only that service and the rules that name it.

        Without ``secrets``, passwords and environment variables are masked.

        Raises RefusedError while a part of the configuration is invalid, because the file would lack it.
        """
        seen = read_valid(self)
        stored = Configuration(convert_snapshot(seen))  # a file of an older format might not be accepted again
        tables = _export_tables(self.directory, stored)
        if not secrets:
            tables = _mask_tables(tables)
        tables = {"nodes": stored.nodes, **tables}
        if sid:
            get_configured(stored.services, sid)
            rules = {id_: it for id_, it in tables["rules"].items() if sid in list_named_services(stored.rules[id_])}
            service = tables["services"][sid]
            needed = {name: tables["every_node"][name] for name in service.get(NEEDS, ())}
            tables = {"every_node": needed, "services": {sid: service}, "rules": rules}
        elif any(service.memory for service in stored.services.values()):
            sizes = {node: size.maxmem >> 20 for node, size in sizes_of(seen, {}).nodes.items() if node in stored.nodes}
            tables["node_memory"] = {node: f"{it}M" if it % 1024 else f"{it >> 10}G" for node, it in sizes.items()}
        try:
            text = "\n\n".join("\n".join(lines) for _, lines in render_entries(tables)) + "\n"
        except TypeError:
            raise RefusedError("a value is null, which TOML lacks; `hacore cluster document` shows it") from None
        warnings = [f"{format_key(key)} is masked; to show it, add --secrets" for key in find_masks(tables)]
        warnings += (
            f"rule {id_} names {name}, which does not exist; remove that from the file"
            for id_, rule in stored.rules.items()
            for name in _list_unknown_names(stored, rule)
        )
        return Export(text, tables, tuple(warnings))

    def apply(
        self,
        path: Path,
        *,
        prune: bool = False,
        stop: bool = False,
        restart: bool = False,
        allow_disk_removal: bool = False,
        timeout_s: float | None = None,
        dry_run: bool = False,
    ) -> Applied:
        """Make the configuration agree with a cluster file, in one transaction. The path ``-`` is stdin.

        What the file does not name remains; with ``prune`` it is removed, or gets its default. With ``stop``, the
        pruned services are stopped before that, and the method waits for this like ``Operation.wait``. With
        ``restart``, running services are restarted if a change needs that. A service whose table has no ``state`` keeps
        its stored one. A service loses a disk only with ``allow_disk_removal``.

        Done when the services of the file are in their requested states and have passed their health checks, and a new
        timing is used. Raises an error that is both InvalidInputError and RefusedError, with all mistakes and their
        lines. These include the changes that ``add``, ``change`` or ``remove`` would refuse.
        """
        source = FileText.read(path)
        first = read_valid(self)  # an unreadable service would count as new, and could be started a second time
        with Mistakes(source) as mistakes:
            tables = read_limited_tables(source, Configuration(first))
            file = parse_tables(tables, mistakes)
            options = _MergeOptions(prune, restart, allow_disk_removal, _list_with_state(tables))
            edit = partial(_merge_file, self.directory, file, mistakes, options)
            if stop or dry_run:  # no service is stopped for a file that has a mistake
                draft = write_configuration(self, partial(edit, may_run=stop), dry_run=True, mistakes=mistakes)
            if dry_run:
                return _conclude_file(self, file, draft)
            pruned = _list_running_pruned(draft) if stop else []
            _stop_pruned(self, pruned, timeout_s)
            follow(self, partial(service_goals.finish_removals, file.services), CHECK_TIMEOUT_S)  # as in `add`
            draft = write_configuration(self, edit, mistakes=mistakes)
        _confirm_new_services(self, draft)
        applied = _conclude_file(self, file, draft)
        return replace(applied, _draft=Draft(first, draft.result)) if pruned else applied  # it shows both steps

    def apply_edits(
        self,
        original: Path,
        edited: Path,
        *,
        restart: bool = False,
        allow_disk_removal: bool = False,
        dry_run: bool = False,
    ) -> Applied:
        """Apply the differences between two cluster files: the text of ``export()``, and an edited copy.

        Other changes since the export remain, and so do the secrets whose masks are in their places. Done when the
        changed services are in their requested states. Raises like ``apply`` with ``prune``, and RefusedError if an
        edited key was also changed in the cluster.
        """
        source = FileText.read(edited)
        mistakes = Mistakes(source)
        before = read_tables(FileText.read(original))
        after = read_table(read_limited_tables(source, Configuration(read_valid(self))), FILE_KEYS, mistakes)
        files: list[ClusterFile] = []

        def merge(new: Draft) -> None:
            new.rules = keep_nodes(new.rules, new.nodes)  # as in the export
            stored = _export_tables(self.directory, new)
            merged = merge_tables(before, after, stored)
            changed = {sid: entry for sid, entry in merged["services"].items() if entry != stored["services"].get(sid)}
            files.append(parse_tables({**merged, "services": changed}, mistakes))
            spared = merged["services"].keys() - changed.keys()
            options = _MergeOptions(True, restart, allow_disk_removal, _list_with_state(merged))
            _merge_file(self.directory, files[-1], mistakes, options, new, spared=spared)

        with mistakes:
            draft = write_configuration(self, merge, dry_run=dry_run, mistakes=mistakes)
        if not dry_run:
            _confirm_new_services(self, draft)
        return _conclude_file(self, files[-1], draft)


def _mask_tables(tables: Mapping[str, JSON]) -> dict[str, JSON]:
    """Return a result of ``to_tables`` without passwords and environment variables."""
    # Only within the entries, because a service, a rule or a node may be named like a secret.
    return {
        **tables,
        "every_node": {name: mask_entry(entry) for name, entry in tables["every_node"].items()},
        "services": {sid: mask_entry(service) for sid, service in tables["services"].items()},
        "rules": {id_: mask_entry(rule) for id_, rule in tables["rules"].items()},
        "fence_devices": {node: mask_secrets(devices) for node, devices in tables["fence_devices"].items()},
    }


def _export_tables(directory: Path, configuration: Configuration) -> dict[str, JSON]:
    """Return the tables without the fence devices of removed nodes, because a file can name only members."""
    tables = configuration.to_tables()
    for service in tables["services"].values():  # without the key, `apply` would leave another state as it is
        service.setdefault("state", "started")
    devices = {node: entry for node, entry in tables["fence_devices"].items() if node in configuration.nodes}
    return tables | {"settings": export_settings(directory, configuration.settings), "fence_devices": devices}


def _list_with_state(tables: Mapping[str, JSON]) -> list[str]:
    """Return the services of a file that have the key ``state``. The tables may have mistakes."""
    services = tables.get("services")
    if not isinstance(services, dict):
        return []
    return [sid for sid, table in services.items() if isinstance(table, dict) and "state" in table]


def _list_unknown_names(configuration: Configuration, rule: Rule) -> list[str]:
    """Return the services and nodes that the rule names, and that do not exist."""
    nodes = set(list_named_nodes(rule))
    services = set(list_named_services(rule))
    return sorted(services.difference(configuration.services) | nodes.difference(configuration.nodes))


def _list_running_pruned(draft: Draft) -> list[str]:
    """Return the removed services that may be running."""
    records = status_of(draft.snapshot).services
    removed = draft.old.services.keys() - draft.services
    return [sid for sid in sorted(removed & records.keys()) if records[sid].state != "stopped"]


def _stop_pruned(cluster: StoreConnection, sids: Sequence[str], timeout_s: float | None) -> None:
    """Stop the services that are about to be removed. Raises like ``Operation.wait``."""

    def request_stops(new: Draft) -> None:
        for sid in sids:
            new.services[sid] = replace(get_managed(new.snapshot, sid), state="disabled")
        # The services that stay must not stop with these. Among themselves, these still stop in their order.
        shared = {
            id_: rule
            for id_, rule in new.rules.items()
            if isinstance(rule, StartOrder) and not {*rule.resources} <= {*sids}
        }
        new.rules = {id_: rule for id_, rule in new.rules.items() if id_ not in shared} | drop_services(shared, sids)

    if not sids:
        return
    cluster.on_progress(f"stopping {join_names(sids)}")
    for sid in sids:
        allow_another_stop(cluster, sid)
    try:
        conclude(cluster, write_configuration(cluster, request_stops), sids).wait(timeout_s)
    except (OperationFailedError, WaitTimeoutError) as problem:
        advice = "The file was not applied; after the stop, repeat this command."
        raise type(problem)(f"{str(problem).removesuffix('.')}. {advice}") from None


def _confirm_new_services(cluster: StoreConnection, draft: Draft) -> None:
    """Wait for the first probes of the new services with holds, and take those back that run without them."""
    added = [sid for sid in draft.newly_managed if draft.services[sid].holds and sid not in draft.old.services]
    if added:
        follow(cluster, partial(service_goals.answer_first_probes, added), CHECK_TIMEOUT_S)
        try:
            withdraw_lacking(cluster, added)
        except RefusedError as problem:
            raise RefusedError(f"{problem}; the other changes were made") from None


def _conclude_file(cluster: StoreConnection, file: ClusterFile, draft: Draft) -> Applied:
    awaited: list[goals.Goal] = []
    for sid in file.services:
        written = draft.services[sid]
        if written.state != "ignored":
            awaited.append(partial(service_goals.admit_definition, sid, written))
    if draft.settings.timing != draft.old.settings.timing:
        awaited.append(cluster_goals.use_timing)
    moved = _list_moved(draft) if draft.rules != draft.old.rules else []
    awaited.append(partial(service_goals.begin_moves, draft.before, moved))
    awaited.append(partial(service_goals.pass_node_checks, [*select_every_node(file.rules)]))
    draft.warnings += tuple(warn_of_other_nodes(file.nodes, draft.nodes))
    warn_of_services(draft, file.services)
    applied = conclude(cluster, draft, [*file.services, *moved], *awaited, checked=file.services)
    return replace(applied, _starts_services=True) if moved else applied


def _list_moved(draft: Draft) -> list[str]:
    """Return the running services that the master is going to move because of the change."""
    before, nodes = draft.before, draft.plan.nodes
    kept = (sid for sid, resource in draft.services.items() if resource.state == "started" and before.is_running(sid))
    return [sid for sid in kept if sid in nodes and nodes[sid] != before.services[sid].node]


def _merge_file(
    directory: Path,
    file: ClusterFile,
    mistakes: Mistakes,
    options: _MergeOptions,
    new: Draft,
    *,
    spared: Collection[str] = (),
    may_run: bool = False,
) -> None:
    """Put the entries of the file into the configuration. The services in ``spared`` are not pruned.

    ``may_run`` is for a preview in which the pruned services are not stopped yet.
    """
    old, changes = new.old, file.settings
    if options.prune:
        others = drop_own_rules(old.rules, spared)
        new.rules = {id_: rule for id_, rule in old.rules.items() if id_ not in others}
        new.services = {sid: resource for sid, resource in old.services.items() if sid in spared}
        new.set_fence_devices({node: [] for node in old.nodes})  # those of removed nodes watch lost machines
        changes = dict.fromkeys(list_settings(old.settings)) | changes
    for sid, wanted in file.services.items():
        if wanted.node:
            with mistakes.at("services", sid, "node"):
                require_node(new.snapshot, wanted.node)
        resource = wanted
        if stored := old.services.get(sid):
            is_read = ("services", sid) not in mistakes.unread
            if is_read and sid not in options.with_state:  # an operator may have stopped it for a repair
                resource = replace(resource, state=stored.state)
            resource = _merge_service(stored, resource)
            with mistakes.at("services", sid):
                resource = update_version(new.before, sid, stored, resource, restart=options.restart)
        if options.restart and is_outdated(new.before, sid, resource):  # also by an earlier change
            resource = replace(resource, restart_version=resource.version)
        new.services[sid] = resource
    new.rules = merge_rules(file, drop_own_rules(new.rules, file.services), old.rules, new.services, mistakes)
    if not options.allow_disk_removal:
        unrefused = [sid for sid in new.services if "" not in mistakes.list_wrong_keys("services", sid)]
        record_disk_removals(new, unrefused, mistakes)
    new.settings = merge_settings(directory, new.settings, changes)
    new.set_fence_devices(file.fence_devices)
    _check_pruned(new, mistakes, may_run=may_run)


def _merge_service(old: Resource, wanted: Resource) -> Resource:
    new = replace(old, **{key: getattr(wanted, key) for key in _SERVICE_FIELDS})
    # A file cannot tell these apart, so they are no changes.
    if (old.state, new.state) == ("disabled", "stopped"):
        new = replace(new, state=old.state)
    if drop_empty_tables(old.config) == drop_empty_tables(new.config):
        new = replace(new, config=old.config)
    if old.state == "ignored" and new.state != "ignored" and wanted.node:  # it comes under management, like a new one
        new = replace(new, node=wanted.node)
    return new


def _check_pruned(new: Draft, mistakes: Mistakes, *, may_run: bool) -> None:
    """Record the removed services that may run, or that an unchanged rule names."""
    removed, records = new.old.services.keys() - new.services, status_of(new.snapshot).services
    if not may_run:
        for sid in _list_running_pruned(new):
            mistakes.add(
                f"{sid} is not in the file, and may be running on {records[sid].node}; nothing was changed; run "
                f"`hacore remove {sid} --stop`, or `hacore apply FILE --prune --stop`"
            )
    for id_, rule in new.rules.items():
        if rule == new.old.rules.get(id_):
            for sid in sorted(removed.intersection(list_named_services(rule))):
                mistakes.add(f"there is no service {sid}", "rules", id_)


def merge_tables(
    original: Mapping[str, JSON], edited: Mapping[str, JSON], stored: Mapping[str, JSON]
) -> dict[str, JSON]:
    """Return the ``stored`` tables with the changes from ``original``, an earlier masked export, to ``edited``.

    A mask that is still in its place gets the stored value. Raises RefusedError if both sides have changed a key.
    """
    masked, merged = _mask_tables(stored), dict(edited)
    for section in stored:
        versions = (tables.get(section, {}) for tables in (original, edited, masked, stored))
        merged[section] = _merge((section,), *versions)
    return merged


def _merge(place: tuple[str, ...], original: JSON, edited: JSON, masked: JSON, stored: JSON) -> JSON:
    """Merge the versions of one value. None stands for a missing key."""
    if edited in (original, masked):
        return stored
    versions = (original, edited, masked, stored)
    if all(isinstance(version, dict) for version in versions):
        merged = {key: _merge((*place, key), *(it.get(key) for it in versions)) for key in stored | edited}
        return {key: value for key, value in merged.items() if value is not None}
    if masked != original:
        change = "removed" if masked is None else f"set to {json.dumps(masked)}"
        raise RefusedError(
            f"{format_key(place)} was {change} while you were editing; nothing was changed; do the same in your "
            f"text, and change it afterwards"
        )
    if not all(isinstance(version, list) for version in versions):
        return edited
    if len(edited) == len(stored) == 1:
        return [_merge(place, *(version[0] for version in versions))]
    # By position, a fence device could get the password of another one.
    return [stored[masked.index(item)] if masked.count(item) == 1 else item for item in edited]
