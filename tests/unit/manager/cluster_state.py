"""A cluster's documents as the master reads them, built from typed values; and which rows a decision fires."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any
from unittest.mock import patch

from hacore.core.documents.node_reports import PRESENCE_REPORT
from hacore.core.documents.rules import Rule
from hacore.core.documents.schema import (
    COMMANDS,
    MEMBERS,
    RESOURCES,
    RULES,
    SETTINGS,
    STATIC_STATS,
    STATUS,
    Commands,
    LrmStatus,
    Resource,
    ServiceRecord,
    Settings,
    StaticStats,
    Status,
    dump,
    lrm_key,
)
from hacore.core.documents.service_facts import collect_facts
from hacore.core.manager import round as master
from hacore.core.manager.commands import append
from hacore.core.manager.round import Decision
from hacore.core.manager.round_state import NodeObservations
from hacore.core.protocol.locks import FENCING_OWNER, Lock, agent_lock_key
from hacore.core.protocol.requests import Document, Snapshot
from hacore.core.protocol.table import CompiledTable, Match
from hacore.services.registry import describe_service

NODES = ("n1", "n2", "n3")
MASTER_NODE = "n3"
"""The master's node."""
WEB, VM = "proc:web", "vm:100"
REQUEST_ID, LAST_REQUEST_ID = "7", 9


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
        """Add a service; by default it is configured on the node of its record."""
        self.status.services[sid] = record
        self.resources[sid] = resource or Resource(record.node)

    def lose_nodes(self, *nodes: str, condition: str = "lost") -> None:
        """These nodes are not online: ``away`` for short, ``lost``, ``overdue``, ``gone`` for long, or known to be
        ``off``."""
        gone = frozenset(nodes)
        self.status.nodes.update(dict.fromkeys(nodes, "unknown"))
        self.observations = NodeObservations(
            online=self.observations.online - gone,
            lost=self.observations.lost | (gone if condition != "away" else frozenset()),
            overdue=self.observations.overdue | (gone if condition in {"overdue", "gone"} else frozenset()),
            gone_long=self.observations.gone_long | (gone if condition == "gone" else frozenset()),
            expired=self.observations.expired,
            powered_off=self.observations.powered_off | (gone if condition == "off" else frozenset()),
        )

    def fence(self, node: str) -> None:
        """The node is marked, and its lock is held for fencing."""
        self.lose_nodes(node)
        self.status.nodes[node] = "fence"
        self.locks[node] = Lock(FENCING_OWNER, 5, 0, 9.0)

    def add_command(self, text: str) -> None:
        self.commands = append(self.commands, text)

    def snapshot(self) -> Snapshot:
        values: dict[str, Any] = {
            STATUS: dump(self.status),
            RESOURCES: dump(self.resources),
            SETTINGS: dump(self.settings),
            RULES: dump(self.rules),
            STATIC_STATS: dump(self.static),
            MEMBERS: list(self.members),
            COMMANDS: dump(self.commands),
            **{lrm_key(node): dump(lrm) for node, lrm in self.lrms.items()},
            **{PRESENCE_REPORT.key(node): {REQUEST_ID: answer} for node, answer in self.presence.items() if answer},
            **{agent_lock_key(node): lock.to_document() for node, lock in self.locks.items()},
        }
        documents = {key: Document(value, number) for number, (key, value) in enumerate(values.items(), 1)}
        return Snapshot(documents, len(documents))

    def decide(self) -> Decision:
        return decide(MASTER_NODE, self.snapshot(), self.observations)


def decide(node: str, snapshot: Snapshot, *arguments: Any, **options: Any) -> Decision:
    """The master's decision, with the facts of the real drivers."""
    return master.decide(node, snapshot, *arguments, facts=collect_facts(snapshot, describe_service), **options)


def apply_decision(snapshot: Snapshot, decision: Decision) -> Snapshot:
    """The documents once the decision is written."""
    revision = snapshot.revision + 1
    written = {key: Document(value, revision) for key, value in decision.writes.items()}
    return Snapshot({**snapshot.documents, **written}, revision)


def run_until_idle(snapshot: Snapshot, observations: NodeObservations, max_rounds: int = 10) -> Snapshot:
    """The documents once the master has nothing more to write; fails if that takes more than ``max_rounds``."""
    for _ in range(max_rounds):
        decision = decide(MASTER_NODE, snapshot, observations)
        if not decision.writes:
            return snapshot
        snapshot = apply_decision(snapshot, decision)
    raise AssertionError(f"still writes after {max_rounds} rounds: {decision.writes}")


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


def only_event(decision: Decision, kind: str) -> Mapping[str, Any]:
    """The fields of the decision's one event of this kind."""
    (found,) = (each for each in decision.events if each.kind == kind)
    return found.fields
