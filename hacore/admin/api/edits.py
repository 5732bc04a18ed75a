"""The methods of ``Cluster`` that change its configuration. Each is an edit for ``write_configuration``.

With ``dry_run``, a method makes the same checks and returns the same result, but changes nothing.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Literal

import msgspec
from msgspec.structs import replace

from hacore.admin.api import goals
from hacore.admin.api.arguments import get_configured, get_managed, refuse_group_member, require_member
from hacore.admin.api.cluster_file import (
    SERVICE_KEYS,
    ClusterFile,
    Difference,
    check_setting,
    group_levels,
    locate,
    merge_tables,
    parse_tables,
    read_cluster_file,
    read_tables,
)
from hacore.admin.api.configuration import (
    Configuration,
    Revision,
    ServiceOptions,
    apply_options,
    changed_start_settings,
    check_rules_are_followed,
    count_change,
    list_newly_managed,
    read_valid,
    restore_configuration,
    write_configuration,
)
from hacore.admin.api.control import Operation, follow
from hacore.admin.api.group_options import add_group_members
from hacore.admin.api.node_queries import get_levels
from hacore.admin.api.store_access import StoreConnection, describe_service, read
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.conditions import Condition, WarningCode, find_conditions
from hacore.admin.explain.request_conditions import find_request_warnings, warn_of_other_nodes
from hacore.core.documents.checks import get_part_id
from hacore.core.documents.node_reports import reports_on_new_service
from hacore.core.documents.redaction import is_secret
from hacore.core.documents.rules import Rule, drop_services, list_named_services
from hacore.core.documents.schema import (
    FenceDevice,
    Resource,
    Secret,
    Settings,
    check_node,
    check_sid,
    dump,
    status_of,
)
from hacore.core.documents.unowned import add_dismissals, unowned_of
from hacore.core.errors import ArgumentError, InvalidInputError, NotFoundError, RefusedError, WaitTimeoutError
from hacore.core.evidence.detached_parts import assign_roles
from hacore.core.manager.admission import apply_admitted
from hacore.core.manager.dry_run import UNSTABLE_STATES, Plan, check_stable
from hacore.core.protocol.requests import JSON, Snapshot
from hacore.linux.clock import time_of_day_s
from hacore.node.config.machine import load_config

CHECK_TIMEOUT_S = 10.0
"""How long ``add`` waits by default for the reports of the other nodes."""
MAX_FIRST_START_WAIT_S = 5.0
"""How long ``add`` waits for the start of a service, after which its node can examine it."""
REMOVE_MARGIN_S = 30.0
"""How long ``remove`` waits in addition to the service's stop timeout: master and LRM act in rounds."""
RESTARTABLE_STATES = frozenset({"started", "freeze"})
"""States in which a service runs, and in which a requested restart is carried out."""
ADMISSION_TIMEOUT_S = 30.0
"""How long ``change`` waits for the master to admit a configuration that the other nodes must search for."""
OVERRIDE_ADVICE = "if you are sure that it runs on no other node, add --no-check"
START_REFUSALS = frozenset({WarningCode.SERVICE_ERROR, WarningCode.STOP_FAILED, WarningCode.SHUT_DOWN})
"""The conditions under which the requested state started would not start a service."""


@dataclass(frozen=True, kw_only=True)
class Applied(Operation):
    """A change of the configuration that was written, or would be after a dry run."""

    _revision: Revision = field(repr=False)

    @property
    def differences(self) -> tuple[Difference, ...]:
        """The added, changed and removed entries, as in a cluster file."""
        return self._revision.differences

    @property
    def plan(self) -> Plan:
        """What the master does because of the change."""
        return self._revision.plan

    @property
    def restarts(self) -> tuple[str, ...]:
        """The running services that are restarted."""
        view = ClusterView(self._revision.snapshot, time_of_day_s())
        old, new = self._revision.old.services, self._revision.new.services
        requested = (sid for sid in new if sid in old and new[sid].restart_version > old[sid].restart_version)
        return tuple(sid for sid in requested if _is_outdated(view, sid, new[sid]))

    @property
    def is_changed(self) -> bool:
        """Whether anything was written, or would be after a dry run."""
        return bool(self.differences or self.restarts)


