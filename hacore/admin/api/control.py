"""Operations that the daemons carry out later, and the commands for the master: moves, maintenance and fencing."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from math import inf
from time import thread_time
from typing import TYPE_CHECKING, Literal, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.api import caveats, cluster_goals, goals, outcomes, service_goals
from hacore.admin.api.arguments import get_managed, require_node
from hacore.admin.api.data_checks import list_drained, refuse_late_mounts, refuse_leaving_data
from hacore.admin.api.goals import STILL_REQUESTED, Goal, Obstacle, ObstacleKind, Progress, check_goal
from hacore.admin.api.store_access import StoreConnection, describe_service, read, read_unchecked, update_all
from hacore.admin.api.stuck_stops import StuckStops, refuse_stuck
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.request_findings import warn_of_doubtful_starts, warn_of_return, warn_of_stranded
from hacore.admin.explain.stop_findings import describe_kills
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import COMMANDS
from hacore.core.documents.instructions import (
    ArmCluster,
    BeginShutdown,
    CancelMove,
    ConfirmOff,
    DisarmCluster,
    DrainNode,
    EndShutdown,
    FenceNode,
    Instruction,
    MigrateService,
    MoveInstruction,
    RelocateService,
    ResumeNode,
    append_command,
    list_instructions,
)
from hacore.core.documents.manager_status import status_of
from hacore.core.documents.operator_documents import Command, Commands, commands_of
from hacore.core.documents.settings_document import settings_of
from hacore.core.documents.validation import leave_out_invalid
from hacore.core.errors import OperationFailedError, RefusedError, StoreUnavailableError, WaitTimeoutError
from hacore.core.findings.codes import Finding
from hacore.core.findings.phrases import format_age
from hacore.core.manager import commands
from hacore.core.manager.queries import choose_move_target, find_move_rejection
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.store_requests import Snapshot, Unavailable
from hacore.interlock.locks import MANAGER_LOCK_KEY, agent_lock_key
from hacore.interlock.owners import read_owners
from hacore.linux.clock import now_s, time_of_day_s

if TYPE_CHECKING:
    from hacore.core.manager.dry_run import Plan

READ_INTERVAL_S = 3.0
"""The store is read at least this often, because only a call shows that it, or one of its members, has failed."""
POLL_INTERVAL_S = 0.05
PAUSE_FACTOR = 4
"""A wait pauses this many times as long as its last evaluation has computed, so it uses about a fifth of a core."""
RETRY_INTERVAL_S = 0.5
IDLE_TIMEOUT_S = 300.0
"""By default, a wait ends after this time without a start, stop or move in progress. These have their own timeouts."""
PATIENCE_S = 10.0
"""A wait fails after this time without a sign of life from any node, or with the same blockage."""
SETTLE_S = 2.0
"""How long a service must have run before its start is reported, because many mistakes end it within a moment."""

Outcome: TypeAlias = str | Callable[[ClusterView], str]
"""The sentence for a goal that is reached, or a function that returns it."""


class WaitStep(str):
    """A line of progress that only shows for what a wait is waiting."""

    __slots__ = ()


class Operation(Struct, frozen=True):
    """A request that is in the store. The daemons carry it out, whether or not the caller waits."""

    _cluster: StoreConnection
    _goal: Goal
    warnings: tuple[Finding, ...] = ()
    command: Command | None = None
    """The entry in the master's queue; None if the request has changed the configuration directly."""
    _outcome: Outcome = ""
    _starts_services: bool = False
    is_changed: bool = False
    """Whether the request changes anything, or would without a dry run. False if it only repeats an earlier one."""
    _before: ClusterView | None = None
    """The cluster before a request that may stop services. A wait reports the kills since then."""

    __repr__ = object.__repr__  # the fields include the configuration, with its secrets

    def progress(self) -> Progress:
        """Return the current progress, without waiting."""
        return check_goal(self._goal, read_view(self._cluster))

    def wait(self, timeout_s: float | None = None) -> str:
        """Return one sentence when the request has had its effect, even if the store has failed to answer meanwhile.

        Raises OperationFailedError if the request was refused, a node has failed to carry it out, or it cannot proceed
        without an operator. Raises WaitTimeoutError after ``timeout_s``; by default, after five minutes in which no
        node has worked on it. Neither cancels the request, so the caller may wait again.

        A stop that has ended with a kill is a success. ``on_progress`` gets a warning about it.
        """
        watch = _Watch(self._cluster, self._goal, timeout_s)
        try:
            view = watch.await_goal()
            if self._starts_services:
                time.sleep(SETTLE_S)
                view = watch.await_goal()
        finally:
            watch.report_kills(self._before)
        return self._outcome(view) if callable(self._outcome) else self._outcome


