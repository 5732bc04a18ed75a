"""The documents of one snapshot, and what follows from them directly. Nothing here reads a clock or the network."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from urllib.parse import urlsplit

from msgspec import Struct, field

from hacore.admin.explain.status_types import (
    InvalidDocument,
    LocalPower,
    LrmMode,
    MasterStatus,
    NodeCheckStatus,
    NodeLock,
    NodeStatus,
    ReplicaStatus,
    SecondCopy,
)
from hacore.core.documents.compiled_rules import CompiledRules
from hacore.core.documents.document_keys import PAIR_KEY, RESOURCES, SETTINGS, lrm_key
from hacore.core.documents.lrm_status import LrmStatus, lrm_of
from hacore.core.documents.manager_status import Status, status_of
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.node_reports import BOOT_STARTERS_REPORT, COPIES_REPORT, REPLICAS_REPORT, describe_defects
from hacore.core.documents.operator_documents import Command
from hacore.core.documents.progress import is_stalled, read_progress
from hacore.core.documents.registration import find_refused_machines
from hacore.core.documents.replica_records import ReplicaReport, read_current
from hacore.core.documents.resources import Resource
from hacore.core.documents.rule_index import close_transitively
from hacore.core.documents.service_facts import Describer
from hacore.core.documents.settings_document import timing_or_default
from hacore.core.documents.snapshot_filter import InvalidPart
from hacore.core.documents.validation import DocumentFilter
from hacore.core.evidence.observations import EtcdHealth
from hacore.core.findings.phrases import Remedy, advise_command
from hacore.core.manager.commands import is_shutdown_requested
from hacore.core.manager.node_checks import NO_REPORT
from hacore.core.manager.node_lifecycle import HEALTHY_NODE_STATES
from hacore.core.manager.placement.filters import Rejection
from hacore.core.manager.queries import (
    find_blocked_services,
    find_shared_nodes,
    read_memory,
    read_state,
)
from hacore.core.manager.remedies import explain_quorum_cost
from hacore.core.manager.round_state import RoundState
from hacore.core.manager.standbys import Standby
from hacore.core.protocol.durations import Timing, TimingError
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.reasons import Reason
from hacore.core.protocol.store_requests import Snapshot, Votes
from hacore.interlock.locks import MANAGER_LOCK_KEY, Lock, agent_lock_key

OFFLINE_STATES = frozenset({"unknown", "gone"})


class DocumentView(Struct, frozen=True, dict=True):
    """What a machine has read of a cluster at one moment. Each property is computed on first use."""

    unchecked: Snapshot
    """All documents, including their invalid parts."""
    time_of_day_s: float
    has_master: bool = True
    """False if the manager lock was observed, and is not renewed."""
    local_cluster: LocalPower | None = field(default_factory=lambda: LocalPower({}))
    """None for a local cluster that is not running."""
    describe: Describer | None = None
    """Describes a configuration. Without it, only the conflicts are known that the master has recorded."""
    extenders: Mapping[str, Sequence[str]] = {}
    """By node that has answered a ping: the nodes that extend its lease."""
    etcd: EtcdHealth | None = None
    votes: Votes | None = None
    """The votes for the store's quorum; None if they are unknown."""
    outdated_machine: tuple[str, str] | None = None
    """Why the machine that has read this runs no services, and the remedy."""
    addresses: Mapping[str, str] = {}
    """The nodes by their addresses."""
    own_node: str = ""
    """The node of the machine that has read this; "" if it is none."""
    document_filter: DocumentFilter = field(default_factory=DocumentFilter)
    """Checks each revision of a document once, also for the copies of this view."""

    @cached_property
    def snapshot(self) -> Snapshot:
        """The valid parts of the documents. Read them with functions such as ``resources_of``."""
        return self.document_filter.apply(self.unchecked)

    @cached_property
    def state(self) -> RoundState:
        """The documents as the master reads them. Nothing may change them."""
        return read_state(self.snapshot)

    @cached_property
    def manager(self) -> Status:
        """The master's document."""
        return self.state.status

    @cached_property
    def resources(self) -> Mapping[str, Resource]:
        """The configuration of each service."""
        return self.state.resources

    @property
    def rules(self) -> CompiledRules:
        return self.state.rules

    @property
    def commands(self) -> list[Command]:
        """The commands that no master has processed yet."""
        return self.state.commands.queue

    @cached_property
    def boot_starters(self) -> Mapping[str, Mapping[str, Reason]]:
        """By node and service: what activates its storage when that node boots."""
        return {node: BOOT_STARTERS_REPORT.read(self.snapshot, node) for node in sorted(self.state.node_names)}

    @cached_property
    def timing(self) -> Timing:
        return timing_or_default(self.snapshot)

    @cached_property
    def master(self) -> MasterStatus:
        lock = Lock.from_document(self.snapshot[MANAGER_LOCK_KEY])
        age_s = self._get_heartbeat_age_s(lock.owner or self.manager.master)
        return MasterStatus(lock.owner or None, self.has_master, lock.token, lock.renewals, age_s)

    @property
    def is_pair(self) -> bool:
        """Whether the cluster has only two machines, of which either may take over."""
        return bool(self.snapshot[PAIR_KEY].value)

    @cached_property
    def is_shut_down(self) -> bool:
        """Whether all services are to be stopped, after the commands that are queued."""
        return is_shutdown_requested(self.snapshot)

    @property
    def needs_master(self) -> bool:
        """Whether there is anything to manage. Otherwise no master is elected."""
        return bool(self.resources or self.manager.services or self.commands or self.manager.disarm)

    @cached_property
    def invalid(self) -> list[InvalidDocument]:
        """The parts of documents that cannot be used, including :attr:`invalid_timing`."""
        self.document_filter.apply(self.unchecked)
        parts = [
            InvalidDocument(part.key, part.path, part.reason, part.blocks, _advise_repair(self.unchecked, part))
            for part in self.document_filter.invalid_parts
        ]
        return [*parts, self.invalid_timing] if self.invalid_timing else parts

    @cached_property
    def invalid_timing(self) -> InvalidDocument | None:
        """Why the timing cannot be used, if so. Daemons read it when they start."""
        try:
            Timing.from_settings(self.state.settings.timing)
        except TimingError as problem:
            reason = f"{problem}; no node can start"
            repair = "hacore cluster document settings timing NAME --set VALUE"
            return InvalidDocument(SETTINGS, ("timing",), reason, blocks=False, repair=repair)
        return None

    @cached_property
    def second_copies(self) -> list[SecondCopy]:
        return [
            SecondCopy(
                sid,
                node,
                copy.may_run,
                copy.problem,
                copy.state,
                copy.at_s,
                copy.count,
                copy.members,
                copy.is_on_own_node,
                copy.advice,
            )
            for node in sorted(self.state.node_names)
            for sid, copy in COPIES_REPORT.read(self.snapshot, node).items()
        ]

    @cached_property
    def replicas(self) -> list[ReplicaStatus]:
        return list(list_replicas(self.snapshot))

    # -------------------------------------------------------------------------------------------------------- nodes

    @cached_property
    def nodes(self) -> dict[str, NodeStatus]:
        """The cluster's nodes, and the former ones that the master has a record of."""
        snapshot = self.snapshot
        nodes = {}
        checks = self.state.placement.checks.by_check
        for node, (limit_bytes, declared_bytes) in sorted(read_memory(self.state).items()):
            lrm = self.state.lrms[node]
            lock = Lock.from_document(snapshot[agent_lock_key(node)])
            reports = {
                name: by_node.get(node, NO_REPORT)
                for name, by_node in checks.items()
                if self.rules.checks[name].is_expected_on(node)
            }
            results = {
                name: NodeCheckStatus(report.state, None if report.state == "passing" else report.describe(name, node))
                for name, report in reports.items()
            }
            nodes[node] = NodeStatus(
                state=self.get_node_state(node),
                member=node in self.state.node_names,
                maintenance_requested=node in self.manager.maintenance,
                lrm=LrmMode(lrm.mode or None, lrm.generation) if snapshot[lrm_key(node)].revision else None,
                lock=NodeLock(lock.owner or None, lock.token, lock.peers, lock.grace_s),
                heartbeat=snapshot[heartbeat_key(node)].revision,
                last_seen_s=self._get_heartbeat_age_s(node),
                refused_machines=find_refused_machines(snapshot, node, self.time_of_day_s),
                memory_limit_bytes=limit_bytes,
                memory_declared_bytes=declared_bytes,
                checks=results if self.can_work(node) else {},
            )
        return nodes

    @cached_property
    def failing_checks(self) -> set[str]:
        """The node checks that fail on any node, or cannot be run there."""
        return {name for node in self.nodes.values() for name, check in node.checks.items() if check.is_failing}

    @cached_property
    def absent_nodes(self) -> list[str]:
        """The nodes that are not online."""
        return [node for node in node_names_of(self.snapshot) if not self.is_online(node)]

    @cached_property
    def unsearched_nodes(self) -> list[str]:
        """The nodes that will not search for a new service. Before the first master, their heartbeats decide."""
        if self.manager.nodes:
            return self.absent_nodes
        ages_s = {node: self._get_heartbeat_age_s(node) for node in self.absent_nodes}
        return [node for node, age_s in ages_s.items() if age_s is None or age_s >= self.timing.offline_s]

    @cached_property
    def silent_lock_holders(self) -> list[str]:
        """The nodes that may hold their lock without renewing it."""
        holders = filter(self.has_lock, sorted(self.state.lrms))
        return [node for node in holders if not self.has_master or self.get_node_state(node) == "unknown"]

    def has_lock(self, node: str) -> bool:
        return Lock.from_document(self.snapshot[agent_lock_key(node)]).owner == node

    def advise_fencing(self, node: str, purpose: str) -> Remedy:
        """Return the advice to fence the node for this purpose, or a warning if that would cost the quorum."""
        if explain_quorum_cost(self.snapshot, self.manager, self.votes, node):
            return Remedy(f"do not fence or reset {node}, because the store's quorum needs it")
        return advise_command(f"{purpose}, run", f"node fence {node}")

    def list_voters_on(self, node: str) -> list[str]:
        """Return the names of etcd's voting members that have the node's name, or one of its addresses."""
        etcd_members = self.etcd.members if self.etcd else ()
        return [
            etcd_member.name
            for etcd_member in etcd_members
            if node in {etcd_member.name, self.addresses.get(urlsplit(etcd_member.url).hostname or "")}
        ]

    def find_machine_of(self, etcd_member: str) -> str:
        """Return the node on which an etcd member runs. For any other machine, return the member's name."""
        return next((node for node in self.nodes if etcd_member in self.list_voters_on(node)), etcd_member)

    def is_online(self, node: str) -> bool:
        """Whether the node is in operation, in maintenance or not."""
        return self.get_node_state(node) in HEALTHY_NODE_STATES

    def is_absent(self, node: str) -> bool:
        """Whether the node is offline or being fenced. That is false for a removed one, and until its first report."""
        status = self.nodes.get(node)
        return status is not None and (status.state == "fence" or (status.member and status.state in OFFLINE_STATES))

    def is_stalled(self, node: str, daemon: str) -> bool:
        """Whether the node is online, but its ``crm`` or ``lrm`` has not completed a round lately."""
        return self.is_online(node) and is_stalled(self.snapshot, node, daemon, self.timing)

    def can_work(self, node: str) -> bool:
        """Whether the node is online, and can start and monitor services."""
        return self.is_online(node) and node not in self._unfit_nodes

    @cached_property
    def _unfit_nodes(self) -> set[str]:
        return {
            node for node in self.state.lrms if self.is_stalled(node, "lrm") or describe_defects(self.snapshot, node)
        }

    def get_node_state(self, node: str) -> str | None:
        """Return a node's state. Without services no master is elected, so then its heartbeat decides."""
        state = self.manager.nodes.get(node)
        if self.manager.services or self.snapshot[RESOURCES].value or self.master.node or state in {"fence", "gone"}:
            return state
        if (age_s := self._get_heartbeat_age_s(node)) is None:
            return state
        alive = "maintenance" if node in self.manager.maintenance else "online"
        return alive if age_s < self.timing.offline_s else "unknown"

    def _get_heartbeat_age_s(self, node: str) -> float | None:
        """Return how long ago the node wrote its heartbeat, by its own time of day; None if that is unknown."""
        heartbeat = read_progress(self.snapshot, heartbeat_key(node))
        return round(max(0.0, self.time_of_day_s - heartbeat.at_s), 1) if heartbeat else None

    # ----------------------------------------------------------------------------------------------------- services

    @cached_property
    def dependents(self) -> dict[str, set[str]]:
        """By service: the others that require it, also indirectly."""
        return close_transitively({sid: {*others} for sid, others in self.rules.required_by.items()})

    @cached_property
    def shared_nodes(self) -> dict[str, str]:
        """By service: the others on its node from which it is kept apart if possible."""
        return find_shared_nodes(self.state)

    @cached_property
    def standbys(self) -> dict[str, dict[str, Standby]]:
        """By service that should run: the verdict about each other online node that the rules allow."""
        placement = self.state.placement
        online = sorted(placement.online)
        standbys = {}
        for sid, record in self.manager.services.items():
            if placement.is_wanted(sid):
                others = (node for node in online if node != record.node and self.rules.allows(sid, node))
                standbys[sid] = {node: placement.standbys.judge(sid, node) for node in others}
        return standbys

    @cached_property
    def restart_blockers(self) -> dict[str, str]:
        """By node: a service that cannot be frozen, and may keep its state for ever."""
        return {record.node: sid for sid, record in self.manager.services.items() if record.state == "error"}

    @cached_property
    def rejections(self) -> dict[str, list[Rejection]]:
        """By service that needs a node and has no candidate: why the online nodes cannot take it."""
        return find_blocked_services(self.state)

    @cached_property
    def lrms(self) -> dict[str, LrmStatus]:
        """The status of the LRM of each node that the master's document or a service names."""
        named = {resource.node for resource in self.resources.values()} | {
            record.node for record in self.manager.services.values()
        }
        return {node: lrm_of(self.snapshot, node) for node in sorted(named.union(self.manager.nodes))}


def list_replicas(snapshot: Snapshot) -> Iterator[ReplicaStatus]:
    """Yield the replicas of all services. The last report of an offline node only shows where replicas are."""
    status = status_of(snapshot)
    for sid, name in sorted((sid, name) for sid, names in status.replicas.items() for name in names):
        current = read_current(snapshot, name)
        reports = {
            node: report
            for node in node_names_of(snapshot)
            if (report := REPLICAS_REPORT.read(snapshot, node).get(name))
        }
        named = (node for report in reports.values() if isinstance(report, ReplicaReport) for node in report.nodes)
        for node in sorted({*named, *reports, *(current or ())}):
            report = reports.get(node) if status.nodes.get(node) in HEALTHY_NODE_STATES else None
            device, problem = (None, report) if isinstance(report, str) else (report, None)
            yield ReplicaStatus(name, sid, node, current is None or node in current, device, problem)


def _advise_repair(snapshot: Snapshot, part: InvalidPart) -> str:
    from hacore.admin.explain.document_repair import advise_repair  # noqa: PLC0415 - documents are rarely invalid

    return advise_repair(snapshot, part)