@dataclass(frozen=True, kw_only=True)
class Addition(Applied):
    """A new service. ``wait`` returns when the service is in its requested state."""

    sid: str
    """With ``ips`` or ``disks``, that of the group."""
    members: tuple[str, ...]
    node: str
    requested_state: str


def _conclude(
    cluster: StoreConnection, revision: Revision, *awaited: goals.Goal, warnings: Iterable[Condition] = ()
) -> Applied:
    """Return the result of a change that is done when these goals are reached."""
    return Applied(cluster, partial(goals.reach_all, awaited), (*revision.warnings, *warnings), _revision=revision)


def _conclude_service(cluster: StoreConnection, revision: Revision, sid: str) -> Applied:
    """Return the result of a change that is done when the service is in its requested state."""
    goal = partial(goals.reach_state, sid, revision.new.services[sid].state)
    return _conclude(cluster, revision, goal, warnings=_warn_of_services(revision, [sid]))


# -------------------------------------------------------------------------------------------------- a cluster file


def apply(
    cluster: StoreConnection, path: Path, *, prune: bool = False, restart: bool = False, dry_run: bool = False
) -> Applied:
    """Make the configuration agree with a cluster file, in one transaction.

    What the file does not name remains; with ``prune`` it is removed, or gets its default. With ``restart``, running
    services are restarted if a change needs that. Done when the services of the file are in their requested states, and
    a new timing is used. Raises InvalidInputError with the place of a mistake, and RefusedError for a change that
    ``add``, ``change`` or ``remove`` would refuse.
    """
    file = read_cluster_file(path)
    # An unreadable service would count as new, and could be placed on another node than the one that runs it.
    read_valid(cluster)
    edit = partial(_merge_file, cluster.directory, file, prune=prune, restart=restart)
    return _conclude_file(cluster, file, write_configuration(cluster, edit, dry_run=dry_run, locate=locate))


def apply_edits(
    cluster: StoreConnection, original: Path, edited: Path, *, restart: bool = False, dry_run: bool = False
) -> Applied:
    """Apply the differences between two cluster files: the text of ``export()``, and an edited copy.

    Other changes since the export remain, and so do the secrets whose masks are in their places. Done when the changed
    services are in their requested states. Raises like ``apply`` with ``prune``, and RefusedError if an edited key was
    also changed in the cluster.
    """
    before, after = read_tables(original), read_tables(edited)
    read_valid(cluster)
    files: list[ClusterFile] = []

    def merge(snapshot: Snapshot, old: Configuration) -> Configuration:
        stored = old.to_tables()
        merged = merge_tables(before, after, stored)
        changed = {sid: entry for sid, entry in merged["services"].items() if entry != stored["services"].get(sid)}
        files.append(parse_tables({**merged, "services": changed}))
        spared = merged["services"].keys() - changed.keys()
        return _merge_file(cluster.directory, files[-1], snapshot, old, prune=True, restart=restart, spared=spared)

    revision = write_configuration(cluster, merge, dry_run=dry_run, locate=locate)
    return _conclude_file(cluster, files[-1], revision)


def _conclude_file(cluster: StoreConnection, file: ClusterFile, revision: Revision) -> Applied:
    awaited: list[goals.Goal] = []
    for sid in file.services:
        written = revision.new.services[sid]
        if written.state != "ignored":
            awaited += partial(goals.admit_definition, sid, written), partial(goals.search_other_nodes, sid)
        awaited.append(partial(goals.reach_state, sid, written.state))
    if revision.new.settings.timing != revision.old.settings.timing:
        awaited.append(goals.use_timing)
    warnings = (*warn_of_other_nodes(file.nodes, revision.new.nodes), *_warn_of_services(revision, file.services))
    return _conclude(cluster, revision, *awaited, warnings=warnings)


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
        stored_names = [name for name in dump(old.settings) if name not in {"timing", "fencing"}]
        stored_names += [f"timing.{name}" for name in old.settings.timing]
        changes = dict.fromkeys(stored_names) | changes
    services, view = dict(kept.services), ClusterView(snapshot, time_of_day_s())
    for sid, wanted in file.services.items():
        resource = _merge_service(old.services[sid], wanted, restart=restart) if sid in old.services else wanted
        if restart and _is_outdated(view, sid, resource):  # also by an earlier change
            resource = replace(resource, restart_version=resource.version)
        services[sid] = resource
    new = Configuration(
        _merge_settings(directory, kept.settings, changes), services, kept.rules | file.rules, old.nodes
    )
    check_file(snapshot, file, new)
    return new.with_fence_devices({node: group_levels(devices) for node, devices in file.fence_devices.items()})


