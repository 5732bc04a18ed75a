"""What the master would do with a change: its plan, the nodes of new services, and the changes that it holds back.

A plan runs the master's rounds on a copy of the documents, with LRMs that always succeed. A node check passes where it
has no report. First the rounds run until nothing changes any more. Then the change is made, and what follows from it is
the plan, including the returns that only follow after a delay. Automatic rebalancing is left out, because it depends on
loads that will have changed by the time it happens.

Commands refuse a change before they write it, if the master would hold it back. The daemons do not depend on these
refusals: see :mod:`hacore.core.manager.admission`.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Collection, Mapping, Sequence, Set
from contextlib import AbstractContextManager, nullcontext

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.compiled_rules import find_newly_ignored
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RESOURCES, SETTINGS, STATUS, lrm_key
from hacore.core.documents.lrm_status import LrmStatus, RequestAnswer, ServiceReport, agent_lock_of
from hacore.core.documents.manager_status import ServiceRecord, status_of
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.node_reports import PRESENCE_REPORT
from hacore.core.documents.progress import describe_stall, is_stalled
from hacore.core.documents.resources import Resource, resources_of
from hacore.core.documents.rule_compiler import compile_rules
from hacore.core.documents.rule_edits import keep_nodes, list_named_nodes
from hacore.core.documents.rules import rules_of
from hacore.core.documents.service_facts import Describer
from hacore.core.documents.settings_document import settings_of, timing_or_default
from hacore.core.documents.timer_records import timer_key
from hacore.core.documents.unowned import unowned_of
from hacore.core.errors import RefusedError
from hacore.core.manager.decision_cache import DecisionCache
from hacore.core.manager.node_checks import assume_passing
from hacore.core.manager.node_lifecycle import HEALTHY_NODE_STATES
from hacore.core.manager.placement.filters import (
    ROOM,
    Rejection,
    describe_rejections,
    get_reason,
)
from hacore.core.manager.placement.selection import choose_node
from hacore.core.manager.queries import (
    describe_shortages,
    find_blocked_services,
    find_conflicts,
    find_delayed_returns,
    find_shared_nodes,
    list_managed,
    read_state,
)
from hacore.core.manager.remedies import select_faults
from hacore.core.manager.round import decide
from hacore.core.manager.round_state import Event, NodeObservations, RoundState
from hacore.core.manager.standbys import Prospect, Readiness, Standby
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Document, Snapshot
from hacore.interlock.locks import FENCING_OWNER, agent_lock_key
from hacore.interlock.owners import read_owners

MAX_DECISIONS = 200
"""Per round. Beyond that, the simulation is stopped."""
MAX_ROUNDS = 20
"""Until nothing changes. Beyond that, the simulation is stopped."""
_ANSWERED_STATES = frozenset({"new", "started", "request_stop", "migrate", "relocate", "request_start_balance"})
"""States in which the LRM answers the request of a record."""

_UNRECOVERED_STATES = frozenset({"new", "freeze", "error"})
"""States that a service may keep when its node is lost."""


class Plan(Struct, frozen=True):
    """The effects of a change."""

    events: tuple[Event, ...]
    """The events that the master would report, in order."""
    unplaced: Mapping[str, str]
    """Services that would be left without a suitable node, and the node on which each was before."""
    stranded: Mapping[str, str]
    """Services that would stay on a node in maintenance, or would not be recovered from a lost one, and why."""
    nodes: Mapping[str, str]
    """The node of each service at the end, without the delayed returns that would also happen without the change."""
    infeasible: Mapping[str, list[str]]
    """Rules that could not be followed, by id, and the reasons."""
    converged: bool
    """Whether the cluster reaches a state in which nothing changes any more."""
    warnings: tuple[str, ...] = ()
    """What the master does not consider: that the store needs the node, or that redundancy is lost."""
    shortages: Mapping[str, str] = {}
    """By service: how much memory it would lack at the end."""
    doubtful_starts: Mapping[str, str] = {}
    """By service: why its new node is not known to be ready."""
    reasons: Mapping[str, str] = {}
    """By unplaced service: why each remaining node cannot take it."""
    waiting: Mapping[str, str] = {}
    """By service that would be down because it requires another one: which one."""
    not_apart: Mapping[str, str] = {}
    """By service: the others with which it would share a node, although they are kept apart if possible."""
    without_standby: tuple[str, ...] = ()
    """The services that would fail over to a node that is not ready."""

    @property
    def refused_commands(self) -> list[Mapping[str, JSON]]:
        return [event.fields for event in self.events if event.kind == "command_refused"]

    @property
    def is_possible(self) -> bool:
        """Whether no command would be refused, and no service would be unplaced, stranded or without a standby."""
        return not (self.refused_commands or self.unplaced or self.stranded or self.without_standby)


def with_documents(snapshot: Snapshot, values: Mapping[str, JSON]) -> Snapshot:
    """Return a snapshot in which these documents are replaced."""
    revision = snapshot.revision + 1
    written = {key: Document(value, revision) for key, value in values.items()}
    return Snapshot({**snapshot.documents, **written}, revision)


def settle(snapshot: Snapshot, describe: Describer) -> Snapshot:
    """Return the documents as they are when the work in progress is done, with rebalancing turned off."""
    kept = {key: document for key, document in snapshot.documents.items() if not key.startswith(timer_key(""))}
    after_jobs = Snapshot(kept, snapshot.revision)  # a move that waits for a timer's job only comes later
    start = with_documents(after_jobs, {SETTINGS: dump(replace(settings_of(snapshot), rebalance=False))})
    return _run_until_idle(start, (), describe)[0]


def plan(
    snapshot: Snapshot,
    change: Callable[[Snapshot], Snapshot],
    failed_nodes: Collection[str] = (),
    *,
    describe: Describer,
) -> Plan:
    """Return the effects of applying ``change`` to the documents while ``failed_nodes`` fail.

    Raises DocumentError if a document is malformed, and the errors of ``change``.
    """
    before = read_state(settle(snapshot, describe))
    on_failed_nodes = {sid for sid, record in before.records.items() if record.node in failed_nodes}
    stranded_before = _find_stranded(before, find_blocked_services(before)).keys() - on_failed_nodes
    changed, events, converged = _run_until_idle(change(before.snapshot), failed_nodes, describe)
    status = status_of(changed)
    unrelated: dict[str, str] = {}
    if converged and (status.failures or status.list_crashing()):
        stable = with_documents(changed, {STATUS: dump(replace(status, crash_loops={}))})
        changed, later, converged = _run_until_idle(stable, failed_nodes, describe, after_delays=True)
        unrelated = _find_unrelated_returns(before, status_of(changed).services, events)
        events += tuple(event for event in later if event.fields.get("sid") not in unrelated)
    after = read_state(changed)
    records = sorted(after.records.items())
    blocked = find_blocked_services(after)
    starts = sorted(_list_started(after) - _list_started(before))
    unplaced = {sid: record.node for sid, record in records if record.state in {"recovery", "fence"}}
    stranded = {sid: reason for sid, reason in _find_stranded(after, blocked).items() if sid not in stranded_before}
    waiting = _find_unmet_requirements(after)
    waiting_before = _find_unmet_requirements(before)
    # The evidence from before counts, because each simulated start succeeds.
    standbys = {sid: before.placement.standbys.judge(sid, node) for sid, node in starts}
    recovered = {event.fields["sid"] for event in events if event.kind == "service_recovered"}
    unready = (sid for sid, standby in standbys.items() if standby.readiness is Readiness.NOT_READY)
    return Plan(
        events,
        unplaced,
        stranded | _find_futile_recoveries(standbys, after, recovered) | _find_unattended_starts(snapshot, starts),
        {sid: record.node for sid, record in records} | unrelated,
        after.rules.infeasible,
        converged,
        shortages=describe_shortages(blocked),
        waiting=dict(sorted(waiting.items() - waiting_before.items())),
        not_apart=dict(sorted(find_shared_nodes(after).items() - find_shared_nodes(before).items())),
        reasons={sid: describe_rejections(blocked.get(sid, ())) for sid in unplaced},
        doubtful_starts=_find_doubtful_starts(standbys, after, recovered),
        without_standby=tuple(sid for sid in unready if sid in recovered),
    )


def _find_unrelated_returns(
    before: RoundState, last_records: Mapping[str, ServiceRecord], events: Sequence[Event]
) -> dict[str, str]:
    """Return the services whose delayed return the change and its ``events`` do not affect, and their present nodes."""
    affected = {event.fields.get("sid") for event in events}
    return {
        sid: before.records[sid].node
        for sid, node in find_delayed_returns(before).items()
        if sid not in affected and sid in last_records and last_records[sid].node == node
    }


def _find_doubtful_starts(standbys: Mapping[str, Standby], after: RoundState, recovered: Set[str]) -> dict[str, str]:
    """Return the services that would start on a node that is not known to be ready, and why it is not.

    A missing report counts only in a failover, because no node has checked a service that is just being added.
    """
    return {
        sid: standby.describe(after.records[sid].node)
        for sid, standby in standbys.items()
        if standby.has_finding or (sid in recovered and standby.readiness is Readiness.UNKNOWN)
    }


def _find_unmet_requirements(view: RoundState) -> dict[str, str]:
    """Return the dependents whose start waits, and for which service."""
    records = view.records
    return {
        sid: f"requires {required}, which does not run"
        for required, dependents in view.rules.required_by.items()
        if not (required in view.status.required_runs and required in records and records[required].running)
        for sid in dependents
        if sid in records and records[sid].state == "started" and not records[sid].running
    }


def _find_futile_recoveries(standbys: Mapping[str, Standby], after: RoundState, recovered: Set[str]) -> dict[str, str]:
    """Return the recovered services that their new LRM would not start, and why."""
    futile = {}
    for sid in sorted(recovered & standbys.keys()):
        reason = after.placement.explain_blocked_start(sid)
        if standbys[sid].prospect is Prospect.CERTAIN_LACK:
            reason = str(standbys[sid].reason)
        if reason:
            futile[sid] = f"cannot start on {after.records[sid].node}: {reason}"
    return futile


def _find_unattended_starts(snapshot: Snapshot, starts: Collection[tuple[str, str]]) -> dict[str, str]:
    """Return the services that would wait for a stalled LRM, and why. The master avoids only defective nodes."""
    timing = timing_or_default(snapshot)
    stalled = {node for node in node_names_of(snapshot) if is_stalled(snapshot, node, "lrm", timing)}
    return {sid: f"cannot start on {node}: {describe_stall('lrm')}" for sid, node in starts if node in stalled}


def _list_started(view: RoundState) -> set[tuple[str, str]]:
    return {(sid, record.node) for sid, record in view.records.items() if record.state == "started"}


def _find_stranded(view: RoundState, blocked: Mapping[str, list[Rejection]]) -> dict[str, str]:
    """Find the services that stay on a node which they should leave, and explain why."""
    stranded = {}
    for sid, record in sorted(view.records.items()):
        state = view.node_state(record.node)
        rejections = blocked.get(sid, [])
        lacks_room = bool(get_reason(rejections, ROOM))
        if record.state == "request_start" and lacks_room:
            stranded[sid] = f"cannot start: {describe_rejections(rejections)}"
        elif record.state == "started" and (lacks_room or state == "maintenance"):
            stranded[sid] = f"cannot leave {record.node}: {describe_rejections(rejections)}"
        elif record.state == "error" and state == "maintenance":
            stranded[sid] = f"cannot leave {record.node}, because {_explain_stay(sid, record)}"
        elif record.state in _UNRECOVERED_STATES and state not in HEALTHY_NODE_STATES:
            stranded[sid] = f"is not recovered from {record.node}, because {_explain_stay(sid, record)}"
    return stranded


def _explain_stay(sid: str, record: ServiceRecord) -> str:
    """Return why the master leaves a service on its node although others could take it, and the way out."""
    if record.state == "error":
        return f"it could not be stopped; fix the cause, and run `hacore stop {sid}`"
    return f"it may still run there; see `hacore why {sid}`"


def simulate_round(
    own_node: str,
    snapshot: Snapshot,
    observations: NodeObservations,
    cache: DecisionCache | None = None,
    *,
    describe: Describer,
) -> tuple[Snapshot, tuple[Event, ...]]:
    """Run one round of the master; return the documents after it, and the events that the master reports.

    The master decides, writes, takes a lock for fencing, and decides again until there is nothing left to write. Raises
    RuntimeError if that does not happen within MAX_DECISIONS.
    """
    events: list[Event] = []
    cache = cache or DecisionCache()
    for _ in range(MAX_DECISIONS):
        decision = decide(own_node, snapshot, observations, cache=cache, facts=cache.facts(snapshot, describe))
        writes = dict(decision.writes)
        if node := decision.node_to_fence:
            writes[agent_lock_key(node)] = agent_lock_of(snapshot, node).acquire(FENCING_OWNER, 0.0).to_document()
        if not writes:
            return snapshot, tuple(events)
        events += decision.events
        snapshot = with_documents(snapshot, writes)
        observations = replace(observations, repeated=True)
    raise RuntimeError(f"the master still writes after {MAX_DECISIONS} decisions")


def _run_until_idle(
    snapshot: Snapshot, failed_nodes: Collection[str], describe: Describer, *, after_delays: bool = False
) -> tuple[Snapshot, tuple[Event, ...], bool]:
    """Run rounds until nothing changes any more; return the documents, the events, and whether that was reached.

    ``after_delays``: nodes that have failed recently are no longer avoided, and their failures are forgotten.
    """
    events: list[Event] = []
    cache = DecisionCache()
    snapshot = with_documents(snapshot, assume_passing(snapshot))
    view = read_state(snapshot, cache)
    delayed: list[Event] = []
    for _ in range(MAX_ROUNDS + 2 * len(view.rules.required_by)):  # each link of a chain stops, and starts
        observations = _observe_nodes(view, frozenset(failed_nodes))
        if after_delays:
            failures = view.status.node_failures()
            # Without the memory of a fault that the nodes share, the master would fence a node that it spares.
            forgotten = failures - select_faults(view.status.failures)
            observations = replace(observations, overcome_failures=failures, forgotten_failures=forgotten)
        if not observations.online:
            return snapshot, tuple(events), True  # without a master nothing changes
        master = view.status.master if view.status.master in observations.online else min(observations.online)
        written, round_events = simulate_round(master, snapshot, observations, cache, describe=describe)
        view = read_state(written, cache)
        waiting = _find_unmet_requirements(view)
        due, delayed = _delay_starts(round_events, delayed, waiting)
        events += due
        answered = _answer_requests(view, observations.online, waiting)
        if answered is snapshot:
            return snapshot, tuple(events), True
        snapshot = answered
    return snapshot, tuple(events), False


def _delay_starts(
    new: Sequence[Event], delayed: list[Event], waiting: Collection[str]
) -> tuple[list[Event], list[Event]]:
    """Return the events that take effect now, and the starts that still wait. Drops obsolete starts."""
    changed_since = {event.fields["sid"] for event in new if event.kind == "service_state"}
    events = [*new, *(event for event in delayed if event.fields["sid"] not in changed_since)]
    starts = [event for event in events if event.fields.get("to") == "started" and event.fields.get("sid") in waiting]
    return [event for event in events if event not in starts], starts


def _observe_nodes(view: RoundState, failed_nodes: frozenset[str]) -> NodeObservations:
    """Keep online and offline nodes as they are, except for ``failed_nodes``; new nodes are assumed to be online."""
    offline = {node for node, state in view.status.nodes.items() if state not in HEALTHY_NODE_STATES}
    online = view.node_names - offline - failed_nodes
    lost = view.node_names.union(view.status.nodes) - online
    return replace(view.observations, online=online, lost=lost, overdue=failed_nodes, expired=lost)


def _predict_reports(view: RoundState, node: str, waiting: Collection[str]) -> dict[str, ServiceReport]:
    """Return the reports of the node's LRM after it has carried out all requests and restarts without a problem."""
    old = view.lrm(node)
    reports = {}
    for sid, record in view.records.items():
        known = old.get_answer(record.request_id)
        answer = RequestAnswer(known.result, is_not_running=known.is_not_running)
        if not known.result and record.node == node and record.state in _ANSWERED_STATES and sid not in waiting:
            answer = RequestAnswer("success", is_not_running=record.state == "new" and not record.arrived)
        is_required = sid in view.rules.required_by and sid in view.resources
        if not (answer.result or is_required or record.node == node):
            continue
        reports[sid] = ServiceReport(
            answers={record.request_id: answer} if answer.result else {},
            version=view.resources[sid].restart_version if is_required else 0,
            side_effects=old.get_report(sid).side_effects,
            holds=old.get_report(sid).holds,
        )
    return reports


