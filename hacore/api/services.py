"""The methods of ``Cluster`` that add, change, show and remove services."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Literal

import msgspec
from msgspec.structs import asdict, replace

from hacore.api import goals
from hacore.api.arguments import get_configured, require_member
from hacore.api.config_proposal import propose, without_proposal
from hacore.api.disk_conflicts import check_disks
from hacore.api.operation import Operation, follow
from hacore.api.service_config import changed_start_settings, configure, count_change
from hacore.api.store_access import StoreConnection, describe_service, read, update
from hacore.config.machine import load_config, state_path
from hacore.documents.node_reports import CONTAINMENT_REPORT, describe_doubtful_start, reports_on_new_service
from hacore.documents.redaction import mask_secrets
from hacore.documents.schema import (
    MEMBERS,
    RESOURCES,
    STATUS,
    Resource,
    ServiceConfig,
    members_of,
    resources_of,
    status_of,
)
from hacore.drivers.services.local_host import open_service
from hacore.errors import RefusedError
from hacore.evidence.reset import ResetForecast, forecast_reset
from hacore.explain.cluster_view import ClusterView
from hacore.explain.conditions import Condition, find_request_warnings
from hacore.explain.conditions import WarningCode as Code
from hacore.linux.clock import time_of_day_s
from hacore.manager.dry_run import (
    UNSTABLE_STATES,
    assign_first_nodes,
    check_absent_elsewhere,
    check_resources,
    check_stable,
    is_search_needed,
)
from hacore.protocol.names import check_node, check_sid
from hacore.protocol.requests import Snapshot

CHECK_TIMEOUT_S = 10.0
"""How long ``add`` waits by default for the reports of the other nodes."""
MAX_EXAMINATION_WAIT_S = 5.0
"""How long ``add`` waits for the start of a service, after which its node can examine it."""
REMOVE_MARGIN_S = 30.0
"""How long ``remove`` waits in addition to the service's stop timeout: master and LRM act in rounds."""
RESTARTABLE_STATES = frozenset({"started", "freeze"})
"""States in which a service runs, and in which a requested restart is carried out."""


@dataclass(frozen=True, kw_only=True)
class Addition(Operation):
    """A new service. ``wait`` returns when the service is in its requested state."""

    node: str
    requested_state: str
    isolation: ResetForecast | None
    """Whether the service's node is reset if it is isolated; None if the node has not reported that."""


@dataclass(frozen=True, kw_only=True)
class Change(Operation):
    """A changed service. ``wait`` returns when the service is in its requested state, after any requested restart."""

    requested_state: str
    start_settings: tuple[str, ...]
    """The changed settings that take effect only when the service starts. Other changes take effect at once."""
    was_running: bool


@dataclass(frozen=True)
class Removal:
    """Where and in which state a removed service was left; the state is None if no master had a record of it."""

    node: str
    state: str | None


def config(cluster: StoreConnection, sid: str | None = None) -> dict[str, ServiceConfig]:
    """Return the configuration of all services, or of one, by id. Raises NotFoundError."""
    configured = resources_of(read(cluster.store))
    shown = {sid: get_configured(configured, sid)} if sid else dict(sorted(configured.items()))
    masked = {name: mask_secrets(asdict(resource)) for name, resource in shown.items()}
    return msgspec.convert(masked, dict[str, ServiceConfig])


def add(
    cluster: StoreConnection,
    sid: str,
    node: str | None = None,
    *,
    check_timeout_s: float = CHECK_TIMEOUT_S,
    **options: Any,
) -> Addition:
    """Put a service, such as ``proc:web``, under management. ``node`` is where it runs now, or is started.

    By default, the node is chosen as for a recovery. Waits up to ``check_timeout_s`` for the other nodes to report
    that the service does not run there. Raises RefusedError if the service exists, runs on another node, or would use
    the same unit, address or disk as another.
    """
    resource = configure(check_sid(sid), Resource("" if node is None else check_node(node)), options)
    before, risks = read(cluster.store), tuple[Condition, ...]()
    if resource.state != "ignored":
        risks = check_new_service(cluster.directory, sid, {**resources_of(before), sid: resource}, members_of(before))

    def insert(snapshot: Snapshot) -> dict[str, Resource]:
        configured = resources_of(snapshot)
        if sid in configured:
            raise RefusedError(f"{sid} already exists; change it with `hacore set {sid}`")
        placed = assign_first_nodes(snapshot, {**configured, sid: resource})
        require_member(snapshot, placed[sid].node)
        check_resources(snapshot, placed, describe_service)
        check_disks(configured, placed)
        return placed

    resource = update(cluster.store, RESOURCES, insert, depends_on=(MEMBERS,))[sid]
    node = resource.node
    if resource.state != "ignored" and not follow(cluster, partial(goals.presence_progress, sid), check_timeout_s).done:
        _withdraw_if_running(cluster, sid)
    if warnings := tuple(warn_of_old_instance(cluster.directory, sid, resource)):
        # Only now, because the LRM adopts a service at its current version.
        edit_service(cluster, sid, lambda _, added: count_change(added, restart=False))
    follow(cluster, partial(goals.examination_progress, sid), min(check_timeout_s, MAX_EXAMINATION_WAIT_S))
    seen = read(cluster.store)
    asked = [Code.NOT_MONITORED, Code.RESET_IF_ISOLATED]
    if sid in status_of(seen).services:
        asked.append(Code.NODES_UNCHECKED)
    warnings += (*risks, *find_request_warnings(ClusterView(seen, time_of_day_s()), {sid: asked}))
    isolation = forecast_reset(seen, node) if CONTAINMENT_REPORT.read(seen, node) else None
    goal = partial(goals.request_progress, sid)
    advice = advise_waiting(sid)
    return Addition(cluster, goal, advice, warnings, node=node, requested_state=resource.state, isolation=isolation)


