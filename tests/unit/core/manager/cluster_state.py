"""A cluster's documents as the master reads them, built from typed values; and which rows a decision fires."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any
from unittest.mock import patch

from msgspec.structs import replace

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import (
    COMMANDS,
    MEMBERS,
    RESOURCES,
    RULES,
    SETTINGS,
    STATIC_STATS,
    STATUS,
    lrm_key,
)
from hacore.core.documents.instructions import append_command, parse_instruction
from hacore.core.documents.load_figures import StaticStats
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import ServiceRecord, Status, status_of
from hacore.core.documents.node_reports import PRESENCE_REPORT
from hacore.core.documents.operator_documents import Commands
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import Rule
from hacore.core.documents.service_facts import collect_facts
from hacore.core.documents.settings_document import FenceDevice, Settings
from hacore.core.manager import dry_run
from hacore.core.manager import round as master
from hacore.core.manager.decision_cache import DecisionCache
from hacore.core.manager.dry_run import Plan, with_documents
from hacore.core.manager.round import Decision
from hacore.core.manager.round_state import NodeObservations
from hacore.core.protocol.store_requests import Document, Snapshot
from hacore.core.protocol.table import CompiledTable, Match
from hacore.interlock.locks import FENCING_OWNER, Lock, agent_lock_key
from hacore.services.registry import describe_service
from tests.support.lrm_reports import add_report

NODES = ("n1", "n2", "n3")
MASTER_NODE = "n3"
"""The master's node."""
WEB, VM = "proc:web", "vm:100"
REQUEST_ID, LAST_REQUEST_ID = "7", 9
_OBSERVED_AS = {
    "away": [],
    "overdue": ["lost", "overdue"],
    "gone": ["lost", "overdue", "gone_long"],
    "off": ["lost", "powered_off"],
}


@dataclass
class ClusterState:
    """Three nodes, all online; the master is on n3. Each test changes what it needs."""

    status: Status = field(
        default_factory=lambda: Status(
            master=MASTER_NODE, nodes=dict.fromkeys(NODES, "online"), last_request_id=LAST_REQUEST_ID
        )
    )
    resources: dict[str, Resource] = field(default_factory=dict)
    lrms: dict[str, LrmStatus] = field(default_factory=lambda: {node: LrmStatus(mode="active") for node in NODES})
    presence: dict[str, str] = field(default_factory=lambda: dict.fromkeys(NODES, "absent"))
    """What each node reports about new services of other nodes; "" if nothing yet."""
    locks: dict[str, Lock] = field(default_factory=dict)
    settings: Settings = field(default_factory=Settings)
    rules: dict[str, Rule] = field(default_factory=dict)
    static: StaticStats = field(default_factory=StaticStats)
    members: list[str] = field(default_factory=lambda: list(NODES))
    commands: Commands = field(default_factory=Commands)
    observations: NodeObservations = field(default_factory=lambda: NodeObservations(online=frozenset(NODES)))

    def add_service(self, sid: str, record: ServiceRecord, resource: Resource | None = None) -> None:
        self.status.services[sid] = record
        self.resources[sid] = resource or Resource(record.node)

    def add(
        self,
        sid: str,
        state: str,
        node: str = "n1",
        request_id: str = REQUEST_ID,
        resource: Resource | None = None,
        **fields: Any,
    ) -> None:
        """Add a service; by default it is configured on the node of its record."""
        self.add_service(sid, ServiceRecord(state, node, request_id, **fields), resource)

    def add_running(self, sid: str, node: str = "n1", request_id: str = REQUEST_ID) -> None:
        self.add(sid, "started", node, request_id, running=True)

    def answer(self, code: str, request_id: str = REQUEST_ID) -> None:
        """The LRM of n1 has published this result."""
        requested = {record.request_id: sid for sid, record in self.status.services.items()}
        self.put_report(requested.get(request_id, WEB), request_id, result=code)

    def put_report(self, sid: str, request_id: str = REQUEST_ID, *, node: str = "n1", **fields: Any) -> None:
        """The node's LRM has published these fields of the service's report, or of its answer to the request."""
        self.lrms[node] = add_report(self.lrms[node], sid, request_id, **fields)

    def set_mode(self, node: str, mode: str) -> None:
        self.lrms[node] = replace(self.lrms[node], mode=mode)

    def expire(self, *nodes: str) -> None:
        """The locks of exactly these nodes have expired."""
        self.observe(expired=frozenset(nodes))

    def give_devices(self, *nodes: str) -> None:
        self.settings.fencing = {node: [[FenceDevice("fence_dummy")]] for node in nodes}

    def observe(self, **observations: Any) -> None:
        """Change what the master has observed."""
        self.observations = replace(self.observations, **observations)

    def lose_nodes(self, *nodes: str, condition: str = "lost") -> None:
        """These nodes are not online: ``away`` for short, ``lost``, ``overdue``, ``gone`` for long, or ``off``."""
        self.status.nodes.update(dict.fromkeys(nodes, "unknown"))
        added = {name: getattr(self.observations, name).union(nodes) for name in _OBSERVED_AS.get(condition, ["lost"])}
        self.observe(online=self.observations.online.difference(nodes), **added)

    def fence(self, node: str) -> None:
        """The node is marked, and its lock is held for fencing."""
        self.lose_nodes(node)
        self.status.nodes[node] = "fence"
        self.locks[node] = Lock(FENCING_OWNER, 5, 0, 9.0)

    def add_command(self, text: str) -> None:
        self.commands = append_command(self.commands, parse_instruction(text))

    def snapshot(self) -> Snapshot:
        values = {
            STATUS: self.status,
            RESOURCES: self.resources,
            SETTINGS: self.settings,
            RULES: self.rules,
            STATIC_STATS: self.static,
            MEMBERS: self.members,
            COMMANDS: self.commands,
            **{lrm_key(node): lrm for node, lrm in self.lrms.items()},
            **{PRESENCE_REPORT.key(node): {REQUEST_ID: answer} for node, answer in self.presence.items() if answer},
            **{agent_lock_key(node): lock.to_document() for node, lock in self.locks.items()},
        }
        documents = {key: Document(dump(value), number) for number, (key, value) in enumerate(values.items(), 1)}
        return Snapshot(documents, len(documents))

    def decide(self, snapshot: Snapshot | None = None, cache: DecisionCache | None = None) -> Decision:
        """Return the master's decision, by default on this cluster's own documents."""
        return decide(MASTER_NODE, snapshot or self.snapshot(), self.observations, cache=cache)

    def apply(self, snapshot: Snapshot | None = None) -> Snapshot:
        """Return the documents once that decision is written."""
        return apply_decision(snapshot or self.snapshot(), self.decide(snapshot))

    def decide_status(self, snapshot: Snapshot | None = None) -> Status:
        return status_of(self.apply(snapshot))

    def settle(self, snapshot: Snapshot | None = None, max_rounds: int = 10) -> Snapshot:
        """Return the documents once the master has nothing more to write."""
        snapshot = snapshot or self.snapshot()
        for _ in range(max_rounds):
            decision = self.decide(snapshot)
            if not decision.writes:
                return snapshot
            snapshot = apply_decision(snapshot, decision)
        raise AssertionError(f"still writes after {max_rounds} rounds: {decision.writes}")


