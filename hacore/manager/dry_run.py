"""Preview the effect of a change: run the master's rounds on a copy of the documents, with LRMs that always succeed.

A node check passes where it has no report.

First the rounds run until nothing changes any more. Then the change is made, and what follows from it is the plan. Only
the copy is read and written. Automatic rebalancing is left out, because it depends on loads that will have changed by
the time it happens.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field, replace

from msgspec.structs import replace as changed

from hacore.documents.rules import compile_rules, rules_of
from hacore.documents.schema import (
    SETTINGS,
    LrmStatus,
    Status,
    dump,
    lrm_key,
    lrm_of,
    members_of,
    prerequisites_of,
    presence_key,
    presence_of,
    settings_of,
    status_of,
)
from hacore.documents.service_facts import Describer
from hacore.documents.service_problems import describe_doubtful_start
from hacore.evidence.reset_forecast import ResetForecast, forecast_reset
from hacore.manager.decision_cache import DecisionCache
from hacore.manager.node_checks import assume_passing, describe_held_starts, read_checks
from hacore.manager.placement.selection import choose_node
from hacore.manager.round import decide
from hacore.manager.round_state import Event, NodeObservations, RoundState
from hacore.manager.shortages import find_shortages
from hacore.manager.start_order import describe_waits
from hacore.protocol.locks import FENCING_OWNER, Lock, agent_lock_key
from hacore.protocol.requests import JSON, Document, Snapshot

MAX_DECISIONS, MAX_ROUNDS = 200, 20
"""Limits: decisions per round, and rounds until nothing changes. Beyond them the simulation is stopped."""
_ANSWERED_STATES = frozenset({"new", "started", "request_stop", "migrate", "relocate", "request_start_balance"})
"""States in which the LRM answers the request of a record."""

_UNRECOVERED_STATES = frozenset({"new", "freeze", "error"})
"""States that a service may keep when its node is lost."""


@dataclass(frozen=True)
class Plan:
    """The effects of a change."""

    events: tuple[Event, ...]
    """The events that the master would report, in order."""
    unplaced: Mapping[str, str]
    """Services that would be left without a suitable node, and the node on which each was before."""
    stranded: Mapping[str, str]
    """Services that would stay on a node in maintenance, or would not be recovered from a lost one, and why."""
    nodes: Mapping[str, str]
    """The node of each service at the end."""
    infeasible: Mapping[str, list[str]]
    """Rules that could not be followed, by id, and the reasons."""
    converged: bool
    """Whether the cluster reaches a state in which nothing changes any more."""
    resets: Mapping[str, ResetForecast]
    """What an isolation does to the nodes that fail, and afterwards to the nodes on which services start."""
    warnings: tuple[str, ...] = ()
    """What the documents do not show: that the store needs the node."""
    shortages: Mapping[str, str] = field(default_factory=dict)
    """By service: how much memory it would lack at the end."""
    failed_checks: Mapping[str, str] = field(default_factory=dict)
    """By unplaced service: the node checks that do not pass on the remaining nodes."""
    doubtful_starts: Mapping[str, str] = field(default_factory=dict)
    """By service: what its new node has reported to lack."""

    @property
    def refused_commands(self) -> list[Mapping[str, JSON]]:
        return [event.fields for event in self.events if event.kind == "command_refused"]

    @property
    def is_possible(self) -> bool:
        """Whether no command would be refused, and no service would be unplaced or stranded."""
        return not (self.refused_commands or self.unplaced or self.stranded)


def with_documents(snapshot: Snapshot, values: Mapping[str, JSON]) -> Snapshot:
    """Return a snapshot in which these documents are replaced."""
    revision = snapshot.revision + 1
    written = {key: Document(value, revision) for key, value in values.items()}
    return Snapshot({**snapshot.documents, **written}, revision)


def settle(snapshot: Snapshot, describe: Describer) -> Snapshot:
    """Return the documents as they are when the work in progress is done, with rebalancing turned off."""
    start = with_documents(snapshot, {SETTINGS: dump(changed(settings_of(snapshot), rebalance=False))})
    return _run_until_idle(start, frozenset(), describe)[0]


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
    before = settle(snapshot, describe)
    on_failed_nodes = {sid for sid, record in status_of(before).services.items() if record.node in failed_nodes}
    stranded_before = _find_stranded(before).keys() - on_failed_nodes
    after, events, converged = _run_until_idle(change(before), frozenset(failed_nodes), describe)
    if converged and status_of(after).failures:
        unrelated = find_delayed_returns(before).keys() - {event.fields.get("sid") for event in events}
        after, later, converged = _run_until_idle(after, frozenset(failed_nodes), describe, after_delays=True)
        events += tuple(event for event in later if event.fields.get("sid") not in unrelated)
    records = status_of(after).services
    starts = sorted(_list_started(after) - _list_started(before))
    affected = {node for _, node in starts}
    affected |= {record.node for record in status_of(before).services.values() if record.node in failed_nodes}
    unplaced = {sid: record.node for sid, record in sorted(records.items()) if record.state in {"recovery", "fence"}}
    checks, online = read_checks(after), status_of(after).online_nodes()
    return Plan(
        events,
        unplaced,
        {sid: reason for sid, reason in _find_stranded(after).items() if sid not in stranded_before},
        {sid: record.node for sid, record in sorted(records.items())},
        compile_rules(rules_of(after), members_of(after)).infeasible,
        converged,
        {node: forecast_reset(before if node in failed_nodes else after, node) for node in sorted(affected)},
        shortages=find_shortages(after),
        failed_checks={sid: text for sid in unplaced if (text := checks.explain_obstacles(sid, online))},
        doubtful_starts={
            sid: describe_doubtful_start(node, lack)
            for sid, node in starts
            if (lack := prerequisites_of(after, node).get(sid))
        },
    )


def _list_started(snapshot: Snapshot) -> set[tuple[str, str]]:
    return {(sid, record.node) for sid, record in status_of(snapshot).services.items() if record.state == "started"}


def find_delayed_returns(snapshot: Snapshot) -> dict[str, str]:
    """Return the services that wait to return to a node that has failed recently, and that node."""
    status = status_of(snapshot)
    if not status.failures:
        return {}
    observations = NodeObservations(overcome_failures=status.node_failures())
    view = RoundState.from_snapshot("", snapshot, observations)
    better = {
        sid: choose_node("stay", sid, record, view.placement, failback=view.resources[sid].failback)
        for sid, record in status.services.items()
        if record.state == "started" and sid in view.resources
    }
    return {sid: node for sid, node in better.items() if node in status.failures and node != status.services[sid].node}


def describe_delayed_starts(snapshot: Snapshot) -> dict[str, str]:
    """Return what each delayed start waits for: node checks, else the start order, else room. Raises DocumentError."""
    return find_shortages(snapshot) | describe_waits(snapshot) | describe_held_starts(snapshot)


def _find_stranded(snapshot: Snapshot) -> dict[str, str]:
    """Find the services that stay on a node which they should leave, and explain why."""
    status, stranded, shortages = status_of(snapshot), dict[str, str](), find_shortages(snapshot)
    for sid, record in sorted(status.services.items()):
        state = status.nodes.get(record.node, "unknown")
        if sid in shortages and record.state != "recovery":
            action = f"leave {record.node}" if record.state == "started" else "start"
            stranded[sid] = f"cannot {action}: {shortages[sid]}"
        elif record.state == "started" and state == "maintenance":
            obstacles = read_checks(snapshot).explain_obstacles(sid, status.online_nodes())
            stranded[sid] = f"cannot leave {record.node}: {obstacles or 'the rules allow no other node'}"
        elif record.state == "error" and state == "maintenance":
            stranded[sid] = f"cannot leave {record.node}, because its state is error"
        elif record.state in _UNRECOVERED_STATES and state not in {"online", "maintenance"}:
            stranded[sid] = f"is not recovered from {record.node}, because its state is {record.state}"
    return stranded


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
        if decision.node_to_fence:
            key = agent_lock_key(decision.node_to_fence)
            writes[key] = Lock.from_document(snapshot[key]).acquire(FENCING_OWNER, 0.0).to_document()
        if not writes:
            return snapshot, tuple(events)
        events += decision.events
        snapshot, observations = with_documents(snapshot, writes), replace(observations, repeated=True)
    raise RuntimeError(f"the master still writes after {MAX_DECISIONS} decisions")


def _run_until_idle(
    snapshot: Snapshot, failed_nodes: frozenset[str], describe: Describer, *, after_delays: bool = False
) -> tuple[Snapshot, tuple[Event, ...], bool]:
    """Run rounds until nothing changes any more; return the documents, the events, and whether that was reached.

    ``after_delays``: nodes that have failed recently are no longer avoided.
    """
    events: list[Event] = []
    cache, snapshot = DecisionCache(), with_documents(snapshot, assume_passing(snapshot))
    for _ in range(MAX_ROUNDS):
        status = status_of(snapshot)
        observations = _observe_nodes(snapshot, status, failed_nodes)
        if after_delays:
            observations = replace(observations, overcome_failures=status.node_failures())
        if not observations.online:
            return snapshot, tuple(events), True  # without a master nothing changes
        master = status.master if status.master in observations.online else min(observations.online)
        written, round_events = simulate_round(master, snapshot, observations, cache, describe=describe)
        events += round_events
        answered = _answer_requests(written, observations.online)
        if answered is snapshot:
            return snapshot, tuple(events), True
        snapshot = answered
    return snapshot, tuple(events), False


def _observe_nodes(snapshot: Snapshot, status: Status, failed_nodes: frozenset[str]) -> NodeObservations:
    """Keep online and offline nodes as they are, except for ``failed_nodes``; new members are assumed to be online."""
    members = set(members_of(snapshot))
    nodes = members | set(status.nodes)
    online_before = {node for node in members if status.nodes.get(node, "online") in {"online", "maintenance"}}
    online = frozenset(online_before - failed_nodes)
    return NodeObservations(
        online=online, lost=frozenset(nodes - online), overdue=failed_nodes, expired=frozenset(nodes - online)
    )


def _answer_requests(snapshot: Snapshot, online: Collection[str]) -> Snapshot:
    """Publish what the LRMs of these nodes would: every request succeeds, their modes follow maintenance, and no new
    service runs, unless it was already found."""
    status = status_of(snapshot)
    published: dict[str, JSON] = {}
    unstarted = {
        record.request_id for record in status.services.values() if record.state == "new" and not record.arrived
    }
    for node in online:
        old = lrm_of(snapshot, node)
        request_ids = {
            record.request_id
            for record in status.services.values()
            if record.node == node and record.state in _ANSWERED_STATES
        }
        mode = old.mode if status.disarm else "maintenance" if node in status.maintenance else "active"
        new = LrmStatus(mode, old.generation, {**dict.fromkeys(request_ids, "success"), **old.results})
        new.not_running = sorted({*old.not_running, *(request_ids & unstarted - old.results.keys())})
        if new != old:
            published[lrm_key(node)] = dump(new)
        found = presence_of(snapshot, node)
        new_services = {
            record.request_id for record in status.services.values() if record.state == "new" and record.node != node
        }
        if not new_services <= found.keys():
            published[presence_key(node)] = {**dict.fromkeys(new_services, "absent"), **found}
    return with_documents(snapshot, published) if published else snapshot
