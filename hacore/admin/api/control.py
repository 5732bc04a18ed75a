"""Operations that the daemons carry out later, and the commands for the master: moves, maintenance and fencing."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from functools import partial
from math import inf
from time import thread_time
from typing import TYPE_CHECKING, Literal

from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.api import goals
from hacore.admin.api.arguments import get_managed, require_member
from hacore.admin.api.goals import STILL_REQUESTED, Blockage, Goal, Progress, Work, check_goal
from hacore.admin.api.store_access import StoreConnection, describe_service, read, read_unchecked, update
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.codes import Condition, format_age
from hacore.admin.explain.node_conditions import check_mounts
from hacore.admin.explain.request_conditions import warn_of_doubtful_starts, warn_of_return, warn_of_stranded
from hacore.core.documents.schema import COMMANDS, Command, Commands, commands_of, dump, status_of
from hacore.core.documents.validation import leave_out_invalid
from hacore.core.errors import OperationFailedError, RefusedError, StoreUnavailableError, WaitTimeoutError
from hacore.core.manager import commands
from hacore.core.manager.node_lifecycle import HEALTHY_NODE_STATES, explain_old_nodes
from hacore.core.manager.queries import find_move_rejection, read_state
from hacore.core.protocol.locks import MANAGER_LOCK_KEY, agent_lock_key, heartbeat_key
from hacore.core.protocol.requests import Snapshot, Unavailable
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
"""A wait fails after this time without a sign of life from any node, or with the same Blockage."""
SETTLE_S = 2.0
"""How long a service must have run before its start is reported, because many mistakes end it within a moment."""


class WaitStep(str):
    """A line of progress that only shows for what a wait is waiting."""

    __slots__ = ()


class Operation(Struct, frozen=True):
    """A request that is in the store. The daemons carry it out, whether or not the caller waits."""

    _cluster: StoreConnection
    _goal: Goal
    warnings: tuple[Condition, ...] = ()
    command: Command | None = None
    """The entry in the master's queue; None if the request has changed the configuration directly."""
    _describe: Callable[[ClusterView], str] = lambda _: ""
    """Returns the sentence for the goal, once that is reached."""
    _starts_services: bool = False

    __repr__ = object.__repr__  # the fields include the configuration, with its secrets

    def progress(self) -> Progress:
        """Return the current progress, without waiting."""
        return check_goal(self._goal, _build_view(read_unchecked(self._cluster.store)))

    def wait(self, timeout_s: float | None = None) -> str:
        """Return one sentence when the request has had its effect, even if the store has failed to answer meanwhile.

        Raises OperationFailedError if the request was refused, a node has failed to carry it out, or it cannot proceed
        without an operator. Raises WaitTimeoutError after ``timeout_s``; by default, after five minutes in which no
        node has worked on it. Neither cancels the request, so the caller may wait again.
        """
        watch = _Watch(self._cluster, self._goal, timeout_s)
        view = watch.await_goal()
        if self._starts_services:
            time.sleep(SETTLE_S)
            view = watch.await_goal()
        return self._describe(view)