def cluster_with(state: str, node: str = "n1", request_id: str = REQUEST_ID, **fields: Any) -> ClusterState:
    """Return a cluster whose only service, WEB, has this record."""
    cluster = ClusterState()
    cluster.add(WEB, state, node, request_id, **fields)
    return cluster


def configured_cluster(**options: Any) -> ClusterState:
    """Return a cluster in which WEB is configured on n1, and has no record yet."""
    return ClusterState(resources={WEB: Resource("n1", **options)})


def decide(node: str, snapshot: Snapshot, *arguments: Any, **options: Any) -> Decision:
    """The master's decision, with the facts of the real drivers."""
    return master.decide(node, snapshot, *arguments, facts=collect_facts(snapshot, describe_service), **options)


def apply_decision(snapshot: Snapshot, decision: Decision) -> Snapshot:
    """The documents once the decision is written."""
    return with_documents(snapshot, decision.writes)


def make_snapshot(values: Mapping[str, object]) -> Snapshot:
    return with_documents(Snapshot({}, 0), dump(values))


@contextmanager
def record_fired_rows() -> Iterator[list[str]]:
    """The ids of the rows that fire in any table meanwhile, in order."""
    rows: list[str] = []
    choose = CompiledTable.find

    def recording(chooser: CompiledTable[Any], state: str, subject: object) -> Match:
        found = choose(chooser, state, subject)
        rows.append(found.row.id)
        return found

    with patch.object(CompiledTable, "find", recording):
        yield rows


def event_kinds(decision: Decision) -> list[str]:
    """The kinds of the decision's events."""
    return [event.kind for event in decision.events]


def event_fields(result: Decision | Plan, kind: str) -> list[Mapping[str, Any]]:
    """The fields of all events of this kind."""
    return [event.fields for event in result.events if event.kind == kind]


def only_event(decision: Decision, kind: str) -> Mapping[str, Any]:
    """The fields of the decision's one event of this kind."""
    (found,) = event_fields(decision, kind)
    return found


plan = partial(dry_run.plan, describe=describe_service)


def with_rules(**rules: Rule) -> Callable[[Snapshot], Snapshot]:
    return lambda seen: with_documents(seen, {RULES: dump(rules)})