def _merge_service(old: Resource, wanted: Resource, *, restart: bool) -> Resource:
    new = replace(old, **{key: getattr(wanted, key) for key in SERVICE_KEYS})
    if old.state == "ignored" and new.state != "ignored" and wanted.node:  # it comes under management, like a new one
        new = replace(new, node=wanted.node)
    return _update_version(old, new, restart=restart)


def _update_version(old: Resource, new: Resource, *, restart: bool) -> Resource:
    """Return ``new``, with the next version if a changed setting takes effect only at a start."""
    if not changed_start_settings(old.config, new.config):
        return new
    new = count_change(new, restart=restart)
    added = old.added_versions | {part: new.version for part in new.part_ids() if part not in old.part_ids()}
    return replace(new, added_versions={part: added[part] for part in new.part_ids() if part in added})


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


def _is_outdated(view: ClusterView, sid: str, resource: Resource) -> bool:
    """Whether the service should run, and runs with an older version than this one."""
    record = view.manager.services.get(sid) if resource.state == "started" and resource.version else None
    if record is None or not record.running or record.state not in RESTARTABLE_STATES:
        return False
    return view.get_started_version(sid) < resource.version


def _warn_of_services(revision: Revision, sids: Iterable[str]) -> tuple[Condition, ...]:
    """Return the conditions of these services that matter after the change."""
    old, new = revision.old.services, revision.new.services
    advice: dict[str, list[WarningCode]] = {sid: [] for sid in sids}
    newly_managed, before = set(list_newly_managed(revision)), ClusterView(revision.snapshot, time_of_day_s())
    redefined = {sid for sid in advice if sid in old and new[sid].config != old[sid].config}
    for sid, codes in advice.items():
        if sid in newly_managed or (sid in redefined and _is_search_needed(before, sid, new[sid])):
            codes.append(WarningCode.NODES_UNCHECKED)
    return find_request_warnings(ClusterView(revision.result, time_of_day_s()), advice, redefined)


def _is_search_needed(view: ClusterView, sid: str, new: Resource) -> bool:
    """Whether the master lets the other nodes search for this definition of a service that it manages already."""
    if new.state == "ignored" or sid not in view.manager.services:
        return False
    in_effect = _get_admitted(view, sid).config
    if in_effect == new.config:
        return False
    return not describe_service(sid, in_effect).includes(describe_service(sid, new.config))


def _get_admitted(view: ClusterView, sid: str) -> Resource:
    entry = view.admitted.get(sid)
    return apply_admitted({sid: view.resources[sid]}, {sid: entry} if entry else {})[sid]


# ------------------------------------------------------------------------------------------------ adding a service


