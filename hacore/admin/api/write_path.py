"""The one way to write the configuration of a cluster, and the result of such a write.

Every command that changes the configuration passes an :data:`Edit` to :func:`write_configuration`, which

1. reads the documents, and applies the edit,
2. checks the result, first by the documents alone, then with this machine's drivers, fence agents and corosync,
3. has the nodes of running services confirm the holds that these are to declare,
4. writes it in one transaction, unless this is a dry run, and begins again if another writer was faster.

``hacore cluster document`` must also work while documents are invalid. So it reads and writes them itself, and uses
:class:`ChangeChecks` for step 2.

Only what the edit changes is checked. So an existing problem never blocks another change, such as the way out of it.
The daemons do not depend on these checks: see :mod:`hacore.core.manager.admission`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import cached_property, partial
from typing import TypeAlias

from msgspec.structs import replace

from hacore.admin.api import goals, hold_confirmation, outcomes, service_goals
from hacore.admin.api.change_checks import ChangeChecks
from hacore.admin.api.configuration import (
    READ_KEYS,
    Difference,
    Draft,
    find_differences,
)
from hacore.admin.api.control import Operation, follow
from hacore.admin.api.file_text import Mistakes
from hacore.admin.api.hold_confirmation import Proposals
from hacore.admin.api.store_access import StoreConnection, describe_service, update_all
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.document_repair import check_document
from hacore.admin.explain.findings import find_request_warnings
from hacore.core.documents.resources import Resource
from hacore.core.errors import ArgumentError, RefusedError
from hacore.core.findings.codes import WarningCode
from hacore.core.manager.admission import apply_admitted
from hacore.core.manager.dry_run import (
    Plan,
)
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Snapshot

PROPOSAL_TIMEOUT_S = 30.0
"""How long a command waits for a node to examine new holds."""
RESTARTABLE_STATES = frozenset({"started", "freeze"})
"""States in which a service runs, and in which a requested restart is carried out."""
Edit: TypeAlias = Callable[[Draft], None]
"""Changes a copy of the current configuration. After a conflict, it is called again with a new copy."""


def write_configuration(
    cluster: StoreConnection,
    edit: Edit,
    *,
    dry_run: bool = False,
    mistakes: Mistakes | None = None,
    depends_on: tuple[str, ...] = (),
    is_undo: bool = False,
) -> Draft:
    """Edit the configuration, check the result, and write it in one transaction. With ``dry_run``, nothing is written.

    ``depends_on`` names the documents besides READ_KEYS that must not change between the checks and the write.
    ``mistakes`` gets the errors of a cluster file; nothing is written if it has any.
    An edit that ``is_undo`` only takes back the caller's own. It is not checked, because a problem of the earlier
    configuration must not keep a refused change in place.

    Raises the errors of ``edit``, InvalidInputError, NotFoundError, RefusedError and StoreError.
    """
    checks = ChangeChecks(cluster, mistakes)
    attempts: list[Draft] = []
    proposals: dict[str, Sequence[str]] = {}

    def attempt(snapshot: Snapshot) -> dict[str, JSON]:
        draft = Draft(snapshot)
        attempts.append(draft)
        edit(draft)
        draft.follow_needed_mounts()
        draft.place_services()
        draft.count_check_changes()
        draft.forget_identities()
        if not is_undo:
            draft.note_config_changes()
            draft.forget_figures()
            draft.keep_running_definitions()
        for key, value in draft.writes.items():
            if invalid := check_document(key, value):  # a struct, such as a rule, does not check its types
                raise ArgumentError(f"nothing was changed, because the result is invalid: {invalid[0]}")
        if not is_undo:
            checks.run(draft)
        return {} if dry_run else draft.writes

    def attempt_unless_proposing(snapshot: Snapshot) -> dict[str, JSON]:
        writes = attempt(snapshot)
        proposals.clear()
        if writes and not is_undo:
            proposals.update(hold_confirmation.list_proposals(attempts[-1]))
        return {} if proposals else writes

    update_all(cluster.store, attempt_unless_proposing, READ_KEYS + depends_on)
    if proposals:
        _confirm_holds(cluster, proposals)
        update_all(cluster.store, attempt, READ_KEYS + depends_on)
    return attempts[-1]


def _confirm_holds(cluster: StoreConnection, proposals: Proposals) -> None:
    """Raise RefusedError if a node reports that its running service lacks one of these holds."""
    # They are not declared for this trial, because the other nodes would stop a container with a wrong name.

    def propose(names: Proposals, new: Draft) -> None:
        for sid in proposals.keys() & new.services.keys():
            new.services[sid] = replace(new.services[sid], proposed_holds=[*names.get(sid, ())])

    try:
        write_configuration(cluster, partial(propose, proposals), is_undo=True)
        progress = follow(cluster, partial(hold_confirmation.examine_proposals, proposals), PROPOSAL_TIMEOUT_S)
    finally:  # also after Ctrl-C
        write_configuration(cluster, partial(propose, {}), is_undo=True)
    if progress.done is False:  # without an answer, `status` warns later
        raise RefusedError(f"nothing was changed, because {progress.text}")


def withdraw_lacking(cluster: StoreConnection, sids: Iterable[str]) -> None:
    """Remove those of these new services that were found running without a declared hold, and raise RefusedError."""
    refusals: dict[str, str] = {}

    def withdraw(new: Draft) -> None:
        refusals.clear()
        for sid in sorted(new.services.keys() & sids):
            if lacking := hold_confirmation.list_lacking(new.before, sid):
                refusals[sid] = hold_confirmation.explain_lack(new.before, sid, lacking)
                new.remove_service(sid)

    write_configuration(cluster, withdraw, is_undo=True)
    if refusals:
        raise RefusedError("; ".join(f"{sid} was not added, because {text}" for sid, text in refusals.items()))


class Applied(Operation, frozen=True, kw_only=True, dict=True):
    """A change of the configuration that was written, or would be after a dry run."""

    _draft: Draft

    @cached_property
    def differences(self) -> tuple[Difference, ...]:
        """The added, changed and removed entries, as in a cluster file."""
        return tuple(find_differences(self._draft.old.to_tables(), self._draft.to_tables()))

    @property
    def plan(self) -> Plan:
        """What the master does because of the change."""
        return self._draft.plan

    @property
    def restarts(self) -> tuple[str, ...]:
        """The running services that are restarted."""
        draft = self._draft
        requested = draft.list_restart_requests()
        return tuple(sid for sid in requested if is_outdated(draft.before, sid, draft.services[sid]))


def conclude(
    cluster: StoreConnection, draft: Draft, sids: Iterable[str] = (), *awaited: goals.Goal, checked: Iterable[str] = ()
) -> Applied:
    """Return the result of a change that is done when the goals are reached, and these services are as requested.

    The services in ``checked`` must also have passed the health checks that they have now.
    """
    before, services = draft.before, draft.services
    states = {sid: services[sid].state for sid in sids}
    failing = (sid for sid in states if sid in before.problems or sid in before.manager.crash_loops)
    is_corrected = any(services[sid] != draft.old.services.get(sid) for sid in failing)
    goal = (
        service_goals.recover_states(before, states)
        if is_corrected
        else partial(service_goals.reach_states, before, states)
    )
    all_goals = [*awaited, goal, partial(service_goals.pass_checks, [*checked])]
    if added := [sid for sid, state in states.items() if state == "started" and sid not in draft.old.services]:
        all_goals.append(hold_confirmation.match_declarations(added))
    applied = Applied(
        cluster,
        partial(goals.reach_all, all_goals),
        draft.warnings,
        _outcome=partial(outcomes.describe_services, states),
        is_changed=draft.is_changed,
        _before=before,
        _draft=draft,
    )
    starts = any(state == "started" and not before.is_running(sid) for sid, state in states.items())
    return replace(applied, _starts_services=starts or bool(applied.restarts))


def is_outdated(view: ClusterView, sid: str, resource: Resource) -> bool:
    """Whether the service should run, and needs a restart to run with this configuration."""
    record = view.manager.services.get(sid) if resource.state == "started" and resource.version else None
    if record is None or not record.running or record.state not in RESTARTABLE_STATES:
        return False
    return resource.needs_restart(view.lrms[record.node].get_report(sid).version)


def warn_of_services(draft: Draft, sids: Iterable[str]) -> None:
    """Add the findings of these services that matter after the change to its warnings."""
    searched = {sid for sid in draft.redefined if is_search_needed(draft.before, sid, draft.services[sid])}
    searched |= draft.newly_managed
    advice = {sid: [WarningCode.NODES_UNCHECKED] if sid in searched else [] for sid in sids}
    draft.warnings += find_request_warnings(draft.after, advice, draft.redefined)


def is_search_needed(view: ClusterView, sid: str, new: Resource) -> bool:
    """Whether the master lets the other nodes search for this definition of a service that it manages already."""
    if new.state == "ignored" or sid not in view.manager.services:
        return False
    in_effect = get_admitted(view, sid).config
    if in_effect == new.config:
        return False
    return not describe_service(sid, in_effect).includes(describe_service(sid, new.config))


def get_admitted(view: ClusterView, sid: str) -> Resource:
    """Return the service with the definition that the master has admitted."""
    return apply_admitted({sid: view.resources[sid]}, view.state.admitted)[sid]
