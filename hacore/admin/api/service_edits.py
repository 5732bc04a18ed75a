"""Adds, changes, starts, stops and removes services. Each change is an edit for ``write_configuration``."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from typing import Any, Literal

import msgspec
from msgspec.structs import asdict, replace

from hacore.admin.api import goals, service_goals
from hacore.admin.api.arguments import (
    check_new_sid,
    get_configured,
    get_managed,
)
from hacore.admin.api.change_checks import check_rules_are_followed
from hacore.admin.api.check_advice import advise_health_checks
from hacore.admin.api.config_versions import forget_failed_starts
from hacore.admin.api.configuration import Draft
from hacore.admin.api.control import follow, read_view
from hacore.admin.api.disk_removals import refuse_disk_removals
from hacore.admin.api.file_text import Refusals
from hacore.admin.api.file_words import change_own_rules
from hacore.admin.api.service_options import (
    CHECK_OPTIONS,
    ServiceOptions,
    apply_options,
    check_option_types,
    count_change,
    update_version,
)
from hacore.admin.api.store_access import StoreConnection, read, update
from hacore.admin.api.write_path import (
    RESTARTABLE_STATES,
    Applied,
    Edit,
    conclude,
    get_admitted,
    is_search_needed,
    warn_of_services,
    withdraw_lacking,
    write_configuration,
)
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.findings import find_request_warnings, list_dismissible, list_findings
from hacore.admin.explain.vocabulary import STORED_SERVICE_WORDS
from hacore.core.documents.document_keys import DISMISSED
from hacore.core.documents.late_mounts import read_late_mounts
from hacore.core.documents.manager_status import status_of
from hacore.core.documents.names import check_node, check_sid, join_names
from hacore.core.documents.node_reports import reports_on_new_service
from hacore.core.documents.operator_documents import dismissed_of
from hacore.core.documents.resources import Resource, ServiceConfig, resources_of
from hacore.core.documents.secret_masks import mask_secrets
from hacore.core.documents.stored_format import list_outdated_nodes
from hacore.core.documents.unowned import add_dismissals, dismiss_autostarts, list_unowned_autostarts, unowned_of
from hacore.core.errors import NotFoundError, OperationFailedError, RefusedError, WaitTimeoutError
from hacore.core.findings.codes import Finding, WarningCode
from hacore.core.manager.dry_run import (
    UNSTABLE_STATES,
    check_stable,
)
from hacore.core.manager.standbys import select_failed_starts
from hacore.core.protocol import previous_release
from hacore.core.protocol.store_requests import Snapshot
from hacore.linux.clock import time_of_day_s

CHECK_TIMEOUT_S = 10.0
"""How long ``add`` waits by default for the reports of the other nodes."""
MAX_FIRST_START_WAIT_S = 5.0
"""How long ``add`` waits for the start of a service, after which its node can examine it."""
ADMISSION_TIMEOUT_S = 30.0
"""How long ``change`` waits for the master to admit a configuration that the other nodes must search for."""
DISMISSAL_FEATURE = "the dismissal of failed starts"
OVERRIDE_ADVICE = "if you are sure that it runs on no other node, add --no-check"
_DEFINITION_FIELDS = (
    "config",
    "version",
    "restart_version",
    "added_versions",
    "earlier_configs",
    "equal_versions",
    "standby_version",
)


class Addition(Applied, frozen=True, kw_only=True):
    """A new service. ``wait`` returns when the service is in its requested state."""

    sid: str
    members: tuple[str, ...]
    node: str
    requested_state: str


class ServiceEditor(StoreConnection):
    """The methods of ``Cluster`` for services. With ``dry_run``, they make the same checks, but change nothing."""

    def config(self, sid: str | None = None) -> dict[str, ServiceConfig]:
        """Return the configuration of all services, or of one, by id. Raises NotFoundError."""
        configured = resources_of(read(self.store))
        shown = {sid: get_configured(configured, sid)} if sid else dict(sorted(configured.items()))
        masked = {name: mask_secrets(asdict(resource)) for name, resource in shown.items()}
        return msgspec.convert(masked, dict[str, ServiceConfig])

    def add(
        self,
        sid: str,
        node: str | None = None,
        *,
        check_timeout_s: float = CHECK_TIMEOUT_S,
        dry_run: bool = False,
        **options: Any,
    ) -> Addition:
        """Put a service, such as ``proc:web``, under management. ``node`` is where it runs now, or is started.

        By default, the node is chosen as for a recovery. Waits up to ``check_timeout_s`` for the other nodes to report
        that the service does not run there; a dry run does not ask them. Raises RefusedError if the service exists,
        runs on another node, or would use the same unit, address or disk as another.
        """
        check_new_sid(sid)
        check_option_types(options)
        wanted = apply_options(check_sid(sid), Resource("" if node is None else check_node(node)), options)

        def insert(new: Draft) -> None:
            if sid in new.services:
                raise RefusedError(f"{sid} already exists; change it with `hacore set {sid}`")
            new.services[sid] = wanted
            change_own_rules(new.rules, sid, options)

        if not dry_run:  # otherwise the new service would inherit the reports about a removed one
            follow(self, partial(service_goals.finish_removals, [sid]), check_timeout_s)
        draft = write_configuration(self, insert, dry_run=dry_run)
        added = draft.services[sid]
        if dry_run:
            warn_of_services(draft, [sid])
            draft.warnings += tuple(advise_health_checks(draft.after, [sid]))
        else:
            _await_adoption(self, sid, draft, check_timeout_s)
            view, advice = read_view(self), [WarningCode.NOT_MONITORED]
            if sid in view.manager.services:
                advice.append(WarningCode.NODES_UNCHECKED)
            draft.warnings += find_request_warnings(view, {sid: advice})
            draft.warnings += tuple(advise_health_checks(view, [sid]))
        return Addition(
            **asdict(conclude(self, draft, [sid], checked=[sid])),
            sid=sid,
            members=tuple(added.list_part_ids(sid)),
            node=added.node,
            requested_state=added.state,
        )

    def change(
        self,
        sid: str,
        *,
        restart: bool = False,
        skip_search: bool = False,
        allow_disk_removal: bool = False,
        dry_run: bool = False,
        **options: Any,
    ) -> Applied:
        """Change the configuration of a service, as ``hacore set`` does. Options that are not given keep their values.

        With ``restart``, the service is restarted if a changed setting needs that. Raises RefusedError if another
        service uses the new unit, address or disk, or, unless the other nodes report that it is absent there. With
        ``skip_search``, and in a dry run, they are not asked. Also raises RefusedError if the service would lose a
        disk, unless ``allow_disk_removal`` is set. Done when the service is in its requested state, and has passed the
        health checks that the options set.
        """
        check_option_types(options)

        def edit(new: Draft) -> None:
            current = get_configured(new.services, sid)
            wanted = update_version(new.before, sid, current, apply_options(sid, current, options), restart=restart)
            if skip_search and _needs_admission(new.before, sid, options):
                wanted = replace(wanted, searched_version=wanted.version)
            new.services[sid] = wanted
            change_own_rules(new.rules, sid, options)
            if not allow_disk_removal:
                refuse_disk_removals(new)

        def is_awaited(draft: Draft) -> bool:
            return not (skip_search or dry_run) and _needs_admission(draft.before, sid, options)

        def edit_first(new: Draft) -> None:
            edit(new)
            # The master holds back only the definition. Other options, such as the state, would act before a refusal.
            if is_awaited(new):
                current, wanted = new.old.services[sid], new.services[sid]
                holds = [*dict.fromkeys((*current.holds, *wanted.holds))]  # either definition may be the one that runs
                new.services[sid], new.rules = replace(_copy_definition(wanted, current), holds=holds), new.old.rules

        draft = first = write_configuration(self, edit_first, dry_run=dry_run)
        if is_awaited(first):
            _await_admission(self, sid, first)
            complete, draft = write_configuration(self, edit), Draft(first.snapshot)
            draft.services[sid] = complete.services[sid]
            draft.rules, draft.warnings = complete.rules, first.warnings
        return _conclude_service(self, draft, sid, has_new_checks=not CHECK_OPTIONS.isdisjoint(options))

    def start(self, sid: str, *, dry_run: bool = False) -> Applied:
        """Request the state started; done when the service runs. Raises RefusedError if nothing would start it."""
        for finding in list_findings(read_view(self)):
            if finding.code.traits.refuses_start and finding.subject in {"", sid}:
                raise RefusedError(goals.explain_findings([finding]))
        return self.change(sid, state="started", dry_run=dry_run)

    def restart(self, sid: str, *, dry_run: bool = False) -> Applied:
        """Stop a service and start it on its node, with its current configuration.

        Raises RefusedError unless it runs, or if it or a service that requires it could not start again.
        """

        def request_restart(new: Draft) -> None:
            resource = get_managed(new.snapshot, sid)
            if resource.state != "started":
                raise RefusedError(f"{sid} is stopped; run `hacore start {sid}`")
            record = new.before.manager.services.get(sid)
            if record is None or record.state not in RESTARTABLE_STATES:
                state = STORED_SERVICE_WORDS[record.state if record else "new"]
                raise RefusedError(f"{sid} cannot be restarted while it is {state}; see `hacore why {sid}`")
            new.services[sid] = count_change(resource, restart=True)

        draft = write_configuration(self, request_restart, dry_run=dry_run)
        return _conclude_service(self, draft, sid)

    def stop(self, sid: str, *, dry_run: bool = False) -> Applied:
        """Request the state stopped; done when the service has ended. It is killed after its stop timeout.

        If an earlier stop has failed, it is tried again.
        """

        def request_stop(new: Draft) -> None:
            resource, record = get_managed(new.snapshot, sid), new.before.manager.services.get(sid)
            is_disabled = resource.state == "disabled" or (record and record.state == "error")  # the only way out
            new.services[sid] = replace(resource, state="disabled" if is_disabled else "stopped")

        if not dry_run:
            allow_another_stop(self, sid)
        return conclude(self, write_configuration(self, request_stop, dry_run=dry_run), [sid])

    def remove(
        self,
        sid: str,
        *,
        if_running: Literal["refuse", "stop", "leave"] = "refuse",
        timeout_s: float | None = None,
        allow_disk_removal: bool = False,
        dry_run: bool = False,
    ) -> Applied:
        """Take a service out of management and out of all rules. Rules that lose their meaning are removed.

        ``if_running="stop"`` stops the service, and waits like ``Operation.wait``.
        ``if_running="leave"`` leaves it running unguarded; if it is then added on another node, it may run
        twice. Raises RefusedError while it is being moved or recovered, or is frozen. Also raises it if another service
        would lose a disk, unless ``allow_disk_removal`` is set.
        """

        def take_out(new: Draft) -> None:
            new.remove_service(sid)
            if not allow_disk_removal:
                refuse_disk_removals(new)

        if if_running == "stop":
            _disable_and_wait(self, sid, take_out, timeout_s, dry_run=dry_run)
        may_run = if_running == "leave" or (if_running == "stop" and dry_run)

        def drop(new: Draft) -> None:
            get_configured(new.services, sid)
            check_stable(new.snapshot, sid)
            record = new.before.manager.services.get(sid)
            if record and record.state != "stopped" and not may_run:
                raise RefusedError(
                    f"{sid} may be running on {record.node}; run `hacore remove {sid} --stop`, "
                    f"or with --leave-running to leave it as it is"
                )
            take_out(new)

        return conclude(self, write_configuration(self, drop, dry_run=dry_run))

    def dismiss(self, names: Sequence[str], *, dry_run: bool = False) -> list[str]:
        """End warnings: the past events of a service, a lost network, a node's untested watchdog, or side effects.

        The failed starts of a service no longer count against its standbys afterwards, also for placement and plans.
        A side effect, such as ``mount:/backup``, then belongs to none of the services that have its warning. For a
        container or guest that starts at boot, these are all services with a command or a unit.
        Returns these services, and the other names. Raises NotFoundError for a name that is in no such warning,
        and RefusedError for failed starts until all nodes are updated.
        """

        def list_events(snapshot: Snapshot) -> list[Finding]:
            return list_dismissible(ClusterView(snapshot, time_of_day_s()))

        def add_events(snapshot: Snapshot) -> list[str]:
            earlier = dismissed_of(snapshot)  # those that no warning has any more are dropped
            events = list_events(snapshot)
            return [event.occurrence for event in events if event.subject in names or event.occurrence in earlier]

        seen = read(self.store)
        subjects = {event.subject for event in list_events(seen) if event.occurrence not in dismissed_of(seen)}
        failed = select_failed_starts(status_of(seen), resources_of(seen)).keys() & names
        if failed:
            _check_master_can_dismiss(seen, min(failed))
        held = [name for name in names if name not in subjects | failed]
        released = self._dismiss_holds(held, dry_run=dry_run) if held else []
        if failed:
            write_configuration(self, partial(_dismiss_failed_starts, failed), dry_run=dry_run)
        if subjects.intersection(names) and not dry_run:
            update(self.store, DISMISSED, add_events)
        return sorted({*released, *failed, *subjects.intersection(names)})

    def _dismiss_holds(self, names: Sequence[str], *, dry_run: bool) -> list[str]:
        def note(new: Draft) -> None:
            unowned = unowned_of(new.snapshot)
            autostarts = set[str]()
            for node in new.nodes:
                autostarts.update(*(found.names for found in list_unowned_autostarts(new.snapshot, new.services, node)))
            late = read_late_mounts(new.snapshot, new.nodes, status_of(new.snapshot).services, new.services)
            obstacles = {sid: [mount.name for mount in mounts] for sid, mounts in late.items()}
            for sid, found in unowned.items():
                obstacles.setdefault(sid, []).extend(found.names)
            if unknown := {*names}.difference(autostarts, *obstacles.values()):
                raise NotFoundError(f"{min(unknown)} has no warning that can be dismissed; see `hacore status`")
            new.services = add_dismissals(new.services, obstacles, names)
            new.services = dismiss_autostarts(new.services, autostarts.intersection(names))

        draft = write_configuration(self, note, dry_run=dry_run)
        return sorted(sid for sid, resource in draft.services.items() if resource != draft.old.services[sid])


def _check_master_can_dismiss(snapshot: Snapshot, sid: str) -> None:
    """Raise RefusedError while a node may become master whose placement would ignore the dismissal of failed starts."""
    outdated = list_outdated_nodes(snapshot)
    if outdated and DISMISSAL_FEATURE in previous_release.MISSING_FEATURES:
        raise RefusedError(
            f"the failed starts of {sid} cannot be dismissed, because hacore on {join_names(outdated)} has not "
            "reported that it supports that; update and start hacore on all nodes first: see "
            "`hacore node update --help`"
        )


def _dismiss_failed_starts(sids: Iterable[str], new: Draft) -> None:
    for sid in sids:
        new.services[sid] = forget_failed_starts(get_configured(new.services, sid))


def _conclude_service(cluster: StoreConnection, draft: Draft, sid: str, *, has_new_checks: bool = False) -> Applied:
    """Return the result of a change that is done when the service is in its requested state."""
    warn_of_services(draft, [sid])
    return conclude(cluster, draft, [sid], checked=[sid] if has_new_checks else [])


def _await_adoption(cluster: StoreConnection, sid: str, draft: Draft, timeout_s: float) -> None:
    """Wait until the nodes have searched for a new service, and a new unit has been started."""

    def mark_outdated(new: Draft) -> None:
        new.services[sid] = count_change(get_configured(new.services, sid), restart=False)

    is_managed = draft.services[sid].state != "ignored"
    if is_managed and not follow(_silence(cluster), partial(service_goals.search_other_nodes, sid), timeout_s).done:
        _withdraw_if_running(cluster, sid)
    if draft.services[sid].holds:
        withdraw_lacking(cluster, [sid])
    if any(warning.code == WarningCode.RESTART_NEEDED for warning in draft.warnings):
        write_configuration(cluster, mark_outdated)  # only now, because the LRM adopts a service at its current version
    follow(cluster, partial(service_goals.finish_first_start, sid), min(timeout_s, MAX_FIRST_START_WAIT_S))


def _silence(cluster: StoreConnection) -> StoreConnection:
    """Return the same connection, but without reports of progress."""
    return StoreConnection(cluster.directory, cluster.store)


def _withdraw_if_running(cluster: StoreConnection, sid: str) -> None:
    """Remove a service that was just added and runs on another node, and raise RefusedError."""

    def list_running(snapshot: Snapshot) -> list[str]:
        reports = reports_on_new_service(snapshot, status_of(snapshot), sid)
        return [node for node, report in reports.items() if report == "running"]

    def withdraw(new: Draft) -> None:
        if list_running(new.snapshot):
            new.remove_service(sid)

    if running := list_running(write_configuration(cluster, withdraw, is_undo=True).snapshot):
        raise RefusedError(
            f"{sid} already runs on {', '.join(running)}, so it was not added; stop it there, with all its "
            f"processes, or add it with --node {running[0]} if no other service manages it"
        )


def _needs_admission(view: ClusterView, sid: str, options: ServiceOptions) -> bool:
    """Whether the options ask for a definition for which the other nodes must search."""
    stored, admitted = view.resources[sid], get_admitted(view, sid)
    new = apply_options(sid, stored, options)
    # Another writer may have stored the same definition, which is still held back and may yet be undone.
    is_asked = new.config != stored.config or apply_options(sid, admitted, options).config != admitted.config
    return is_asked and is_search_needed(view, sid, new)


def _copy_definition(source: Resource, target: Resource) -> Resource:
    """Return ``target`` with the fields of ``source`` that the master admits, and those that follow from them."""
    return replace(target, **{name: getattr(source, name) for name in _DEFINITION_FIELDS})


def _await_admission(cluster: StoreConnection, sid: str, draft: Draft) -> None:
    """Return when the master has admitted the service's new definition. Otherwise undo it, and raise RefusedError.

    No LRM reads a definition before its admission. So if the caller is killed, the change only stays held back.
    """
    previous, written = draft.old.services[sid], draft.services[sid]
    goal = partial(service_goals.admit_definition, sid, written)

    def undo(new: Draft) -> None:
        current = new.services.get(sid)
        if current is None or current.config != written.config or goals.check_goal(goal, new.before).done:
            return
        if current.holds == written.holds:
            current = replace(current, holds=previous.holds)
        if current.version != written.version:  # a restart was requested meanwhile
            new.services[sid] = replace(
                current, config=previous.config, equal_versions=[], standby_version=previous.standby_version
            )
        else:
            new.services[sid] = _copy_definition(previous, current)

    try:
        follow(_silence(cluster), goal, ADMISSION_TIMEOUT_S)
    finally:  # also after Ctrl-C
        outcome = goals.check_goal(goal, write_configuration(cluster, undo, is_undo=True).before)
    if not outcome.done:
        raise RefusedError(f"{sid} was not changed: {outcome.text}; {OVERRIDE_ADVICE}")


def allow_another_stop(cluster: StoreConnection, sid: str) -> None:
    """Return when the state disabled would cause a stop. After a failed one, the master must see another state."""

    def request_stopped(new: Draft) -> None:
        new.services[sid] = replace(get_managed(new.snapshot, sid), state="stopped")

    record = status_of(read(cluster.store)).services.get(sid)
    if record and record.state == "error" and record.stop_tried:
        write_configuration(cluster, request_stopped)
        progress = follow(cluster, partial(service_goals.clear_failed_stop, sid), ADMISSION_TIMEOUT_S)
        if not progress.done:
            raise OperationFailedError(f"{progress.text}; see `hacore status`, and run this command again")


def _disable_and_wait(
    cluster: StoreConnection, sid: str, take_out: Edit, timeout_s: float | None, *, dry_run: bool
) -> None:
    """Stop a service, unless its removal by ``take_out`` would be refused."""

    def disable(new: Draft) -> None:
        resource = get_configured(new.services, sid)
        if resource.state == "ignored":
            raise RefusedError(f"{sid} is not managed, so hacore does not stop it; remove it without --stop")
        check_stable(new.snapshot, sid, UNSTABLE_STATES - {"request_stop"})
        removal = Draft(new.snapshot)
        take_out(removal)
        with Refusals() as refusals:
            check_rules_are_followed(removal, refusals)
        new.services[sid] = replace(resource, state="disabled")

    if not dry_run:
        allow_another_stop(cluster, sid)
    draft = write_configuration(cluster, disable, dry_run=dry_run)
    if dry_run or sid not in draft.before.manager.services:
        return
    try:
        conclude(cluster, draft, [sid]).wait(timeout_s)
    except WaitTimeoutError as problem:
        raise WaitTimeoutError(f"{problem} When {sid} is stopped, run `hacore remove {sid}`.") from None
