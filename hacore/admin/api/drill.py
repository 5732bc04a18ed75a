"""A drill: runs a service on each of its standbys in turn, because only a start shows that a node can run it."""

# A comparison of the standbys' files and packages once called 7 of 14 broken standbys ready, and failed 3 of 8 good
# ones for files that Debian generates on each machine.
from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.api import control, goals, service_goals
from hacore.admin.api.arguments import get_managed
from hacore.admin.api.configuration import Draft
from hacore.admin.api.control import Controller, read_view
from hacore.admin.api.data_checks import find_data_left_behind
from hacore.admin.api.etcd_view import find_quorum_warnings
from hacore.admin.api.goals import Obstacles
from hacore.admin.api.store_access import StoreConnection, describe_service, read
from hacore.admin.api.stuck_stops import StuckStops
from hacore.admin.api.write_path import write_configuration
from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.checks import HEALTHY, STARTING, UNKNOWN, UNMONITORED, is_ready
from hacore.core.documents.progress import describe_stall
from hacore.core.documents.resources import resources_of
from hacore.core.documents.settings_document import settings_of
from hacore.core.errors import (
    HacoreError,
    OperationFailedError,
    RefusedError,
    StoreError,
    StoreUnavailableError,
)
from hacore.core.findings.phrases import join_texts
from hacore.core.manager.dry_run import plan
from hacore.core.manager.placement.filters import APART, LATE_MOUNT_OF_COMMAND, ROOM, STRICT_RULE
from hacore.core.manager.queries import find_move_rejection
from hacore.linux.clock import now_s

MOVE_TIMEOUT_S = 600.0


class DrillMove(Struct, frozen=True):
    """One move of a drill."""

    node: str
    downtime_s: float | None
    """From the request until the services and their dependents were reported as running and healthy; None if the
    services were not. After a failed move, it counts from the request of that move."""
    problem: str = ""


class DrillReport(Struct):
    """The result for one service. The fields are the keys of each entry of ``hacore drill --json``."""

    services: list[str]
    """The service, and the started ones that stay together with it."""
    node: str
    """Where they ran before the drill."""
    has_health_check: bool
    """Whether one of these services, or one that requires them, has a health check. The drill waits for it."""
    excluded: dict[str, str] = {}
    """By node: the rule, the maintenance or the lack of memory because of which it is no standby."""
    unavailable: dict[str, str] = {}
    """By standby: why it could not be tried, for example because it is offline."""
    obstacles: list[str] = []
    """What prevents a failover to any node. With an obstacle, nothing is moved."""
    moves: list[DrillMove] = []
    passed: bool = False
    """Whether each standby has run the services, and they have returned."""


class DrillController(Controller):
    """The method of ``Cluster`` that rehearses failovers."""

    def drill(self, sid: str | None = None, *, timeout_s: float = MOVE_TIMEOUT_S) -> list[DrillReport]:
        """Stop a service, run it on each standby in turn, and return it. Without ``sid``, drill all started services.

        Each move may take ``timeout_s``. After a failure or a KeyboardInterrupt, the service returns at once. If it
        cannot return, no further service is drilled. Problems are in the result. Raises NotFoundError and StoreError.
        """
        started = (name for name, resource in resources_of(read(self.store)).items() if resource.state == "started")
        due = sorted(started) if sid is None else [sid]
        reports = []
        while due:
            report = _drill_service(self, due[0], timeout_s)
            reports.append(report)
            if report.moves and report.moves[-1].problem:
                break
            due = [other for other in due if other not in report.services]
        return reports


def _drill_service(cluster: Controller, sid: str, timeout_s: float) -> DrillReport:
    view = read_view(cluster)
    get_managed(view.snapshot, sid)
    companions = sorted((view.resources.keys() - {sid}).intersection(view.rules.companions(sid)))
    sids = [sid, *(other for other in companions if view.resources[other].state == "started")]
    awaited = [view.services[name] for name in (*sids, *_list_working_dependents(view, sids))]
    has_health_check = any(service.has_health_check or service.health for service in awaited)
    report = DrillReport(sids, view.services[sid].node, has_health_check)
    targets = _choose_targets(view, report)
    report.obstacles += _find_obstacles(cluster, view, sids, report.node)
    report.obstacles += find_data_left_behind(view.state.placement, sids).values()
    if not (targets or report.unavailable or report.obstacles):
        report.obstacles.append(f"no other node may run {sid}; allow one in its rules, with `hacore edit`")
    if targets and not report.obstacles:
        report.moves = _Tour(cluster, sids, report.node, timeout_s).run(view, targets)
        report.passed = not (report.unavailable or any(move.problem for move in report.moves))
    return report