def add(
    cluster: StoreConnection,
    sid: str,
    node: str | None = None,
    *,
    ips: Sequence[str] = (),
    disks: Sequence[str] = (),
    check_timeout_s: float = CHECK_TIMEOUT_S,
    dry_run: bool = False,
    **options: Any,
) -> Addition:
    """Put a service, such as ``proc:web``, under management. ``node`` is where it runs now, or is started.

    By default, the node is chosen as for a recovery. Waits up to ``check_timeout_s`` for the other nodes to report
    that the service does not run there; a dry run does not ask them. Raises RefusedError if the service exists, runs on
    another node, or would use the same unit, address or disk as another.

    ``ips`` (``ADDRESS/PREFIX``) and ``disks`` (``DEVICE:/DIRECTORY``) put the service into a group with these.
    """
    if ips or disks:
        sid, options = add_group_members(check_sid(sid), options, ips, disks)
    wanted = apply_options(Resource("" if node is None else check_node(node)), options)
    revision = write_configuration(cluster, partial(insert_service, check_sid(sid), wanted), dry_run=dry_run)
    added, warnings = revision.new.services[sid], revision.warnings
    if dry_run:
        warnings += _warn_of_services(revision, [sid])
    else:
        _await_adoption(cluster, sid, revision, check_timeout_s)
        warnings += _warn_of_new_service(read(cluster.store), sid)
    return Addition(
        cluster,
        partial(goals.reach_state, sid, added.state),
        warnings,
        _revision=revision,
        sid=sid,
        members=tuple(added.part_ids()),
        node=added.node,
        requested_state=added.state,
    )


def insert_service(sid: str, resource: Resource, _: Snapshot, old: Configuration) -> Configuration:
    """Return the configuration with a new service. Raises RefusedError if it exists."""
    if sid in old.services:
        raise RefusedError(f"{sid} already exists; change it with `hacore set {sid}`")
    return old.with_service(sid, resource)


def _await_adoption(cluster: StoreConnection, sid: str, revision: Revision, timeout_s: float) -> None:
    """Wait until the nodes have searched for a new service, and a new unit has been started."""

    def mark_outdated(_: Snapshot, old: Configuration) -> Configuration:
        return old.with_service(sid, count_change(get_configured(old.services, sid), restart=False))

    is_managed = revision.new.services[sid].state != "ignored"
    if is_managed and not follow(_silence(cluster), partial(goals.search_other_nodes, sid), timeout_s).done:
        _withdraw_if_running(cluster, sid)
    if any(warning.code == WarningCode.RESTART_NEEDED for warning in revision.warnings):
        write_configuration(cluster, mark_outdated)  # only now, because the LRM adopts a service at its current version
    follow(cluster, partial(goals.finish_first_start, sid), min(timeout_s, MAX_FIRST_START_WAIT_S))


def _silence(cluster: StoreConnection) -> StoreConnection:
    """Return the same connection, but without reports of progress."""
    return StoreConnection(cluster.directory, cluster.store)


def _withdraw_if_running(cluster: StoreConnection, sid: str) -> None:
    """Remove a service that was just added and runs on another node, and raise RefusedError."""

    def list_running(snapshot: Snapshot) -> list[str]:
        reports = reports_on_new_service(snapshot, status_of(snapshot), sid)
        return [node for node, report in reports.items() if report == "running"]

    def withdraw(snapshot: Snapshot, old: Configuration) -> Configuration:
        return old.without_service(sid) if list_running(snapshot) else old

    if running := list_running(restore_configuration(cluster, withdraw)):
        raise RefusedError(
            f"{sid} already runs on {', '.join(running)}, so it was not added; stop it there, with all its "
            f"processes, or add it with --node {running[0]} if no other service manages it"
        )


def _warn_of_new_service(snapshot: Snapshot, sid: str) -> tuple[Condition, ...]:
    advice = [WarningCode.NOT_MONITORED]
    if sid in status_of(snapshot).services:
        advice.append(WarningCode.NODES_UNCHECKED)
    return find_request_warnings(ClusterView(snapshot, time_of_day_s()), {sid: advice})


# ---------------------------------------------------------------------------------------------- changing a service