class _Watch:
    """Follows a goal, and gives up when waiting longer is of no use."""

    def __init__(self, cluster: StoreConnection, goal: Goal, timeout_s: float | None) -> None:
        self._cluster, self._goal, self._timeout_s = cluster, goal, timeout_s
        self._began_s = self._worked_s = self._checked_s = self._alive_s = now_s()
        self._blocked_s, self._life_revision = inf, 0
        self._view: ClusterView | None = None
        self._sequel = STILL_REQUESTED

    def await_goal(self) -> ClusterView:
        """Return the view in which the goal is reached. Raises as ``Operation.wait``."""
        while True:
            progress = follow(self._cluster, self._check, self._find_deadline_s() - now_s())
            if progress.done and self._view:
                return self._view
            if progress.done is False:
                raise OperationFailedError(progress.text)
            if not now_s() < self._find_deadline_s():
                waited_s = now_s() - self._began_s if self._timeout_s is None else self._timeout_s
                raise WaitTimeoutError(f"not done after {format_age(waited_s)}: {progress.text}. {self._sequel}")

    def report_kills(self, before: ClusterView | None) -> None:
        if before and self._view:
            for warning in describe_kills(before, self._view):
                self._cluster.on_progress(warning)

    def _find_deadline_s(self) -> float:
        return self._worked_s + IDLE_TIMEOUT_S if self._timeout_s is None else self._began_s + self._timeout_s

    def _check(self, view: ClusterView) -> goals.Obstacles:
        self._view = view
        if (obstacle := next(self._goal(view), None)) is None:
            return
        if self._is_deserted(view):
            advice = "start it with `systemctl start hacore`, or a local cluster with `hacore local up`"
            raise OperationFailedError(f"hacore runs on no node; {advice}. {STILL_REQUESTED}")
        kind = obstacle.kind if isinstance(obstacle, Obstacle) else ObstacleKind.STEP
        self._sequel = obstacle.sequel if isinstance(obstacle, Obstacle) else STILL_REQUESTED
        if kind is ObstacleKind.WORK:
            self._worked_s = now_s()
        self._blocked_s = min(self._blocked_s, now_s()) if kind is ObstacleKind.BLOCKAGE else inf
        if now_s() - self._blocked_s >= PATIENCE_S:
            raise OperationFailedError(f"{obstacle}. {self._sequel}")
        yield obstacle

    def _is_deserted(self, view: ClusterView) -> bool:
        """Whether no node has shown a sign of life lately. The time of an outage of the store does not count."""
        keys = (key for key in view.snapshot.documents if key.startswith((heartbeat_key(""), MANAGER_LOCK_KEY)))
        revision = max((view.snapshot[key].revision for key in keys), default=0)
        if revision != self._life_revision or now_s() - self._checked_s > 2 * READ_INTERVAL_S:
            self._life_revision, self._alive_s = revision, now_s()
        self._checked_s = now_s()
        return now_s() - self._alive_s >= max(PATIENCE_S, view.timing.offline_s)