def _is_serving(view: ClusterView, sid: str, node: str) -> bool:
    """Whether the service runs on the node with all its members, and no health check is failing or starting."""
    record, lrm = view.manager.services.get(sid), view.lrms[node]
    if record is None or sid not in view.resources or (record.state, record.node) != ("started", node):
        return False
    return view.is_running(sid) and is_ready(lrm.get_answer(record.request_id).health)


def _choose_targets(view: ClusterView, report: DrillReport) -> list[str]:
    """Return the nodes that the master could choose, and add the others to the report.

    Only what operators have configured counts as an exclusion.
    """
    placement, targets = view.state.placement, []
    for node in sorted(view.state.node_names - {report.node}):
        if reason := STRICT_RULE.explain(placement, report.services[0], node):
            report.excluded[node] = reason
        elif node in view.manager.maintenance:
            report.excluded[node] = f"{node} is drained"
        elif node not in placement.online:
            report.unavailable[node] = f"{node} is not online; see `hacore status`"
        elif view.is_stalled(node, "lrm"):
            report.unavailable[node] = f"{node} cannot take over, because {describe_stall('lrm')}"
        elif rejections := [it for sid in report.services for it in placement.find_rejections(sid, [node])]:
            reasons = report.excluded if rejections[0].filter in {APART, ROOM} else report.unavailable
            reasons[node] = rejections[0].reason
        elif reason := LATE_MOUNT_OF_COMMAND.explain(placement, report.services[0], node):
            report.unavailable[node] = reason
        else:
            targets.append(node)
    return targets


def _find_obstacles(cluster: StoreConnection, view: ClusterView, sids: Sequence[str], home: str) -> Iterator[str]:
    """Yield why the services must not be moved, or why a failure of their node would leave them down anyway."""
    yield from (warning.text for warning in find_quorum_warnings(cluster.store, view.snapshot, home))
    for sid, reason in StuckStops(view).find_in_stops(sids).items():
        yield f"{sid} {reason}"
    expected = plan(view.snapshot, lambda seen: seen, (home,), describe=describe_service)
    for sid in sids:
        if not _is_serving(view, sid, home):
            yield f"a drill needs {sid} running and healthy on {home}; see `hacore why {sid}`"
        elif view.services[sid].health == UNKNOWN:
            yield f"the health check of {sid} cannot be run on {home}; see `hacore status`"
        elif sid in expected.unplaced:
            yield f"if {home} fails, {sid} has no node: {expected.reasons[sid]}"
        elif obstacle := expected.stranded.get(sid) or expected.waiting.get(sid):
            yield f"if {home} fails, {sid} {obstacle}"
        elif rejection := find_move_rejection(view.state.placement, sid, home):
            yield f"{sid} could not return to {home}: {rejection.reason}; {rejection.filter.advice}"