class _Watch:
    """Follows a goal, and gives up when waiting longer is of no use."""

    def __init__(self, cluster: StoreConnection, goal: Goal, timeout_s: float | None) -> None:
        self._cluster, self._goal, self._timeout_s = cluster, goal, timeout_s
        self._began_s = self._worked_s = self._checked_s = self._alive_s = now_s()
        self._blocked_s, self._life_revision = inf, 0
        self._view: ClusterView | None = None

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
                raise WaitTimeoutError(f"not done after {format_age(waited_s)}: {progress.text}. {STILL_REQUESTED}")

    def _find_deadline_s(self) -> float:
        return self._worked_s + IDLE_TIMEOUT_S if self._timeout_s is None else self._began_s + self._timeout_s

    def _check(self, view: ClusterView) -> goals.Obstacles:
        self._view = view
        if (obstacle := next(self._goal(view), None)) is None:
            return
        if self._is_deserted(view):
            advice = "start it with `systemctl start hacore`, or a local cluster with `hacore local up`"
            raise OperationFailedError(f"hacore runs on no node; {advice}. {STILL_REQUESTED}")
        if isinstance(obstacle, Work):
            self._worked_s = now_s()
        self._blocked_s = min(self._blocked_s, now_s()) if isinstance(obstacle, Blockage) else inf
        if now_s() - self._blocked_s >= PATIENCE_S:
            raise OperationFailedError(f"{obstacle}. {STILL_REQUESTED}")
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

    def move(self, sid: str, node: str, *, restart: bool = False) -> Operation:
        """Move a service to ``node``: live if its type supports that. Otherwise, or with ``restart``, stop it first.

        A stopped service is assigned to ``node``, and stays stopped. Raises RefusedError if the service is unmanaged or
        already there, could not start on the node, or if a hanging mount would keep its stop from completing.
        """
        return _move(self, "relocate" if restart else "migrate", sid, node)

    def cancel_move(self, sid: str) -> Operation:
        """Abort the live move of a service, if it has one; failed if the service has left its node all the same."""
        source = get_managed(read(self.store), sid).node
        operation = queue_command(self, lambda _: f"cancel-move {sid}", partial(goals.abort_move, sid, source))
        return replace(operation, _describe=partial(goals.describe_move, sid))

    def drain(self, node: str) -> Operation:
        """Move all services away from a node; done when they run elsewhere, and it can be powered off.

        Raises RefusedError while paused, and if a hanging mount would keep a stop from completing.
        """

        def make_command(snapshot: Snapshot) -> str:
            require_member(snapshot, node)
            _refuse_if_paused(snapshot, "no service can move")
            _refuse_stuck_stops(find_stuck_drain(snapshot, node))
            return f"enable-node-maintenance {node}"

        before = read_view(self)
        operation = _queue_moves(self, before, make_command, partial(goals.drain_node, node))
        # The rest only adds warnings, so the drain need not wait for it, or for its imports.
        from hacore.admin.api.status_reader import find_quorum_warnings

        quorum = find_quorum_warnings(self.store, before.snapshot, node)
        expected = plan_command(before.snapshot, f"enable-node-maintenance {node}")
        warnings = (*quorum, *warn_of_stranded(expected), *warn_of_doubtful_starts(expected))
        sentence = f"{node} is drained, and runs no services until `hacore node resume {node}`."
        return replace(operation, warnings=warnings, _describe=lambda _: sentence)

    def resume_node(self, node: str) -> Operation:
        """Return a node to service; done when it is online, and its services have moved back."""

        def make_command(snapshot: Snapshot) -> str:
            require_member(snapshot, node)
            return f"disable-node-maintenance {node}"

        operation = _queue_moves(self, read_view(self), make_command, partial(goals.return_node, node))
        return replace(operation, _describe=partial(goals.describe_node, node))

    def pause(self, mode: Literal["freeze", "ignore"] = "freeze") -> Operation:
        """Release all watchdogs; done when work on the network can reset no node.

        No service is started, stopped or recovered until ``resume``. In the mode ``ignore``, services may be moved by
        hand. Raises RefusedError if the cluster is paused in the other mode.
        """
        seen = read(self.store)
        current = status_of(seen).disarm
        if current is None or _is_queued(seen, "arm-ha"):
            operation = queue_command(self, lambda _: f"disarm-ha {mode}", goals.release_watchdogs)
        elif current.mode != mode:
            raise RefusedError(f"the cluster is already paused, with --mode {current.mode}")
        else:
            operation = Operation(self, goals.release_watchdogs)
        sentence = (
            "The cluster is paused: no node is reset, and no service is recovered, until `hacore cluster resume`."
        )
        return replace(operation, _describe=lambda _: sentence)

    def resume(self) -> Operation:
        """Manage the services again after ``pause``. Unless the cluster is paused, nothing changes."""
        seen = read(self.store)
        if problem := explain_old_nodes(seen):
            raise RefusedError(problem)
        if status_of(seen).disarm is None and not _is_queued(seen, "disarm-ha"):
            return Operation(self, partial(goals.reach_all, ()), _describe=lambda _: "The cluster is not paused.")
        operation = queue_command(self, lambda _: "arm-ha", goals.arm_cluster)
        return replace(operation, _describe=lambda _: "The cluster manages its services again.")

    def shutdown(self, *, timeout_s: float = 0.0) -> Operation:
        """Stop all services in the reverse of their start order; done when none runs. Arms a disarmed cluster.

        The services start again when hacore starts on any node, or after ``cancel_shutdown``.

        While the store does not answer, the request is retried for up to ``timeout_s``. Then this raises
        StoreUnavailableError if nothing was requested, and WaitTimeoutError if the request may have been written.
        """
        return _queue_with_retries(self, "shutdown-cluster", timeout_s, goals.stop_all_services)

    def cancel_shutdown(self, *, timeout_s: float = 0.0) -> Operation:
        """End a ``shutdown``, if there is one; done when the master has requested the starts.

        Retries as ``shutdown``.
        """
        return _queue_with_retries(self, "resume-cluster", timeout_s)

    def check_fencing(self, node: str) -> list[str]:
        """Return the services that ``fence`` would stop by force. Raises the same errors, but changes nothing."""
        seen = read(self.store)
        _require_fenceable(seen, node)
        return sorted(sid for sid, record in status_of(seen).services.items() if record.node == node)

    def fence(self, node: str) -> Operation:
        """Fence a node that seems to run; done when its services are recovered. Raises RefusedError if paused."""

        def make_command(snapshot: Snapshot) -> str:
            _require_fenceable(snapshot, node)
            return f"fence {node}"

        operation = _queue_moves(self, read_view(self), make_command, partial(goals.fence_node, node))
        return replace(operation, _describe=lambda _: f"{node} is fenced, and its services have left it.")

    def confirm_off(self, node: str) -> Operation:
        """Confirm that a node is powered off, so that its services are recovered. Raises RefusedError if disarmed.

        If the node is still running, its services will run twice and may corrupt data.
        """

        def make_command(snapshot: Snapshot) -> str:
            _require_fenceable(snapshot, node)
            return f"confirm-off {node} {snapshot[agent_lock_key(node)].revision}"

        operation = queue_command(self, make_command, partial(goals.release_services, node))
        return replace(operation, _describe=lambda _: f"{node} counts as off, so its services can run elsewhere.")


