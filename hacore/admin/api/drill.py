"""A drill: asks the standbys whether they could take over a service, and on request moves the service through them."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.api import control, goals
from hacore.admin.api.arguments import get_managed
from hacore.admin.api.goals import Progress
from hacore.admin.api.status_reader import find_quorum_warnings
from hacore.admin.api.store_access import StoreConnection, describe_service, read, update
from hacore.admin.explain.cluster_view import ClusterView, is_reported_running
from hacore.core.documents.checks import HEALTHY, STARTING, UNKNOWN, UNMONITORED, is_usable
from hacore.core.documents.node_reports import DRILL_REPORT, DrillRequest, drill_request_key
from hacore.core.documents.rules import close_transitively
from hacore.core.documents.schema import RESOURCES, Resource, dump, members_of, resources_of, settings_of
from hacore.core.errors import (
    OUTAGE_ADVICE,
    HacoreError,
    OperationFailedError,
    RefusedError,
    StoreError,
    StoreUnavailableError,
)
from hacore.core.evidence.readiness import Inventory, NodeRemark, Readiness, compare_inventories, judge_readiness
from hacore.core.manager.dry_run import find_move_rejection, plan
from hacore.core.manager.placement.filters import APART, ROOM, STRICT_RULE
from hacore.core.manager.round_state import NodeObservations, RoundState
from hacore.core.protocol.requests import WHOLE, Committed, Health, Snapshot
from hacore.linux.clock import now_s, time_of_day_s

ANSWER_TIMEOUT_S, MOVE_TIMEOUT_S = 60.0, 600.0


class Standby(Struct, frozen=True):
    """The verdict about one node, and its reasons."""

    verdict: Readiness
    remarks: list[NodeRemark]


class DrillMove(Struct, frozen=True):
    """One move of a drill."""

    node: str
    downtime_s: float | None
    """From the request until the services were reported as running and healthy; None if they were not. After a failed
    move, it counts from the request of that move."""
    problem: str = ""


class DrillReport(Struct, frozen=True):
    """The result of a drill. The fields are the keys of ``hacore drill --json``."""

    services: list[str]
    """The service, and the started ones that stay together with it."""
    node: str
    """Where they ran before the drill."""
    standbys: dict[str, Standby]
    compared: list[str]
    """The files, programs, devices and so on that the active node has found."""
    obstacles: list[str]
    """What prevents a failover to any node. With an obstacle, nothing is moved."""
    has_health_check: bool
    moves: list[DrillMove] = []
    passed: bool = False
    """Whether there is no obstacle, no move has failed, and each allowed node is ready or has run the services."""


def drill(
    cluster: StoreConnection,
    sid: str,
    *,
    move: bool = False,
    timeout_s: float = ANSWER_TIMEOUT_S,
    move_timeout_s: float = MOVE_TIMEOUT_S,
) -> DrillReport:
    """Check whether the service would fail over. The nodes get ``timeout_s`` to answer. Problems are in the result.

    With ``move``, the service is also stopped and started on each node that may be able to run it, and then on its
    own. After a failure or a KeyboardInterrupt, it returns at once. Raises RefusedError unless it runs and is healthy.
    """
    view = _read_view(cluster)
    get_managed(view.snapshot, sid)
    companions = sorted((view.resources.keys() - {sid}).intersection(view.rules.companions(sid)))
    sids = [sid, *(other for other in companions if view.resources[other].state == "started")]
    home = view.services[sid].node
    for each in sids:
        if not _is_serving(view, each, home):
            raise RefusedError(f"a drill needs {each} running and healthy on {home}; see `hacore why waiting {each}`")
    report = _check_standbys(cluster, view, sids, home, timeout_s)
    verdicts = {node: standby.verdict for node, standby in report.standbys.items()}
    targets = [node for node, verdict in verdicts.items() if verdict in {"ready", "differs", "unverified"}]
    if move and targets and not report.obstacles:
        report = replace(report, moves=_Tour(cluster, sids, home, move_timeout_s).run(targets))
    doubtful = {node for node, verdict in verdicts.items() if verdict not in {"ready", "excluded"}}
    doubtful -= {step.node for step in report.moves}
    return replace(report, passed=not (doubtful or report.obstacles or any(step.problem for step in report.moves)))


def _read_view(cluster: StoreConnection) -> ClusterView:
    return ClusterView(read(cluster.store), time_of_day_s())


def _is_serving(view: ClusterView, sid: str, node: str) -> bool:
    """Whether the service runs on the node with all required members, and no health check is failing or starting."""
    record, lrm = view.manager.services.get(sid), view.lrms[node]
    if record is None or sid not in view.resources or (record.state, record.node) != ("started", node):
        return False
    is_running = is_reported_running(view.snapshot, view.manager, sid, lrm)
    return is_running and is_usable(view.resources[sid], lrm.health.get(record.request_id, {}))


# ------------------------------------------------------------------------------------------------ asking the nodes


def _check_standbys(
    cluster: StoreConnection, view: ClusterView, sids: list[str], home: str, timeout_s: float
) -> DrillReport:
    others = sorted({*members_of(view.snapshot)} - {home})
    remarks = {node: [*_check_placement(view, sids, node)] for node in others}
    allowed = [node for node in others if judge_readiness(remarks[node]) != "excluded"]
    answers = _ask_nodes(cluster, sids, [home, *filter(view.is_online, allowed)], timeout_s)
    obstacles = [*_find_obstacles(cluster, view.snapshot, sids, home)]
    if unknown := [sid for sid in sids if view.services[sid].health == UNKNOWN]:
        obstacles.append(f"the health check of {unknown[0]} cannot be run on {home}; see `hacore status`")
    if not (allowed or obstacles):
        obstacles.append(f"no other node may run {sids[0]}; see `hacore rules`")
    if isinstance(active := answers.pop(home), str):
        obstacles.append(active)
        active = {}
    for part in active.values():
        obstacles += part.risks
        obstacles += [f"on {home}: {it.text}" for it in part.remarks if it.verdict == "not_ready" and part.is_needed]
    for node, answer in answers.items():
        if isinstance(answer, str):
            remarks[node].append(NodeRemark("no_answer", answer))
        else:
            remarks[node] += compare_inventories(answer, active, home)
    return DrillReport(
        services=sids,
        node=home,
        standbys={node: Standby(judge_readiness(found), found) for node, found in remarks.items()},
        compared=sorted({name for part in active.values() for name in part.found}),
        obstacles=obstacles,
        has_health_check=view.services[sids[0]].health is not None,
    )


def _check_placement(view: ClusterView, sids: Sequence[str], node: str) -> Iterator[NodeRemark]:
    """Yield why the master would not choose the node. Only what operators have configured counts as an exclusion."""
    placement = RoundState.from_snapshot("", view.snapshot, NodeObservations()).placement
    if reason := STRICT_RULE.explain(placement, sids[0], node):
        yield NodeRemark("excluded", reason)
    elif node in view.manager.maintenance:
        yield NodeRemark("excluded", f"{node} is in maintenance")
    elif node not in placement.online:
        yield NodeRemark("no_answer", f"{node} is not online; see `hacore status`")
    elif rejections := [it for sid in sids for it in placement.find_rejections(sid, [node])]:
        yield NodeRemark("excluded" if rejections[0].filter in {APART, ROOM} else "not_ready", rejections[0].reason)


def _find_obstacles(cluster: StoreConnection, snapshot: Snapshot, sids: Sequence[str], home: str) -> Iterator[str]:
    """Yield why a failure of the node would leave the services down, although all starts succeed."""
    yield from (warning.text for warning in find_quorum_warnings(cluster.store, snapshot, home))
    expected = plan(snapshot, lambda seen: seen, (home,), describe=describe_service)
    for sid in sids:
        if sid in expected.unplaced:
            yield f"if {home} fails, {sid} has no node: {expected.reasons[sid]}"
        elif reason := expected.stranded.get(sid) or expected.waiting.get(sid):
            yield f"if {home} fails, {sid} {reason}"


def _ask_nodes(
    cluster: StoreConnection, sids: list[str], nodes: list[str], timeout_s: float
) -> dict[str, Inventory | str]:
    """Return the inventory of each node, or why there is none."""
    from hacore.node.reports.inspection import OneTimeKey

    own_key, key = OneTimeKey(), drill_request_key(sids[0])
    request = DrillRequest(sids, nodes, own_key.public)
    answers: dict[str, Inventory | str] = {}
    written = cluster.store.transact({}, {key: dump(request)})
    if not isinstance(written, Committed):
        raise StoreUnavailableError(f"the store did not answer, so the drill has no result; {OUTAGE_ADVICE}")

    def collect(view: ClusterView) -> Progress:
        if view.snapshot[key].revision != written.revision:
            raise RefusedError(f"another drill of {sids[0]} has begun; wait for its end, and run this one again")
        for node in nodes - answers.keys():
            if answer := DRILL_REPORT.read(view.snapshot, node).get(request.id):
                try:
                    answers[node] = answer if isinstance(answer, str) else own_key.open(answer)
                except ValueError:
                    answers[node] = f"the answer of {node} cannot be read; use the same version of hacore as there"
        return Progress("", done=len(answers) == len(nodes) or None)

    try:
        cluster.on_progress(f"asking {', '.join(nodes)}")
        control.follow(cluster, collect, timeout_s)
    finally:
        cluster.store.transact({key: written.revision}, {key: None})
    silence = f"has not answered within {timeout_s:g} s; run `hacore doctor` there (version 0.1.0 never answers)"
    return {node: answers.get(node, f"{node} {silence}") for node in nodes}


# ---------------------------------------------------------------------------------------------------------- moving


class _Tour:
    """Moves services that stay together through other nodes, and back to ``home``."""

    def __init__(self, cluster: StoreConnection, sids: list[str], home: str, timeout_s: float) -> None:
        def report(text: str) -> None:
            with suppress(OSError):  # a lost terminal must not prevent the return
                cluster.on_progress(text)

        self._cluster = dataclasses.replace(cluster, on_progress=report)
        self._sids, self._home, self._timeout_s = sids, home, timeout_s
        self._down_since_s: float | None = None
        self._idle_parts = set[str]()
        """The optional and stopped members that did not work before the drill either."""
        self._dependents: list[str] = []
        """The other services that each move restarts, if they worked before the drill."""

    def run(self, targets: Sequence[str]) -> list[DrillMove]:
        """Return the moves. Raises RefusedError before the first one if the services could not return."""
        view, moves = _read_view(self._cluster), []
        for sid in self._sids:
            if not _is_serving(view, sid, self._home):
                raise RefusedError(f"{sid} has moved or failed during the drill; see `hacore status`")
            if rejection := find_move_rejection(view.snapshot, sid, self._home):
                raise RefusedError(f"{sid} could not return to {self._home}: {rejection.reason}")
        self._dependents = _list_working_dependents(view, self._sids)
        for sid in (*self._sids, *self._dependents):
            self._idle_parts |= _find_unready_parts(view, sid, view.services[sid].node).keys() - {WHOLE}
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
            before = _read_view(self._cluster)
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
            text = f"{problem}; see `hacore status`, then run `hacore relocate {self._sids[0]} {self._home}`"
            self._cluster.on_progress(f"the return has failed: {text}")
            return DrillMove(self._home, None, text)
        return self._finish(self._home)

    def _finish(self, node: str) -> DrillMove:
        since_s, self._down_since_s = self._down_since_s, None
        return DrillMove(node, 0.0 if since_s is None else round(now_s() - since_s, 1))

    def _await_dependents(self, move: DrillMove, before: ClusterView | None, timeout_s: float) -> DrillMove:
        """Return the move when the dependents work again, or else with their problem."""
        checks = [partial(self._check_dependent, before, sid) for sid in self._dependents]
        try:
            self._await(partial(goals.combined_progress, checks), timeout_s)
        except HacoreError as problem:
            return replace(move, problem=str(problem))
        return move

    def _move(self, node: str, timeout_s: float) -> None:
        """Return when all services work on the node. Raises RefusedError if the move has not begun."""
        before, began_s = _read_view(self._cluster), now_s()
        records = before.manager.services
        if away := [sid for sid in self._sids if sid in records and records[sid].node != node]:
            command = control.relocate(self._cluster, away[0], node).command
            assert command is not None
            is_taken = partial(goals.command_progress, command.id, lambda _: Progress("", done=True))
            progress = control.follow(self._cluster, is_taken, timeout_s)
            if progress.done is False:
                raise RefusedError(progress.text)
            self._down_since_s = self._down_since_s or began_s
            if not progress.done:
                raise OperationFailedError(f"not begun after {timeout_s:g} s: {progress.text}")
        self._await(partial(self._check_arrivals, before, node), timeout_s)

    def _await(self, goal: goals.Goal, timeout_s: float) -> None:
        progress = control.follow(self._cluster, goal, timeout_s)
        if progress.done is None:
            raise OperationFailedError(f"not done after {timeout_s:g} s: {progress.text}")
        if not progress.done:
            raise OperationFailedError(progress.text)

    def _check_movable(self, view: ClusterView) -> Progress:
        """Done when no move is queued or in progress, because the master refuses another one meanwhile."""
        if view.commands:
            return Progress("waiting for the master")
        for sid in self._sids:
            if (record := view.manager.services.get(sid)) and record.state not in {"started", "stopped"}:
                return Progress(f"{sid}: {record.state} on {record.node}", False if record.state == "error" else None)
        return Progress("", done=True)

    def _check_arrivals(self, before: ClusterView, node: str, view: ClusterView) -> Progress:
        """Done when all services work on the node; failed as soon as one of them has failed."""
        pending = []
        for sid in self._sids:
            if sid not in view.resources or view.resources[sid].state != "started":
                return Progress(f"another command has stopped or removed {sid}", done=False)
            # The usual retries would prolong the outage, unless the service has nowhere better to go.
            if node != self._home and (visit := self._check_visit(before, view, sid, node)):
                if visit.done is False:
                    return visit
                pending.append(visit.text)
            if not _is_serving(view, sid, node):
                progress = goals.move_progress(sid, node)(view)
                if progress.done is False:
                    return progress
                pending.append(progress.text)
        return Progress(pending[0]) if pending else Progress(f"{self._sids[0]} works on {node}", done=True)

    def _check_dependent(self, before: ClusterView | None, sid: str, view: ClusterView) -> Progress:
        """Done when the dependent works after its restart. With ``before``, its first failure since then is final."""
        record, resource = view.manager.services.get(sid), view.resources.get(sid)
        if record is None or resource is None or resource.state != "started":
            return Progress(f"another command has stopped or removed {sid}", done=False)
        progress = Progress(f"{sid}: {record.state} on {record.node}", False if record.state == "error" else None)
        # While its stop is due, the reports are about the run before the move.
        if record.state == "started" and sid not in view.manager.dependent_stops:
            if before and (visit := self._check_visit(before, view, sid, record.node)):
                progress = visit
            elif _is_serving(view, sid, record.node):
                return Progress("", done=True)
        return Progress(f"the dependent {sid} is not ready ({progress.text})", progress.done)

    def _check_visit(self, before: ClusterView, view: ClusterView, sid: str, node: str) -> Progress | None:
        """Return a failure on the node since ``before``, or a part that does not work yet, even an optional one."""
        problem, waiting = view.lrms[node].problems.get(sid), None
        if problem and problem != before.lrms[node].problems.get(sid):
            return Progress(problem.reason, done=False)
        for part, health in _find_unready_parts(view, sid, node).items():
            if part in self._idle_parts:
                continue
            subject = part or sid
            text = f"{subject} on {node}: {health.state}: {health.reason}".removesuffix(": ")
            if health.state not in {STARTING, "waiting"}:
                return Progress(text, done=False)
            waiting = waiting or Progress(text)
        return waiting


def _list_working_dependents(view: ClusterView, sids: Sequence[str]) -> list[str]:
    """Return the other services that work, and require one of these, also indirectly; each after those it requires."""
    required_by = close_transitively({sid: {*others} for sid, others in view.rules.required_by.items()})
    dependents = view.resources.keys() & {it for sid in sids for it in required_by.get(sid, ()) if it not in sids}
    working = (sid for sid in dependents if _is_serving(view, sid, view.services[sid].node))
    return sorted(working, key=lambda sid: (-len(required_by.get(sid, ())), sid))


def _find_unready_parts(view: ClusterView, sid: str, node: str) -> dict[str, Health]:
    """Return the parts that do not run on the node, or have not passed their check there."""
    record = view.manager.services.get(sid)
    parts = view.lrms[node].health.get(record.request_id, {}) if record else {}
    return {part: health for part, health in parts.items() if health.state not in {HEALTHY, UNMONITORED}}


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

    def switch(snapshot: Snapshot, *, is_on: bool) -> dict[str, Resource]:
        resources = resources_of(snapshot)
        for sid in resources.keys() & settings.keys():
            resources[sid] = replace(resources[sid], **dict.fromkeys(settings[sid], is_on))
        return resources

    if not settings:
        yield
        return
    repair = "; ".join(f"hacore set {sid} --{' --'.join(names)}" for sid, names in settings.items())
    cluster.on_progress(f"automatic moves are off until the drill ends; if it is killed, run `{repair}`")
    try:
        update(cluster.store, RESOURCES, partial(switch, is_on=False))
        yield
    finally:
        try:
            update(cluster.store, RESOURCES, partial(switch, is_on=True))
        except StoreError as problem:
            raise StoreUnavailableError(f"{problem}; automatic moves may still be off, so run `{repair}`") from None