def _answer_requests(view: RoundState, online: Collection[str], waiting: Collection[str]) -> Snapshot:
    """Publish what the LRMs of these nodes would: every request succeeds, their modes follow maintenance, and no new
    service runs, unless it was already found. The starts of ``waiting`` get no answer."""
    snapshot = view.snapshot
    status = view.status
    published: dict[str, JSON] = {}
    new_records = [record for record in view.records.values() if record.state == "new"]
    for node in online:
        old = view.lrm(node)
        mode = old.mode
        if not status.disarm:
            mode = "maintenance" if node in status.maintenance else "active"
        new = LrmStatus(mode, old.generation, _predict_reports(view, node, waiting))
        if new != old:
            published[lrm_key(node)] = dump(new)
        found = PRESENCE_REPORT.read(snapshot, node)
        absent = {record.request_id: "absent" for record in new_records if record.node != node}
        published |= PRESENCE_REPORT.make_writes(snapshot, node, absent | found)
    return with_documents(snapshot, published) if published else snapshot


def assign_first_nodes(snapshot: Snapshot, services: Mapping[str, Resource]) -> dict[str, Resource]:
    """Return all services, each with a node: where it is "", the one on which the master would start the service.

    Raises RefusedError if the cluster has no nodes.
    """
    node_names = node_names_of(snapshot)
    status = status_of(snapshot)
    # A service that was removed just now still has its record, and may run there.
    nodes = {sid: service.node for sid, service in services.items() if service.node}
    nodes = {sid: record.node for sid, record in status.services.items() if sid in services} | nodes
    if services.keys() - nodes.keys() and not node_names:
        raise RefusedError("the cluster has no nodes; run `hacore node add NODE`")
    usable = [node for node in node_names if status.nodes.get(node, "online") == "online"] or node_names
    rules = compile_rules(rules_of(snapshot), node_names)
    snapshot = with_documents(snapshot, {RESOURCES: dump(dict(services)), **assume_passing(snapshot)})
    cache = DecisionCache()
    budget = cache.figures(snapshot, rules)[0]
    states = dict.fromkeys(services, "started") | dict.fromkeys(budget.memory.keys() - budget.wanted, "stopped")
    records = {sid: ServiceRecord(states[sid], node, "") for sid, node in nodes.items()}
    status = replace(status, nodes=dict.fromkeys(usable, "online"), services=records)
    placement = cache.placement(snapshot, rules, status, frozenset())

    def order(sid: str) -> tuple[object, ...]:
        # Among equals, services with few allowed nodes choose first: others may have to keep apart from them.
        return budget.rank(sid).negated_priority, len(placement.allowed_nodes(sid)), budget.rank(sid), sid

    for sid in sorted(services.keys() - nodes.keys(), key=order):
        allowed = [node for node in (*usable, *node_names) if rules.allows(sid, node)] or usable
        nodes[sid] = choose_node("best", sid, ServiceRecord("new", "", ""), placement) or allowed[0]
        placement.set_record(sid, ServiceRecord(states[sid], nodes[sid], ""))
    return {sid: replace(service, node=nodes[sid]) for sid, service in services.items()}