def change(
    cluster: StoreConnection,
    sid: str,
    *,
    restart: bool = False,
    skip_search: bool = False,
    dry_run: bool = False,
    **options: Any,
) -> Applied:
    """Change the configuration of a service, as ``hacore set`` does. Options that are not given keep their values.

    With ``restart``, the service is restarted if a changed setting needs that. Raises RefusedError if another service
    uses the new unit, address or disk, or, unless the other nodes report that it is absent there. With ``skip_search``,
    and in a dry run, they are not asked.
    """
    edit = partial(_change_service, sid, options, restart=restart, skip_search=skip_search)

    def is_awaited(snapshot: Snapshot) -> bool:
        return not (skip_search or dry_run) and _needs_admission(snapshot, sid, options)

    def edit_first(snapshot: Snapshot, old: Configuration) -> Configuration:
        new = edit(snapshot, old)
        if not is_awaited(snapshot):
            return new
        # The master holds back only the definition. Other options, such as the state, would act before a refusal.
        return old.with_service(sid, _copy_definition(new.services[sid], old.services[sid]))

    revision = write_configuration(cluster, edit_first, dry_run=dry_run)
    if is_awaited(revision.snapshot):
        _await_admission(cluster, sid, revision)
        complete = write_configuration(cluster, edit).new.services[sid]
        revision = Revision(
            revision.snapshot, revision.old, revision.old.with_service(sid, complete), revision.warnings
        )
    return _conclude_service(cluster, revision, sid)


def _change_service(
    sid: str, options: ServiceOptions, snapshot: Snapshot, old: Configuration, *, restart: bool, skip_search: bool
) -> Configuration:
    current = get_configured(old.services, sid)
    new = _update_version(current, apply_options(current, options), restart=restart)
    if skip_search and _needs_admission(snapshot, sid, options):
        new = replace(new, searched_version=new.version)
    return old.with_service(sid, new)


def _needs_admission(snapshot: Snapshot, sid: str, options: ServiceOptions) -> bool:
    """Whether the options ask for a definition for which the other nodes must search."""
    view = ClusterView(snapshot, time_of_day_s())
    stored, admitted = view.resources[sid], _get_admitted(view, sid)
    new = apply_options(stored, options)
    # Another writer may have stored the same definition, which is still held back and may yet be undone.
    is_asked = new.config != stored.config or apply_options(admitted, options).config != admitted.config
    return is_asked and _is_search_needed(view, sid, new)


def _copy_definition(source: Resource, target: Resource) -> Resource:
    """Return ``target`` with the fields of ``source`` that the master admits."""
    fields = ("config", "version", "restart_version", "added_versions")
    return replace(target, **{name: getattr(source, name) for name in fields})


def _await_admission(cluster: StoreConnection, sid: str, revision: Revision) -> None:
    """Return when the master has admitted the service's new definition. Otherwise undo it, and raise RefusedError.

    No LRM reads a definition before its admission. So if the caller is killed, the change only stays held back.
    """
    previous, written = revision.old.services[sid], revision.new.services[sid]
    goal = partial(goals.admit_definition, sid, written)

    def check_progress(snapshot: Snapshot) -> goals.Progress:
        return goals.check_goal(goal, ClusterView(snapshot, time_of_day_s()))

    def undo(snapshot: Snapshot, old: Configuration) -> Configuration:
        current = old.services.get(sid)
        if current is None or current.config != written.config or check_progress(snapshot).done:
            return old
        if current.version != written.version:  # a restart was requested meanwhile
            return old.with_service(sid, replace(current, config=previous.config))
        return old.with_service(sid, _copy_definition(previous, current))

    try:
        follow(_silence(cluster), goal, ADMISSION_TIMEOUT_S)
    finally:  # also after Ctrl-C
        outcome = check_progress(restore_configuration(cluster, undo))
    if not outcome.done:
        raise RefusedError(f"{sid} was not changed: {outcome.text}; {OVERRIDE_ADVICE}")


def start(cluster: StoreConnection, sid: str, *, member: str | None = None, dry_run: bool = False) -> Applied:
    """Request the state started; done when the service runs. Raises RefusedError if nothing would start it.

    With ``member``, undo the stop of that member of a group instead.
    """
    for condition in find_conditions(ClusterView(read(cluster.store), time_of_day_s())):
        if condition.code in START_REFUSALS and condition.subject in {"", sid}:
            raise RefusedError(condition.text)
    if member is not None:
        return _request_member_state(cluster, sid, member, "started", dry_run=dry_run)
    return change(cluster, sid, state="started", dry_run=dry_run)