def check_new_service(
    directory: Path, sid: str, configured: Mapping[str, Resource], nodes: Collection[str]
) -> tuple[Condition, ...]:
    """Return the warnings of this machine, if it is a node. Raises RefusedError if it would refuse the service.

    ``configured`` has the new service and all others.
    """
    from hacore.drivers.services import NoSuchServiceError, ServiceError
    from hacore.reports.collectors import find_missing

    if not (node := load_config(directory).node):
        return ()
    home, resource, risk = state_path(directory, node), configured[sid], ""
    _refuse_coupling(home, node, sid, configured)
    try:
        service = open_service(sid, resource.config, home, node)
        if refusal := service.check_starters().explain(sid, nodes):
            raise RefusedError(refusal)
        risk = service.check_recovery()
    except NoSuchServiceError as problem:
        raise RefusedError(str(problem)) from None
    except ServiceError:
        pass  # the service may not be installed here, and each start checks again
    lack = find_missing(home, node, {sid: resource.config}).get(sid)
    texts = {Code.LOCAL_DATA: risk, Code.START_MAY_FAIL: lack and describe_doubtful_start(node, lack)}
    return tuple(Condition(code, sid, text) for code, text in texts.items() if text)


def _refuse_coupling(home: Path, node: str, sid: str, configured: Mapping[str, Resource]) -> None:
    """Raise RefusedError if the start of the new service would start a part of another one, or the reverse."""
    from hacore.drivers.services import ServiceError

    others = {name: other for name, other in configured.items() if name != sid and other.state != "ignored"}
    for name, other in others.items():
        with suppress(ServiceError):
            service = open_service(sid, configured[sid].config, home, node)
            if coupling := service.find_coupling(open_service(name, other.config, home, node)):
                advice = f"manage only one of them, or run `hacore remove {name}` and add both as one group"
                raise RefusedError(f"{sid} could run twice, because {coupling}; {advice}")


def _withdraw_if_running(cluster: StoreConnection, sid: str) -> None:
    """Remove a service that was just added and runs on another node, and raise RefusedError."""
    running: list[str] = []

    def withdraw(snapshot: Snapshot) -> dict[str, Resource]:
        reports = reports_on_new_service(snapshot, status_of(snapshot), sid)
        running[:] = [node for node, report in reports.items() if report == "running"]
        return _without(snapshot, sid) if running else resources_of(snapshot)

    update(cluster.store, RESOURCES, withdraw, depends_on=(STATUS,))
    if running:
        raise RefusedError(
            f"{sid} already runs on {', '.join(running)}, so it was not added; stop it there, with all its "
            f"processes, or add it with --node {running[0]} if no other service manages it"
        )


def warn_of_old_instance(directory: Path, sid: str, resource: Resource) -> Iterator[Condition]:
    """Yield a warning if the service was left running with other settings. Only its own node has that record."""
    from hacore.drivers.services import ServiceError
    from hacore.drivers.services.local_host import StartedConfigs

    if load_config(directory).node not in {"", resource.node}:
        return
    with suppress(ServiceError):
        started = StartedConfigs(state_path(directory, resource.node)).read(sid)
        if started and (changed := changed_start_settings(started, resource.config)):
            advice = f"for the change of {', '.join(changed)} to take effect, run `hacore restart {sid}`"
            yield Condition(Code.RESTART_NEEDED, sid, f"{sid} was left running on {resource.node}; {advice}")