UNSTABLE_STATES = frozenset(
    {"fence", "recovery", "freeze", "migrate", "relocate", "request_start_balance", "request_stop"}
)
"""States in which a service is moved or stopped, or in which it is unknown where it runs."""


def check_change(
    before: Snapshot,
    after: Snapshot,
    describe: Describer,
    locate: Callable[[str], AbstractContextManager[object]] = nullcontext,
) -> None:
    """Raise RefusedError if a rule forbids replacing the documents. Both are without invalid parts.

    ``locate`` returns the context in which a service is removed or compared with others. It may collect the errors.
    """
    old = list_managed(resources_of(before))
    new = list_managed(resources_of(after))
    for node in sorted({*node_names_of(before)} - {*node_names_of(after)}):
        check_node_can_leave(before, node)
    for sid in sorted(old.keys() - new.keys()):
        with locate(sid):
            check_stable(before, sid)
    for sid in sorted(old.keys() & new.keys()):
        if old[sid].node != new[sid].node:
            _check_node_can_change(before, sid, new[sid].node)
        if added := {*new[sid].holds} - {*old[sid].holds}:
            _check_can_declare(before, sid, added)
    conflicts = find_conflicts(read_state(after), describe)
    for sid, resource in sorted(new.items()):
        if sid in old and old[sid].config == resource.config and {*resource.holds} <= {*old[sid].holds}:
            continue
        instances = describe(sid, resource.config).instances
        with locate(sid):
            if twice := next((instance for instance in instances if instances.count(instance) > 1), ""):
                raise RefusedError(f"two members of {sid} manage {twice}; remove one of them")
            if sid in conflicts:
                raise RefusedError(f"{sid} is refused, because {conflicts[sid]}")