def queue_command(cluster: StoreConnection, make_command: Callable[[Snapshot], str], *awaited: Goal) -> Operation:
    """Queue the command that ``make_command`` builds from the documents."""

    def change(snapshot: Snapshot) -> Commands:
        return commands.append(commands_of(snapshot), make_command(snapshot), time_of_day_s())

    return _write_queue(cluster, change, *awaited)


def _queue_moves(
    cluster: StoreConnection, before: ClusterView, make_command: Callable[[Snapshot], str], goal: Goal
) -> Operation:
    """Queue a command that is done when the goal is reached, and the services that it has moved run again."""
    operation = queue_command(cluster, make_command, goal, partial(goals.run_after_moves, before))
    return replace(operation, _starts_services=any(record.running for record in before.manager.services.values()))


def read_view(cluster: StoreConnection) -> ClusterView:
    """Read all documents. Raises StoreError and DocumentError."""
    return _build_view(read_unchecked(cluster.store))


def _queue_with_retries(cluster: StoreConnection, text: str, timeout_s: float, *awaited: Goal) -> Operation:
    """Queue a command that has no effect if it is repeated. Retries for up to ``timeout_s`` if the store fails."""
    deadline_s, may_be_queued, is_first_attempt = now_s() + timeout_s, False, True

    def change(snapshot: Snapshot) -> Commands:
        nonlocal may_be_queued
        current = commands_of(snapshot)
        may_be_queued = True
        if current.queue and current.queue[-1].text == text:  # as after an attempt whose answer was lost
            return current
        return commands.append(current, text, time_of_day_s())

    while True:
        try:
            return _write_queue(cluster, change, *awaited)
        except StoreUnavailableError as problem:
            if now_s() >= deadline_s:
                if not may_be_queued:
                    raise
                advice = "the command may have been queued; see `hacore status`"
                raise WaitTimeoutError(f"the store did not answer within {timeout_s:g} s; {advice}") from problem
        if is_first_attempt:
            cluster.on_progress("waiting for the store")
        is_first_attempt = False
        time.sleep(RETRY_INTERVAL_S)


def _write_queue(cluster: StoreConnection, change: Callable[[Snapshot], Commands], *awaited: Goal) -> Operation:
    """Change the queue, and return the operation for its last command."""
    queued = update(cluster.store, COMMANDS, change).queue[-1]
    goal = partial(goals.reach_all, [partial(goals.process_command, queued.id), *awaited])
    return Operation(cluster, goal, command=queued)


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