class Controller(StoreConnection):
    """The methods of ``Cluster`` that queue a command for the master."""

    def move(self, sid: str, node: str, *, restart: bool = False, leave_data: bool = False) -> Operation:
        """Move a service to ``node``: live if its type supports that. Otherwise, or with ``restart``, stop it first.

        A stopped service is assigned to ``node``, and stays stopped. Raises RefusedError if the service is unmanaged or
        already there, could not start on the node, or if its stop could not complete. Also if a disk could be mounted
        twice; and unless ``leave_data`` is set, if data would stay behind.
        """
        before = read_view(self)
        _check_move(before, sid, node, may_be_live=not restart)
        if not leave_data:
            refuse_leaving_data(before.state.placement, [sid])

        def complete_move(view: ClusterView) -> goals.Obstacles:
            return service_goals.complete_move(before, sid, node, expected.nodes[sid] if returns else node, view)

        move = RelocateService(sid, node) if restart else MigrateService(sid, node)
        operation = self._queue(move, complete_move, outcome=partial(outcomes.describe_move, sid))
        expected = plan_command(before.snapshot, move)  # it only adds warnings, so the move need not wait for it
        returns = tuple(warn_of_return(expected, sid, node))
        departures = returns or tuple(caveats.warn_of_later_move(before, sid, node))
        warnings = (*departures, *warn_of_doubtful_starts(expected))
        return replace(operation, warnings=warnings, _starts_services=before.is_running(sid), _before=before)

    def choose_target(self, sid: str) -> str:
        """Return the best other node for ``move``, by the rules, the standbys' readiness and the load.

        Raises RefusedError if the service is unmanaged, or if each other node is excluded, offline or not ready; and
        if the service would return from that node.
        """
        view = read_view(self)
        get_managed(view.snapshot, sid)
        if (record := view.manager.services.get(sid)) is None:
            raise RefusedError(f"the cluster has not taken up {sid} yet; see `hacore status`")
        node, reasons = choose_move_target(view.state.placement, sid, record)
        if not node:
            cause = "; ".join(reasons) or "no other node is online"
            raise RefusedError(f"no node is ready for {sid}: {cause}; see `hacore status {sid}`, or name a node")
        for warning in warn_of_return(plan_command(view.snapshot, MigrateService(sid, node)), sid, node):
            raise RefusedError(warning.text)
        return node

    def cancel_move(self, sid: str) -> Operation:
        """Abort the live move of a service, if it has one; failed if the service has left its node all the same."""
        before = read_view(self)
        seen = before.snapshot
        goal = partial(service_goals.abort_move, sid, get_managed(seen, sid).node)
        record = status_of(seen).services.get(sid)
        is_moving = bool(record and record.state == "migrate" and not record.cancellation)
        moved = [queued.sid for queued in _list_queued(seen) if isinstance(queued, MoveInstruction)]
        is_needed = is_moving or sid in moved
        operation = self._queue(
            CancelMove(sid), goal, outcome=partial(outcomes.describe_move, sid), is_needed=is_needed
        )
        if record and is_moving:
            return replace(operation, warnings=tuple(caveats.warn_of_repeated_move(before, sid, record.node)))
        return operation

    def drain(self, node: str, *, leave_data: bool = False) -> Operation:
        """Move all services away from a node; done when they run elsewhere, and it can be powered off.

        Raises RefusedError while paused, and if a stop could not complete. Also if a disk could be mounted twice; and
        unless ``leave_data`` is set, if data would stay behind.
        """
        before = read_view(self)
        drain = DrainNode(node)
        require_node(before.snapshot, node)
        _refuse_pause(before)
        refuse_stuck(StuckStops(before).find_in_drain(node))
        placement = before.state.placement
        refuse_late_mounts(placement, node)
        if not leave_data:
            refuse_leaving_data(placement, list_drained(placement, node))
        outcome = partial(outcomes.describe_drain, node)
        is_needed = changes_drain(before.snapshot, node, is_drained=True)
        operation = self._queue_moves(
            before, drain, partial(cluster_goals.drain_node, node), outcome, is_needed=is_needed
        )
        # The rest only adds warnings, so the drain need not wait for it, or for its imports.
        from hacore.admin.api.etcd_view import find_quorum_warnings

        quorum = find_quorum_warnings(self.store, before.snapshot, node)
        expected = plan_command(before.snapshot, drain)
        return replace(operation, warnings=(*quorum, *warn_of_stranded(expected), *warn_of_doubtful_starts(expected)))

    def resume_node(self, node: str) -> Operation:
        """Return a node to service; done when it is online, and its services have moved back.

        Raises RefusedError if a service would return whose stop could not complete.
        """
        before = read_view(self)
        require_node(before.snapshot, node)
        stops = StuckStops(before)
        if not stops.is_empty:
            for sid, reason in stops.find_in_plan(plan_command(before.snapshot, ResumeNode(node))).items():
                raise RefusedError(f"{node} is not resumed, because services would return, and {sid} {reason}")
        goal, outcome = partial(cluster_goals.return_node, node), partial(outcomes.describe_return, node)
        is_needed = changes_drain(before.snapshot, node, is_drained=False)
        operation = self._queue_moves(before, ResumeNode(node), goal, outcome, is_needed=is_needed)
        return replace(operation, warnings=tuple(caveats.warn_of_pause(before)))

    def pause(self, mode: Literal["freeze", "ignore"] = "freeze") -> Operation:
        """Release all watchdogs; done when work on the network can reset no node.

        No service is started, stopped or recovered until ``resume``. In the mode ``ignore``, services may be moved by
        hand. Raises RefusedError if the cluster is paused in the other mode.
        """
        seen = read(self.store)
        current = status_of(seen).disarm
        outcome = "The cluster is paused: no node is reset, and no service is recovered, until `hacore cluster resume`."
        if current is None or _is_queued(seen, ArmCluster):
            return self._queue(DisarmCluster(mode), cluster_goals.release_watchdogs, outcome=outcome)
        if current.mode != mode:
            raise RefusedError(
                f"the cluster is already paused, with --mode {current.mode}; to change the mode, run "
                f"`hacore cluster resume` while the network works, and then `hacore cluster pause --mode {mode}`"
            )
        return Operation(self, cluster_goals.release_watchdogs, _outcome=outcome)

    def resume(self) -> Operation:
        """Manage the services again after ``pause``. Unless the cluster is paused, nothing changes."""
        seen = read(self.store)
        if status_of(seen).disarm is None and not _is_queued(seen, DisarmCluster):
            outcome = partial(outcomes.describe_resumption, "The cluster is not paused.")
            return Operation(self, partial(goals.reach_all, ()), _outcome=outcome)
        outcome = partial(outcomes.describe_resumption, "The cluster manages its services again.")
        return self._queue(ArmCluster(), cluster_goals.arm_cluster, outcome=outcome)

    def shutdown(self, *, timeout_s: float = 0.0) -> Operation:
        """Stop all services in the reverse of their start order; done when none runs. Arms a disarmed cluster.

        The services start again when hacore starts on any node, or after ``cancel_shutdown``.

        While the store does not answer, the request is retried for up to ``timeout_s``. Then this raises
        StoreUnavailableError if nothing was requested, and WaitTimeoutError if the request may have been written.
        """
        return self._request_shutdown(True, timeout_s, cluster_goals.stop_all_services)

    def cancel_shutdown(self, *, timeout_s: float = 0.0) -> Operation:
        """End a ``shutdown``, if there is one; done when the master has requested the starts.

        Retries as ``shutdown``.
        """
        return self._request_shutdown(False, timeout_s)

    def check_fencing(self, node: str) -> list[str]:
        """Return the services that ``fence`` would stop by force. Raises the same errors, but changes nothing."""
        records = self._check_fenceable(node).manager.services
        return sorted(sid for sid, record in records.items() if record.node == node)

    def fence(self, node: str) -> Operation:
        """Fence a node that seems to run; done when its services are recovered. Raises RefusedError if paused."""
        before = self._check_fenceable(node)
        local = sorted(sid for sid, record in before.manager.services.items() if record.node == node)
        running = [sid for sid in local if before.state.placement.is_running(sid)]
        # A service that no other node can take has not moved, so the wait for moved services would miss it.
        recovery = partial(service_goals.reach_states, before, dict.fromkeys(running, "started"))
        goal = partial(goals.reach_all, [partial(cluster_goals.fence_node, node), recovery])
        outcome = partial(outcomes.describe_fencing, node, running)
        # For a node that is marked already, the command only keeps its devices from switching it on again.
        is_needed = before.manager.nodes.get(node) != "fence" or node in settings_of(before.snapshot).fencing
        return self._queue_moves(before, FenceNode(node), goal, outcome, is_needed=is_needed)

    def confirm_off(self, node: str) -> Operation:
        """Confirm that a node is powered off, so that its services are recovered.

        If the node is still running, its services will run twice and may corrupt data. Raises RefusedError if the
        cluster is paused, or if a fence device of the node reports on.
        """
        before = self._check_fenceable(node)
        self._refuse_powered_node(before.snapshot, node)
        revision = before.snapshot[agent_lock_key(node)].revision
        outcome = f"{node} counts as off, so its services can run elsewhere."
        is_needed = any(node in {record.node, record.target} for record in before.manager.services.values())
        is_needed = is_needed or node in before.manager.left_running or before.manager.get_power_state(node) == "off"
        is_needed = is_needed or bool(read_owners(before.snapshot).select(node))
        goal = partial(cluster_goals.release_services, node)
        return self._queue(ConfirmOff(node, revision), goal, outcome=outcome, is_needed=is_needed)

    def _refuse_powered_node(self, snapshot: Snapshot, node: str) -> None:
        """Raise RefusedError if a fence device of the node reports on.

        A device that does not answer is only a warning, because a BMC loses its power together with its machine.
        """
        from hacore.admin.api.node_queries import QUERY_TIMEOUT_S, query_levels

        levels = settings_of(snapshot).fencing.get(node)
        if not levels:
            return
        self.on_progress(f"asking the fence devices of {node}, for up to {QUERY_TIMEOUT_S:g} s")
        answers = query_levels(levels, QUERY_TIMEOUT_S)
        for answer in answers:
            if answer.state == "on":
                raise RefusedError(
                    f"{node} may be running: its fence device {answer.agent} (level {answer.level}) reports on; "
                    "switch it off through that device, and repeat this command; if the device belongs to another "
                    f"machine, run `hacore node device {node} --remove --level {answer.level}`"
                )
        for answer in answers:
            if answer.problem:
                self.on_progress(
                    f"warning: hacore cannot check with {answer.agent} (level {answer.level}) that {node} is off: "
                    f"{answer.problem}"
                )

    def _check_fenceable(self, node: str) -> ClusterView:
        """Return the present view. Raises NotFoundError and RefusedError unless the node can be fenced."""
        view = read_view(self)
        require_node(view.snapshot, node)
        if view.manager.disarm:
            raise RefusedError("the cluster is paused, so no services are recovered; run `hacore cluster resume`")
        return view

    def _queue(
        self, instruction: Instruction, *awaited: Goal, outcome: Outcome = "", is_needed: bool = True
    ) -> Operation:
        """Queue a command, unless it is the last one already, as after an attempt whose answer was lost.

        The callers' checks only give early answers: the master checks each command again when it takes it. A
        confirmation names the revision of the node's lock, so a delay can only make the master refuse it.

        A command that ``is_needed`` has an effect in the state that the caller has read. Any other is queued all the
        same, because that state may be outdated.
        """
        is_repeated = False

        def append(seen: Snapshot) -> dict[str, Commands]:
            nonlocal is_repeated
            current = commands_of(seen)
            is_repeated = bool(current.queue) and current.queue[-1].text == instruction.text
            if is_repeated:
                return {COMMANDS: current}
            return {COMMANDS: append_command(current, instruction, time_of_day_s())}

        queued = update_all(self.store, append, prefix=COMMANDS)[COMMANDS].queue[-1]
        goal = partial(goals.reach_all, [partial(goals.process_command, queued.id), *awaited])
        return Operation(self, goal, command=queued, _outcome=outcome, is_changed=is_needed and not is_repeated)

    def _queue_moves(
        self, before: ClusterView, instruction: Instruction, goal: Goal, outcome: Outcome, *, is_needed: bool
    ) -> Operation:
        """Queue a command that is done when the goal is reached, and the services that it has moved run again."""
        operation = self._queue(
            instruction, goal, partial(service_goals.run_after_moves, before), outcome=outcome, is_needed=is_needed
        )
        is_any_running = any(record.running for record in before.manager.services.values())
        return replace(operation, _starts_services=is_any_running, _before=before)

    def _request_shutdown(self, is_wanted: bool, timeout_s: float, *awaited: Goal) -> Operation:
        """Queue the begin or the end of a shutdown. Retries for up to ``timeout_s`` if the store fails."""
        instruction = BeginShutdown() if is_wanted else EndShutdown()
        deadline_s, may_be_queued, is_first_attempt = now_s() + timeout_s, False, True
        is_changed = False
        while True:
            try:
                seen = read(self.store)  # if this fails, nothing was written
                is_changed |= commands.is_shutdown_requested(seen) != is_wanted  # a retry may find its own command
                may_be_queued = True
                before = ClusterView(seen, time_of_day_s())
                return replace(self._queue(instruction, *awaited), is_changed=is_changed, _before=before)
            except StoreUnavailableError as problem:
                if now_s() >= deadline_s:
                    if not may_be_queued:
                        raise
                    advice = "the command may have been queued; see `hacore status`"
                    raise WaitTimeoutError(f"the store did not answer within {timeout_s:g} s; {advice}") from problem
            if is_first_attempt:
                self.on_progress("waiting for the store")
            is_first_attempt = False
            time.sleep(RETRY_INTERVAL_S)