def _request_member_state(cluster: StoreConnection, sid: str, member: str, state: str, *, dry_run: bool) -> Applied:
    name = member.rpartition(":")[2]

    def request(snapshot: Snapshot, old: Configuration) -> Configuration:
        resource = get_managed(snapshot, sid)
        stopped = {*resource.stopped_members, name} if state == "stopped" else {*resource.stopped_members} - {name}
        new = replace(resource, stopped_members=sorted(stopped))
        if state == "started":
            _require_enabled(sid, new, name)
        return old.with_service(sid, new)

    revision = write_configuration(cluster, request, dry_run=dry_run)
    if state == "started" and revision.new.services[sid].state != "started":
        return _conclude(cluster, revision)  # it starts with its group
    return _conclude(cluster, revision, partial(goals.reach_member_state, sid, name, state))


def _require_enabled(sid: str, resource: Resource, name: str) -> None:
    """Raise InvalidInputError if the group has no such member, and RefusedError if a stop keeps the member down."""
    part = get_part_id(sid, resource, name)
    for stopped in resource.stopped_members:
        if part in assign_roles(resource.part_ids(), resource.optional_members, [stopped]).disabled:
            raise RefusedError(
                f"{part} cannot run while {stopped} is stopped; run `hacore start {sid} --member {stopped}`"
            )


def _count_member_restart(sid: str, resource: Resource, name: str) -> Resource:
    """Return the resource with a request to restart the member. Raises InvalidInputError and RefusedError."""
    _require_enabled(sid, resource, name)
    if not assign_roles(resource.part_ids(), resource.optional_members, [name]).disabled:
        raise RefusedError(f"{name} is the first required member, so all would restart; run `hacore restart {sid}`")
    restarts = resource.member_restarts
    return replace(resource, member_restarts={**restarts, name: restarts.get(name, 0) + 1})


def restart(cluster: StoreConnection, sid: str, *, member: str | None = None) -> Applied:
    """Stop a service and start it on its node, with its current configuration. Raises RefusedError unless it runs.

    With ``member``, restart only that member of a group, and the later ones unless it is optional.
    """
    name = None if member is None else member.rpartition(":")[2]

    def request_restart(snapshot: Snapshot, old: Configuration) -> Configuration:
        resource = get_managed(snapshot, sid)
        if resource.state != "started":
            raise RefusedError(
                f"{sid} is not running: its requested state is {resource.state}; start it with `hacore start {sid}`"
            )
        record = status_of(snapshot).services.get(sid)
        if record is None or record.state not in RESTARTABLE_STATES:
            state = record.state if record else "not managed yet"
            raise RefusedError(f"{sid} cannot be restarted now ({state}); see `hacore status`")
        if name is not None:
            return old.with_service(sid, _count_member_restart(sid, resource, name))
        return old.with_service(sid, count_change(resource, restart=True))

    revision = write_configuration(cluster, request_restart)
    if name is not None:
        return _conclude(cluster, revision, partial(goals.reach_member_state, sid, name, "started"))
    return _conclude_service(cluster, revision, sid)


def stop(cluster: StoreConnection, sid: str, *, member: str | None = None, dry_run: bool = False) -> Applied:
    """Request the state stopped; done when the service has ended. It is killed after its stop timeout.

    A service that is already requested to be stopped or disabled keeps that state. With ``member``, stop only that
    member of a group, and the later ones unless it is optional.
    """
    if member is not None:
        return _request_member_state(cluster, sid, member, "stopped", dry_run=dry_run)

    def request_stop(snapshot: Snapshot, old: Configuration) -> Configuration:
        resource = get_managed(snapshot, sid)
        return old.with_service(sid, replace(resource, state="stopped")) if resource.state == "started" else old

    revision = write_configuration(cluster, request_stop, dry_run=dry_run)
    return _conclude(cluster, revision, partial(goals.reach_state, sid, revision.new.services[sid].state))


def dismiss(cluster: StoreConnection, names: Sequence[str], *, dry_run: bool = False) -> list[str]:
    """Declare that side effects, such as ``mount:/backup``, belong to none of the services that are warned about them.

    Returns these services. Raises NotFoundError for a name that is in no warning.
    """

    def note(snapshot: Snapshot, old: Configuration) -> Configuration:
        unowned = unowned_of(snapshot)
        if unknown := {*names}.difference(*(found.names for found in unowned.values())):
            raise NotFoundError(f"no warning names {min(unknown)}; see `hacore status`")
        return old._replace(services=add_dismissals(old.services, unowned, names))

    revision = write_configuration(cluster, note, dry_run=dry_run)
    return sorted(sid for sid, resource in revision.new.services.items() if resource != revision.old.services[sid])