class _Tour:
    """Moves services that stay together through other nodes, and back to ``home``."""

    def __init__(self, cluster: Controller, sids: list[str], home: str, timeout_s: float) -> None:
        def report(text: str) -> None:
            with suppress(OSError):  # a lost terminal must not prevent the return
                cluster.on_progress(text)

        self._cluster = Controller(cluster.directory, cluster.store, report)
        self._sids, self._home, self._timeout_s = sids, home, timeout_s
        self._down_since_s: float | None = None
        self._dependents: list[str] = []
        """The other services that each move restarts, if they worked before the drill."""

    def run(self, view: ClusterView, targets: Sequence[str]) -> list[DrillMove]:
        """Return the moves. The last one is the return."""
        moves = []
        self._dependents = _list_working_dependents(view, self._sids)
        with _suspend_settings(self._cluster, _list_moving_settings(view, self._sids)):
            try:
                for node in targets:
                    moves.append(self._visit(node))
                    if moves[-1].problem:
                        break
                back = self._return()
            except BaseException:
                self._return()
                raise
        if not back.problem:
            back = self._await_dependents(back, None, max(self._timeout_s, MOVE_TIMEOUT_S))
        return [*moves, back]

    def _visit(self, node: str) -> DrillMove:
        try:
            before = read_view(self._cluster)
            self._move(node, self._timeout_s)
        except HacoreError as problem:
            return DrillMove(node, None, str(problem))
        return self._await_dependents(self._finish(node), before, self._timeout_s)

    def _return(self) -> DrillMove:
        self._cluster.on_progress(f"returning to {self._home}")
        timeout_s = max(self._timeout_s, MOVE_TIMEOUT_S)
        try:
            self._await(self._check_movable, timeout_s)
            try:
                self._move(self._home, timeout_s)
            except (RefusedError, StoreUnavailableError):  # after a failed start, the master's own move may come first
                self._await(self._check_movable, timeout_s)
                self._move(self._home, timeout_s)
        except HacoreError as problem:
            text = f"{problem}; see `hacore status`, then run `hacore move {self._sids[0]} {self._home}`"
            self._cluster.on_progress(f"the return has failed: {text}")
            return DrillMove(self._home, None, text)
        return self._finish(self._home)

    def _finish(self, node: str) -> DrillMove:
        since_s, self._down_since_s = self._down_since_s, None
        return DrillMove(node, 0.0 if since_s is None else round(now_s() - since_s, 1))

    def _await_dependents(self, move: DrillMove, before: ClusterView | None, timeout_s: float) -> DrillMove:
        """Return the move when the dependents work again, or else with their problem."""
        if not self._dependents:
            return move
        began_s = now_s()
        try:
            self._await(partial(self._check_dependents, before), timeout_s)
        except HacoreError as problem:
            return replace(move, problem=str(problem))
        return replace(move, downtime_s=round((move.downtime_s or 0.0) + now_s() - began_s, 1))

    def _check_dependents(self, before: ClusterView | None, view: ClusterView) -> Obstacles:
        """Wait until all dependents work at the same time: one may fail again while the next is starting."""
        for sid in self._dependents:
            progress = goals.check_goal(partial(_check_dependent, before, sid), view)
            text = f"the dependent {sid} is not ready ({progress.text})"
            if progress.done is False:
                raise OperationFailedError(text)
            if not progress.done:
                yield text

    def _move(self, node: str, timeout_s: float) -> None:
        """Return when all services work on the node. Raises RefusedError if the move has not begun."""
        before, began_s = read_view(self._cluster), now_s()
        records = before.manager.services
        if away := [sid for sid in self._sids if sid in records and records[sid].node != node]:
            command = self._cluster.move(away[0], node, restart=True).command
            assert command is not None
            progress = control.follow(self._cluster, partial(goals.process_command, command.id), timeout_s)
            if progress.done is False:
                raise RefusedError(progress.text)
            self._down_since_s = self._down_since_s or began_s
            if not progress.done:
                raise OperationFailedError(f"not begun after {timeout_s:g} s: {progress.text}")
        self._await(partial(self._check_arrivals, before, node), timeout_s)
        self._cluster.on_progress(f"{self._sids[0]} works on {node}")

    def _await(self, goal: goals.Goal, timeout_s: float) -> None:
        progress = control.follow(self._cluster, goal, timeout_s)
        if progress.done is None:
            raise OperationFailedError(f"not done after {timeout_s:g} s: {progress.text}")
        if not progress.done:
            raise OperationFailedError(progress.text)

    def _check_movable(self, view: ClusterView) -> Obstacles:
        """Wait until no move is queued or in progress, because the master refuses another one meanwhile."""
        if view.commands:
            yield "waiting for an earlier request"
        for sid in self._sids:
            if (record := view.manager.services.get(sid)) and record.state not in {"started", "stopped"}:
                if record.state == "error":
                    raise OperationFailedError(str(goals.describe_wait(view, sid)))
                yield goals.describe_wait(view, sid)

    def _check_arrivals(self, before: ClusterView, node: str, view: ClusterView) -> Obstacles:
        """Wait until all services work on the node. Fails as soon as any of them has failed."""
        pending: list[goals.Obstacle | str] = []
        for sid in self._sids:
            _require_started(view, sid)
            # The usual retries would prolong the outage, unless the service has nowhere better to go.
            if node != self._home:
                pending += _check_visit(before, view, sid, node)
            if not _is_serving(view, sid, node):
                pending += [*service_goals.arrive(sid, node, view), f"{sid} does not work on {node} yet"]
        return iter(pending)