def read_view(cluster: StoreConnection) -> ClusterView:
    """Read all documents. Raises StoreError and DocumentError."""
    return _build_view(read_unchecked(cluster.store))


def _build_view(seen: Snapshot) -> ClusterView:
    """Return the view of unchecked documents. Raises DocumentError if an invalid one blocks all decisions."""
    view = ClusterView(seen, time_of_day_s())
    leave_out_invalid(seen, view.document_filter)
    return view


def follow(cluster: StoreConnection, goal: Goal, timeout_s: float) -> Progress:
    """Report the progress until it can no longer change, for up to ``timeout_s``. Returns the last progress."""
    deadline_s = now_s() + timeout_s
    shown = ""
    while True:
        began_cpu_s = thread_time()
        seen = cluster.store.read(("",))
        if isinstance(seen, Unavailable):
            progress, since = Progress(f"the store does not answer: {seen.reason}"), 0
        else:
            progress, since = check_goal(goal, _build_view(seen)), seen.revision
        if progress.done is None and progress.text not in {shown, ""}:
            cluster.on_progress(WaitStep(progress.text))
        shown = progress.text
        if progress.done is not None or not now_s() < deadline_s:  # a timeout of NaN has passed, too
            return progress
        until_s = min(deadline_s, now_s() + READ_INTERVAL_S)
        pause_s = min(PAUSE_FACTOR * (thread_time() - began_cpu_s), until_s - now_s())
        if pause_s > 0:
            time.sleep(pause_s)
        while now_s() < until_s and not cluster.store.has_changed(since, ("",)):
            time.sleep(POLL_INTERVAL_S)