def check_stable(snapshot: Snapshot, sid: str, unstable_states: Collection[str] = UNSTABLE_STATES) -> None:
    """Raise RefusedError while it is unknown where the service runs, or whether its node guards it."""
    _check_side_effects(snapshot, sid)  # otherwise it could be added on another node
    status = status_of(snapshot)
    record = status.services.get(sid)
    if record and record.state in unstable_states:
        if status.disarm is not None:
            raise RefusedError(f"{sid} is left alone while the cluster is paused; run `hacore cluster resume`")
        raise RefusedError(f"{sid} is between two states; wait until `hacore status` shows it as running or stopped")


def _check_side_effects(snapshot: Snapshot, sid: str) -> None:
    found = unowned_of(snapshot).get(sid)
    if found and found.names:
        raise RefusedError(f"{sid} must stay managed on its node, because {found.describe(sid)}; {found.advise(sid)}")


def _check_can_declare(snapshot: Snapshot, sid: str, names: Collection[str]) -> None:
    """Refuse to end a warning if no stop would check the declaration: a recovery would then need no reset."""
    record = status_of(snapshot).services.get(sid)
    found = unowned_of(snapshot).values()
    if record and record.state in {"request_stop", "stopped"}:
        local = [unowned for unowned in found if unowned.node == record.node]
        declared = [name for unowned in local for name in unowned.names if name in names]
        if declared:
            name = declared[0]
            raise RefusedError(
                f"{sid} is stopped without the end of {name} on {record.node}, so it could run twice; end {name} by "
                f"hand, or run `hacore start {sid}`, and then declare it"
            )