def change(cluster: StoreConnection, sid: str, *, restart: bool = False, check: bool = True, **options: Any) -> Change:
    """Change the configuration of a service, as ``hacore set`` does. Options that are not given keep their values.

    With ``restart``, the service is restarted if a changed setting needs that. Raises RefusedError if another service
    uses the new unit, address or disk, or, with ``check``, unless the other nodes report that it is absent there.
    """

    def make_change(snapshot: Snapshot) -> Resource:
        configured = resources_of(snapshot)
        old = get_configured(configured, sid)
        new = configure(sid, old, options)
        check_resources(snapshot, {**configured, sid: new}, describe_service)
        check_disks(configured, {**configured, sid: new})
        return count_change(new, restart=restart) if changed_start_settings(old.config, new.config) else new

    def commit(snapshot: Snapshot, _: Resource) -> Resource:
        new = make_change(snapshot)
        if is_search_needed(snapshot, sid, new, describe_service):
            new = replace(new, searched_version=new.version)
            if check:
                check_absent_elsewhere(snapshot, sid, new)
        return without_proposal(new)

    with propose(cluster, sid, make_change) if check else nullcontext():
        before, new = edit_service(cluster, sid, commit)
    asked = [Code.STOP_QUEUED] if new.state == "started" else []
    if check and is_search_needed(before, sid, new, describe_service):
        asked.append(Code.NODES_UNCHECKED)
    found = find_request_warnings(ClusterView(read(cluster.store), time_of_day_s()), {sid: asked})
    warnings = tuple(warning for warning in found if warning.code is not Code.RESTART_NEEDED)  # see start_settings
    record = status_of(before).services.get(sid)
    return Change(
        cluster,
        partial(goals.request_progress, sid),
        advise_waiting(sid),
        warnings,
        requested_state=new.state,
        start_settings=changed_start_settings(resources_of(before)[sid].config, new.config),
        was_running=record is not None and record.state in RESTARTABLE_STATES,
    )


def advise_waiting(sid: str) -> str:
    """Return the advice for a service that has not reached its requested state in time."""
    return f"hacore keeps trying; see `hacore why waiting {sid}`"


def remove(
    cluster: StoreConnection,
    sid: str,
    *,
    if_running: Literal["refuse", "stop", "leave"] = "refuse",
    timeout_s: float | None = None,
) -> Removal:
    """Take a service out of management. Raises RefusedError while it is being moved or recovered, or is frozen.

    ``if_running="stop"`` disables the service and waits like ``Operation.wait``, by default for its stop timeout plus
    30 s. ``if_running="leave"`` leaves it running unguarded; if it is then added on another node, it may run twice.
    """
    if if_running == "stop":
        _disable_and_wait(cluster, sid, timeout_s)
    left: list[Removal] = []

    def drop(snapshot: Snapshot) -> dict[str, Resource]:
        resource = get_configured(resources_of(snapshot), sid)
        record = status_of(snapshot).services.get(sid)
        check_stable(snapshot, sid)
        if record and record.state != "stopped" and if_running != "leave":
            raise RefusedError(
                f"{sid} may be running on {record.node} (state {record.state}); run `hacore remove {sid} --stop`, or "
                f"with --leave-running to leave it as it is"
            )
        left.append(Removal(record.node, record.state) if record else Removal(resource.node, None))
        return _without(snapshot, sid)

    update(cluster.store, RESOURCES, drop, depends_on=(STATUS,))
    return left[-1]


def _disable_and_wait(cluster: StoreConnection, sid: str, timeout_s: float | None) -> None:
    from hacore.drivers.services import stop_timeout_s

    def disable(snapshot: Snapshot, resource: Resource) -> Resource:
        if resource.state == "ignored":
            raise RefusedError(f"{sid} is not managed, so hacore does not stop it; remove it without --stop")
        check_stable(snapshot, sid, UNSTABLE_STATES - {"request_stop"})
        return replace(resource, state="disabled")

    _, resource = edit_service(cluster, sid, disable)
    advice = f"it was not removed, and its requested state is disabled; run `hacore remove {sid}` when it is stopped"
    default_s = stop_timeout_s(sid, resource.config) + REMOVE_MARGIN_S
    Operation(cluster, partial(goals.removal_progress, sid), advice).wait(default_s if timeout_s is None else timeout_s)


def edit_service(
    cluster: StoreConnection, sid: str, edit: Callable[[Snapshot, Resource], Resource]
) -> tuple[Snapshot, Resource]:
    """Replace the configuration of a service, unless the master's status has changed since ``edit`` has checked it.

    Returns the documents before the change, and the new configuration.
    """
    attempts: list[Snapshot] = []

    def replace_service(snapshot: Snapshot) -> dict[str, Resource]:
        attempts.append(snapshot)
        configured = resources_of(snapshot)
        return {**configured, sid: edit(snapshot, get_configured(configured, sid))}

    new = update(cluster.store, RESOURCES, replace_service, depends_on=(STATUS,))[sid]
    return attempts[-1], new


def _without(snapshot: Snapshot, sid: str) -> dict[str, Resource]:
    return {other: resource for other, resource in resources_of(snapshot).items() if other != sid}