def plan_command(snapshot: Snapshot, instruction: Instruction) -> Plan:
    """Return the effects of a command in the master's queue."""
    from hacore.core.manager.dry_run import plan, with_documents

    def append(settled: Snapshot) -> Snapshot:
        return with_documents(settled, {COMMANDS: dump(append_command(commands_of(settled), instruction))})

    return plan(snapshot, append, describe=describe_service)


def changes_drain(snapshot: Snapshot, node: str, *, is_drained: bool) -> bool:
    """Whether a drain of the node, or else the end of its drain, has an effect after the commands that are queued."""
    status = status_of(snapshot)
    for queued in reversed(_list_queued(snapshot)):
        if queued in {DrainNode(node), ResumeNode(node)}:
            return isinstance(queued, DrainNode) != is_drained
    has_held_move = any(record.node == node and record.is_move_held for record in status.services.values())
    return has_held_move or (node in status.maintenance) != is_drained


def _check_move(view: ClusterView, sid: str, node: str, *, may_be_live: bool) -> None:
    """Raise NotFoundError or RefusedError for a move that could not succeed."""
    snapshot, placement = view.snapshot, view.state.placement
    resource = get_managed(snapshot, sid)
    require_node(snapshot, node)
    if node == view.manager.services.get(sid, resource).node:
        raise RefusedError(f"{sid} is already on {node}; to restart it there, run `hacore restart {sid}`")
    if node in view.manager.maintenance and not _is_queued(snapshot, ResumeNode):
        raise RefusedError(f"{node} gets no services until `hacore node resume {node}`")
    rejection = find_move_rejection(placement, sid, node)
    # A live move has fewer obstacles. Only now is the driver asked, because its import would delay every move.
    if rejection and may_be_live and describe_service(sid, resource.config).can_migrate:
        rejection = find_move_rejection(placement, sid, node, is_live=True)
    if rejection:
        raise RefusedError(f"{sid} cannot move to {node}: {rejection.reason}; {rejection.filter.advice}")
    _refuse_pause(view)
    refuse_stuck(StuckStops(view).find_in_moves([sid], may_be_live=may_be_live))


def _refuse_pause(view: ClusterView) -> None:
    if caveats.is_paused(view):
        raise RefusedError("the cluster is paused, so no service can move; run `hacore cluster resume`")


def _list_queued(snapshot: Snapshot) -> list[Instruction]:
    return list_instructions(commands_of(snapshot).queue)


def _is_queued(snapshot: Snapshot, kind: type[Instruction]) -> bool:
    return any(isinstance(queued, kind) for queued in _list_queued(snapshot))