def _check_dependent(before: ClusterView | None, sid: str, view: ClusterView) -> Obstacles:
    """Wait until the dependent works after its restart. With ``before``, its first failure since then is final."""
    _require_started(view, sid)
    record = view.manager.services[sid]
    if record.state == "error":
        raise OperationFailedError(str(goals.describe_wait(view, sid)))
    # While its stop is due, the reports are about the run before the move.
    is_current = record.state == "started" and sid not in view.manager.dependent_stops
    if before and is_current:
        yield from _check_visit(before, view, sid, record.node)
    if not (is_current and _is_serving(view, sid, record.node)):
        yield goals.describe_wait(view, sid)


def _check_visit(before: ClusterView, view: ClusterView, sid: str, node: str) -> list[str]:
    """Return the parts that do not work on the node yet. Fails for a failure there since ``before``."""
    lrm, pending = view.lrms[node], []
    if (problem := lrm.problems.get(sid)) and problem != before.lrms[node].problems.get(sid):
        raise OperationFailedError(str(problem.reason))
    for part, health in lrm.get_answer(view.manager.services[sid].request_id).health.items():
        subject = part or sid
        text = join_texts(": ", f"{subject} on {node}", health.state, health.explain().describe_with_advice(subject))
        if health.state in {STARTING, "waiting"}:
            pending.append(text)
        elif health.state not in {HEALTHY, UNMONITORED}:
            raise OperationFailedError(text)
    return pending


def _require_started(view: ClusterView, sid: str) -> None:
    if sid not in view.manager.services or sid not in view.resources or view.resources[sid].state != "started":
        raise OperationFailedError(f"another command has stopped or removed {sid}; see `hacore history {sid}`")


def _list_working_dependents(view: ClusterView, sids: Sequence[str]) -> list[str]:
    """Return the other services that work, and require one of these, also indirectly; each after those it requires."""
    required_by = view.dependents
    dependents = view.resources.keys() & {it for sid in sids for it in required_by.get(sid, ()) if it not in sids}
    working = (sid for sid in dependents if _is_serving(view, sid, view.services[sid].node))
    return sorted(working, key=lambda sid: (-len(required_by.get(sid, ())), sid))


def _list_moving_settings(view: ClusterView, sids: Sequence[str]) -> dict[str, list[str]]:
    """Return by service the settings because of which the master could end a visit early, or move a neighbor."""
    leaders = view.rules.unwanted_neighbors.get(view.rules.leader_of(sids[0]), ())
    neighbors = view.resources.keys() & {sid for leader in leaders for sid in view.rules.companions(leader)}
    rebalances, settings = settings_of(view.snapshot).rebalance, dict[str, list[str]]()
    for sid in (*sids, *sorted(neighbors)):
        has_preference = sid in view.rules.affected_services or view.manager.services[sid].maintenance_node
        if has_preference and view.resources[sid].failback:
            settings.setdefault(sid, []).append("failback")
        if rebalances and view.resources[sid].rebalance:
            settings.setdefault(sid, []).append("rebalance")
    return settings


@contextmanager
def _suspend_settings(cluster: StoreConnection, settings: Mapping[str, list[str]]) -> Iterator[None]:
    """Switch settings of services off during the block."""

    def switch(new: Draft, *, is_on: bool) -> None:
        for sid in new.services.keys() & settings:
            new.services[sid] = replace(new.services[sid], **dict.fromkeys(settings[sid], is_on))

    if not settings:
        yield
        return
    repair = "; ".join(f"hacore set {sid} --{' --'.join(names)}" for sid, names in settings.items())
    cluster.on_progress(f"automatic moves are off until the drill ends; if it is killed, run `{repair}`")
    try:
        write_configuration(cluster, partial(switch, is_on=False))
        yield
    finally:
        try:
            write_configuration(cluster, partial(switch, is_on=True), is_undo=True)
        except StoreError as problem:
            raise StoreUnavailableError(str(problem), f"automatic moves may still be off, so run `{repair}`") from None