def plan_command(snapshot: Snapshot, text: str) -> Plan:
    """Return the effects of a command in the master's queue, such as ``stop proc:web 10``."""
    from hacore.core.manager.dry_run import plan, with_documents

    def append(settled: Snapshot) -> Snapshot:
        return with_documents(settled, {COMMANDS: dump(commands.append(commands_of(settled), text))})

    return plan(snapshot, append, describe=describe_service)


def find_stuck_stops(snapshot: Snapshot, verb: str, moved: Iterable[str]) -> dict[str, str]:
    """Return the running services that these moves would stop, and that a hanging mount would keep down, and why."""
    status = status_of(snapshot)
    reachable = (node for node, state in status.nodes.items() if state in HEALTHY_NODE_STATES)
    hanging = {node: warning.text for node in reachable for warning in check_mounts(snapshot, node)}
    if not hanging:  # then no driver need be imported
        return {}
    placement, stuck = read_state(snapshot).placement, {}
    for leader in moved:
        stopped = [*filter(placement.is_running, placement.rules.companions(leader))]
        if verb == "migrate":
            stopped = [it for it in stopped if not describe_service(it, placement.resource(it).config).can_migrate]
        for sid in placement.add_dependents(stopped):
            if placement.resource(sid).shared_storage and (text := hanging.get(status.services[sid].node)):
                stuck[sid] = f"would stay down: {text}"
    return stuck


def find_stuck_drain(snapshot: Snapshot, node: str) -> dict[str, str]:
    """Return the result of :func:`find_stuck_stops` for the maintenance of a node."""
    local = [sid for sid, record in status_of(snapshot).services.items() if record.node == node]
    return find_stuck_stops(snapshot, "migrate", local)


def _refuse_stuck_stops(stuck: dict[str, str]) -> None:
    for sid, reason in stuck.items():
        raise RefusedError(f"nothing is moved, because {sid} {reason}")


def _move(cluster: StoreConnection, verb: str, sid: str, node: str) -> Operation:
    attempts: list[Snapshot] = []

    def make_command(snapshot: Snapshot) -> str:
        attempts.append(snapshot)
        resource = get_managed(snapshot, sid)
        require_member(snapshot, node)
        state = read_state(snapshot)
        record = state.status.services.get(sid)
        if node == (record.node if record else resource.node):
            raise RefusedError(f"{sid} is already on {node}; to restart it there, run `hacore restart {sid}`")
        if node in state.status.maintenance and not _is_queued(snapshot, "disable-node-maintenance"):
            raise RefusedError(f"{node} gets no services until `hacore node resume {node}`")
        rejection = find_move_rejection(state.placement, sid, node)
        # A live move has fewer obstacles. Only now is the driver asked, because its import would delay every move.
        if rejection and verb == "migrate" and describe_service(sid, resource.config).can_migrate:
            rejection = find_move_rejection(state.placement, sid, node, is_live=True)
        if rejection:
            raise RefusedError(f"{sid} cannot move to {node}: {rejection.reason}; {rejection.filter.advice}")
        _refuse_if_paused(snapshot, "no service can move")
        _refuse_stuck_stops(find_stuck_stops(snapshot, verb, [sid]))
        return f"{verb} {sid} {node}"

    def complete_move(view: ClusterView) -> goals.Obstacles:
        return goals.complete_move(before, sid, node, expected.nodes[sid] if returns else node, view)

    operation = queue_command(cluster, make_command, complete_move)
    before = ClusterView(attempts[-1], time_of_day_s())
    # The plan only adds warnings, so the move need not wait for it.
    expected = plan_command(attempts[-1], f"{verb} {sid} {node}")
    returns = tuple(warn_of_return(expected, sid, node))
    return replace(
        operation,
        warnings=(*returns, *warn_of_doubtful_starts(expected)),
        _describe=partial(goals.describe_move, sid),
        _starts_services=before.is_running(sid),
    )


def _refuse_if_paused(snapshot: Snapshot, consequence: str) -> None:
    if status_of(snapshot).disarm and not _is_queued(snapshot, "arm-ha"):
        raise RefusedError(f"the cluster is paused, so {consequence}; run `hacore cluster resume`")


def _is_queued(snapshot: Snapshot, verb: str) -> bool:
    return any(command.text.split()[:1] == [verb] for command in commands_of(snapshot).queue)


def _require_fenceable(snapshot: Snapshot, node: str) -> None:
    require_member(snapshot, node)
    if status_of(snapshot).disarm:
        raise RefusedError("the cluster is paused, so no services are recovered; run `hacore cluster resume`")