def _check_node_can_change(snapshot: Snapshot, sid: str, node: str) -> None:
    _check_side_effects(snapshot, sid)
    record = status_of(snapshot).services.get(sid)
    if record and record.state != "stopped" and record.node != node and not record.handed_over:
        raise RefusedError(f"{sid} may be running on {record.node}; run `hacore move {sid} {node}`")


def check_node_can_leave(snapshot: Snapshot, node: str) -> None:
    """Raise RefusedError while the node has services, hacore runs there, or a rule needs the node."""
    status = status_of(snapshot)
    records = status.services
    state = status.nodes.get(node)
    resources = resources_of(snapshot)
    here = {sid for sid, resource in resources.items() if resource.node == node}
    unmanaged = {sid for sid in here if resources[sid].state == "ignored"}
    here |= {sid for sid, record in records.items() if node in {record.node, record.target}}
    if here:
        states = {records[sid].state for sid in here & records.keys()}
        if state == "online" and "started" in states:  # a maintenance moves no other services
            advice = f"node drain {node}"
        elif state != "online" and states & {"new", "freeze"}:  # no lock shows that these have ended
            advice = f"node fence {node} --already-off` if it is off, or `hacore status"
        elif here == unmanaged:
            advice = f"remove {min(here)}"
        else:
            advice = f"move {min(here)} NODE" if states == {"stopped"} else "status"
        raise RefusedError(f"{node} still has services: {', '.join(sorted(here))}; run `hacore {advice}`")
    if agent_lock_of(snapshot, node).owner or state in HEALTHY_NODE_STATES:
        raise RefusedError(f"{node} is online; stop hacore on it and wait until `hacore status` shows that")
    owned = [sid for sid, record in read_owners(snapshot).services.items() if node in {record.node, record.target}]
    if owned:  # after its removal, nothing could free these records
        raise RefusedError(
            f"{', '.join(sorted(owned))} may still run on {node}; start hacore there, or switch the machine off and "
            f"run `hacore node fence {node} --already-off`"
        )
    rules = rules_of(snapshot)
    node_names = node_names_of(snapshot)
    others = set(node_names) - {node}
    remaining = keep_nodes(rules, others)
    for id_, rule in remaining.items():
        if node in list_named_nodes(rule):
            raise RefusedError(f"rule {id_} allows no other node than {node}; change it first with `hacore edit`")
    ignored = find_newly_ignored(compile_rules(rules, node_names), compile_rules(remaining, others))
    for id_, reasons in ignored.items():
        raise RefusedError(
            f"the removal of {node} would switch off rule {id_}, because {reasons[0]}; add another node first, or "
            f"run `hacore cluster rule {shlex.quote(id_)} --remove`"
        )