# ---------------------------------------------------------------------------------------------- removing a service


def remove(
    cluster: StoreConnection,
    sid: str,
    *,
    if_running: Literal["refuse", "stop", "leave"] = "refuse",
    timeout_s: float | None = None,
    dry_run: bool = False,
) -> Applied:
    """Take a service out of management and out of all rules. Rules that lose their meaning are removed.

    ``if_running="stop"`` disables the service and waits like ``Operation.wait``, by default for its stop timeout plus
    30 s. ``if_running="leave"`` leaves it running unguarded; if it is then added on another node, it may run twice.
    Raises RefusedError while it is being moved or recovered, or is frozen.
    """
    if if_running == "stop":
        _disable_and_wait(cluster, sid, timeout_s, dry_run=dry_run)
    may_run = if_running == "leave" or (if_running == "stop" and dry_run)

    def drop(snapshot: Snapshot, old: Configuration) -> Configuration:
        get_configured(old.services, sid)
        check_stable(snapshot, sid)
        record = status_of(snapshot).services.get(sid)
        if record and record.state != "stopped" and not may_run:
            raise RefusedError(
                f"{sid} may be running on {record.node} (state {record.state}); run `hacore remove {sid} --stop`, or "
                f"with --leave-running to leave it as it is"
            )
        return _drop_service(sid, old)

    return _conclude(cluster, write_configuration(cluster, drop, dry_run=dry_run))


def _drop_service(sid: str, old: Configuration) -> Configuration:
    return old.without_service(sid)._replace(rules=drop_services(old.rules, {sid}))


def _disable_and_wait(cluster: StoreConnection, sid: str, timeout_s: float | None, *, dry_run: bool) -> None:
    from hacore.services import stop_timeout_s

    def disable(snapshot: Snapshot, old: Configuration) -> Configuration:
        resource = get_configured(old.services, sid)
        if resource.state == "ignored":
            raise RefusedError(f"{sid} is not managed, so hacore does not stop it; remove it without --stop")
        check_stable(snapshot, sid, UNSTABLE_STATES - {"request_stop"})
        check_rules_are_followed(Revision(snapshot, old, _drop_service(sid, old)))  # a refusal must precede the stop
        return old.with_service(sid, replace(resource, state="disabled"))

    revision = write_configuration(cluster, disable, dry_run=dry_run)
    if dry_run or sid not in status_of(revision.snapshot).services:
        return
    if timeout_s is None:
        timeout_s = stop_timeout_s(sid, revision.new.services[sid].config) + REMOVE_MARGIN_S
    try:
        _conclude(cluster, revision, partial(goals.reach_state, sid, "disabled")).wait(timeout_s)
    except WaitTimeoutError as problem:
        raise WaitTimeoutError(f"{problem}; when it is stopped, run `hacore remove {sid}` again") from None


# ------------------------------------------------------------------------------- rules, settings and fence devices


def add_rule(cluster: StoreConnection, id_: str, rule: Rule, *, dry_run: bool = False) -> Applied:
    """Add a rule. Its services may be added later.

    Raises RefusedError if the id is in use, if the rule cannot be followed, or if it would switch off another rule.
    """

    def insert(_: Snapshot, old: Configuration) -> Configuration:
        if id_ in old.rules:
            raise RefusedError(f"rule {id_} already exists; remove it with `hacore rules remove {id_}`")
        return old.with_rules({id_: rule})

    return _conclude(cluster, write_configuration(cluster, insert, dry_run=dry_run))


def remove_rule(cluster: StoreConnection, id_: str, *, dry_run: bool = False) -> Applied:
    """Remove a rule. Raises NotFoundError."""

    def drop(_: Snapshot, old: Configuration) -> Configuration:
        if id_ not in old.rules:
            existing = ", ".join(sorted(old.rules)) or "none"
            raise NotFoundError(f"there is no rule {id_}; existing rules: {existing}")
        return old._replace(rules={name: rule for name, rule in old.rules.items() if name != id_})

    return _conclude(cluster, write_configuration(cluster, drop, dry_run=dry_run))


def change_settings(cluster: StoreConnection, changes: Mapping[str, JSON], *, dry_run: bool = False) -> Applied:
    """Change all of these settings, or none: ``{"scheduler": "static", "timing.round_s": 1}``. None is the default.

    Done when all nodes that are online use the new timing. Raises InvalidInputError for an invalid or unsafe value, and
    RefusedError for a timing that is too short for corosync's timeouts.
    """
    for name, value in changes.items():
        check_setting(name, value)

    def merge(_: Snapshot, old: Configuration) -> Configuration:
        return old._replace(settings=_merge_settings(cluster.directory, old.settings, changes))

    # A repeated command also waits for the timing, which the nodes may not use yet.
    awaited = [goals.use_timing] if any(name.startswith("timing.") for name in changes) else []
    return _conclude(cluster, write_configuration(cluster, merge, dry_run=dry_run), *awaited)


def _merge_settings(directory: Path, current: Settings, changes: Mapping[str, JSON]) -> Settings:
    """Return the settings with changes as for :func:`change_settings`. Raises InvalidInputError."""
    timing = {name.removeprefix("timing."): value for name, value in changes.items() if name.startswith("timing.")}
    store_defaults = load_config(directory).store.timing
    timing = {name: store_defaults.get(name) if value is None else value for name, value in timing.items()}
    plain = {name: value for name, value in changes.items() if not name.startswith("timing.")}
    merged = {**dump(current), **plain, "timing": _without_defaults({**current.timing, **timing})}
    try:
        return msgspec.convert(_without_defaults(merged), Settings)
    except msgspec.ValidationError as problem:
        raise InvalidInputError(str(problem)) from None


def _without_defaults(values: dict[str, JSON]) -> dict[str, JSON]:
    return {name: value for name, value in values.items() if value is not None}


def add_fence_device(
    cluster: StoreConnection,
    node: str,
    agent: str,
    parameters: Mapping[str, str | Secret],
    *,
    level: int | None = None,
) -> Applied:
    """Add a fence device for a node, as a new last level, or to an existing ``level``, counted from 1.

    A password must be a ``Secret``, which names a file on each node; otherwise this raises ArgumentError. Raises
    PowerError if the agent on this machine rejects the parameters, and RefusedError if the device is in use.
    """
    for name, value in parameters.items():
        if isinstance(value, str) and is_secret(name, value):
            raise ArgumentError(
                f"--set {name}: other users can read command lines; write the secret into a file on each node, and "
                f"pass --secret {name}=FILE"
            )
    device = FenceDevice(agent, dict(parameters))

    def insert(_: Snapshot, old: Configuration) -> Configuration:
        levels = [list(devices) for devices in old.settings.fencing.get(node, [])]
        if level is None or level == len(levels) + 1:
            levels.append([device])
        elif 1 <= level <= len(levels):
            levels[level - 1].append(device)
        else:
            raise NotFoundError(f"{node} has {len(levels)} levels; the next one is {len(levels) + 1}")
        return old.with_fence_devices({node: levels})

    return _conclude(cluster, write_configuration(cluster, insert))


def remove_fence_devices(cluster: StoreConnection, node: str, *, level: int | None = None) -> Applied:
    """Remove all fence devices of a node, or those of one level; later levels move up. Raises NotFoundError."""

    def drop(_: Snapshot, old: Configuration) -> Configuration:
        levels = get_levels(old.settings, node)
        if level is None:
            return old.with_fence_devices({node: []})
        if not 1 <= level <= len(levels):
            raise NotFoundError(f"{node} has no level {level}, only {len(levels)}")
        return old.with_fence_devices({node: levels[: level - 1] + levels[level:]})

    return _conclude(cluster, write_configuration(cluster, drop))
