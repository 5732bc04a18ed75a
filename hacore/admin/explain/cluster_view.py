"""One snapshot of the cluster as operators see it: the input of :mod:`hacore.admin.explain.findings`.

Nothing here reads a clock, a file or the network. The fields of the structs are keys of ``hacore status --json``.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from typing import Literal
from urllib.parse import urlsplit

from msgspec import Struct, field
from msgspec.structs import replace

from hacore.core.documents.checks import (
    FAILED,
    STOPPING,
    STUCK,
    UNMONITORED,
    UNOBSERVED,
    WAITING,
    has_unmonitored_part,
    is_unmonitored,
)
from hacore.core.documents.compiled_rules import CompiledRules
from hacore.core.documents.document_keys import PAIR_KEY, RESOURCES, SETTINGS, lrm_key
from hacore.core.documents.lrm_status import JobWait, LrmStatus, is_from_this_boot, lrm_of, member_key
from hacore.core.documents.manager_status import NOT_RUNNING_STATES, UNREADABLE, ServiceRecord, Status, status_of
from hacore.core.documents.names import join_names
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.node_reports import (
    BOOT_STARTERS_REPORT,
    COPIES_REPORT,
    REPLICAS_REPORT,
    ReplicaReport,
    ServiceProblem,
    describe_defects,
    describe_hang,
    find_failed_check,
    find_problem,
    hangs_of,
    read_current,
    reports_on_new_service,
    summarize_health,
)
from hacore.core.documents.operator_documents import Command
from hacore.core.documents.progress import is_stalled, progress_key, read_progress
from hacore.core.documents.redaction import mask_secrets
from hacore.core.documents.resources import Resource
from hacore.core.documents.rule_index import close_transitively
from hacore.core.documents.service_facts import Describer
from hacore.core.documents.settings_document import timing_or_default
from hacore.core.documents.validation import DocumentFilter, InvalidPart
from hacore.core.evidence.observations import EtcdHealth
from hacore.core.findings.codes import Finding, Remedy, WarningCode, advise_command, join_remedies, join_texts
from hacore.core.manager.node_checks import NO_REPORT
from hacore.core.manager.node_lifecycle import HEALTHY_NODE_STATES, find_refused_machines
from hacore.core.manager.placement.filters import ROOM, Rejection, get_reason
from hacore.core.manager.queries import (
    describe_held_starts,
    find_blocked_services,
    find_conflicts,
    find_delayed_returns,
    find_shared_nodes,
    read_memory,
    read_state,
)
from hacore.core.manager.remedies import explain_quorum_cost
from hacore.core.manager.round_state import RoundState
from hacore.core.manager.standbys import Standby
from hacore.core.manager.start_order import describe_waits
from hacore.core.protocol.durations import Timing, TimingError
from hacore.core.protocol.job_requests import Facility, HangingJob
from hacore.core.protocol.locks import MANAGER_LOCK_KEY, Lock, agent_lock_key, heartbeat_key
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.service_results import WHOLE, Busy, Health
from hacore.core.protocol.store_requests import Snapshot, Votes


class MasterStatus(Struct, frozen=True):
    """The manager lock. Its owner ``node`` may be dead, unless it is ``active``: seen to renew the lock."""

    node: str | None
    active: bool
    token: int
    renewals: int
    last_seen_s: float | None
    """The age of the last master's heartbeat."""


class LrmMode(Struct, frozen=True):
    """The mode that an LRM has reported last, and the number of its request for release."""

    mode: str | None
    generation: int


class NodeLock(Struct, frozen=True):
    """The lock of a node. The token grows whenever the lock is taken."""

    owner: str | None
    token: int
    peers: tuple[str, ...]
    """The nodes that extend the lease without the store. Only they can determine that the lock has expired."""
    grace_s: float
    """Unless 0: after this additional time, any node can."""


class NodeCheckStatus(Struct, frozen=True):
    """A check on one node. ``state`` is ``passing``, ``failing``, ``unknown`` if it cannot be run, ``pending``, or
    ``updating`` during an update of the node."""

    state: str
    problem: str | None


class NodeStatus(Struct, frozen=True):
    """A node. ``state`` is the stored state; None until a master has seen the node.

    JSON calls that ``protocol_state``. Its ``state`` is the plain word from ``ClusterStatus.node_states``.
    While there are neither services nor a master, the age of the node's heartbeat decides whether it is online.
    """

    state: str | None
    member: bool
    maintenance_requested: bool
    lrm: LrmMode | None
    lock: NodeLock
    heartbeat: int
    """The store's revision of the last heartbeat."""
    last_seen_s: float | None
    """The age of the heartbeat. It compares the clocks of two machines, so it is for display only."""
    refused_machines: list[str]
    """Other machines that have lately tried to run as this node."""
    memory_limit_bytes: int | None
    """How much memory its services may declare; None if its size is unknown."""
    memory_declared_bytes: int
    """How much those have declared that run there, or are about to."""
    checks: dict[str, NodeCheckStatus] = {}
    """By name; empty while the node is offline, or cannot run services."""


class PartStatus(Struct, frozen=True):
    """A part of a group, and how often it has failed while the others ran."""

    id: str
    exits: int
    state: str
    """``running``, ``unmonitored``, ``stopping``, ``stopped``, ``unknown``, ``failed``, ``stuck`` if it cannot be
    stopped, or ``waiting``: for an earlier part, for the end of its start, or as a new member for a restart."""
    health: str | None = None
    """As for a service."""
    health_reason: str | None = None
    problem: str | None = None
    """Why it has failed, is stuck, or cannot be monitored."""


class ActionStatus(Struct, frozen=True):
    """A ``start`` or ``stop`` that has been running for at least five seconds."""

    kind: str
    member: str | None
    """None unless the service is a group."""
    age_s: float
    """It compares the clocks of two machines, so it is for display only."""
    limit_s: float | None
    """Its timeout; None if the type has none."""

    def describe(self) -> str:
        """Return what runs, with its age and its limit."""
        name = join_texts(" of ", self.kind, self.member)
        limit = "" if self.limit_s is None else f" (limit {self.limit_s:g} s)"
        return f"{name}: {self.age_s:.0f} s{limit}"


class ServiceStatus(Struct, frozen=True):
    """A service. ``state`` is the stored state, such as ``started`` for "must run"; None without a record.

    JSON calls that ``protocol_state``. Its ``state`` is the plain word from ``ClusterStatus.service_states``.
    """

    state: str | None
    node: str
    target: str | None
    """The node to which the service is moving."""
    requested: str | None
    """The stored request; JSON shows ``disabled`` as stopped, and ``ignored`` as unmanaged.
    None if the configuration was removed or is invalid."""
    running: bool
    """Whether there is fresh evidence that the service runs. False also if that is unknown."""
    observed: Literal["running", "down", "unknown"] | None
    """What has become of the service since its start; None until that start is confirmed.
    A guest of Proxmox VE in ``recovery`` is ``unknown``, because it may have been migrated."""
    has_health_check: bool
    """Whether the service or one of its parts has one."""
    health: str | None
    """``starting``, ``healthy``, ``unhealthy``, or ``unknown`` if the check cannot be run; None while no check runs.
    A group has the worst health of its parts."""
    health_reason: str | None
    unmonitored: str | None
    """Why a failure would not be noticed now: ``ignored``, ``disarmed``, ``frozen``, ``error``, ``monitor fails``,
    ``no process`` if the service has no process, health check or active hold, or ``member without process`` if that
    is true of only some of its members."""
    followed: bool
    """Whether a new service was moved to its node without hacore."""
    restart: Literal["needed", "requested"] | None
    """Set while the service runs with an older configuration."""
    failed_nodes: list[str]
    failed_cycles: int
    """How often the start has failed on every available node."""
    problem: str | None
    """Why the service cannot be started or monitored at present."""
    last_failure: str | None
    exits: int
    """Unexpected exits on all nodes."""
    members: list[PartStatus]
    maintenance_node: str | None
    """The node to which the service returns after maintenance."""
    request_id: str | None
    outcome: str | None
    """The LRM's answer to the master's current request."""
    comment: str
    returns_to: str | None
    """The preferred node, while the return is delayed because that node has failed recently."""
    failed_move: str | None
    """Why the last move has failed, while that delays the next one."""
    start_order: str | None
    """Why the service waits for another one."""
    busy: Busy | None
    """The lock of an operation outside hacore, such as a backup."""
    shortage: str | None
    """How much memory the service lacks to start, or to leave its node."""
    node_check: str | None
    """For which node checks the start waits."""
    replica_wait: str | None
    """For which node the recovery waits, because no other has a current replica."""
    conflict: str | None
    """Why the master does not admit the service, or its change."""
    found: dict[str, str]
    """For a new service, by other node: whether the service runs there; "" until the node reports."""
    action: ActionStatus | None = None
    """The slow start or stop that its node is running."""
    wait: JobWait | None = None
    """Why its node holds its next start, stop or move back."""
    addresses: list[str] = []
    """The virtual addresses that it is configured with, without their prefix lengths."""


class SecondCopy(Struct, frozen=True):
    """The last copy of a service that a node has found, and that hacore had not started; see
    :class:`hacore.core.documents.lrm_status.CopyReport`."""

    service: str
    node: str
    may_run: bool
    problem: str
    state: str
    at_s: float
    count: int
    members: list[str] = []
    is_on_own_node: bool = False
    advice: str = ""


class ReplicaStatus(Struct, frozen=True):
    """The replica on ``node`` of the data ``name``, which ``service`` uses."""

    name: str
    service: str
    node: str
    is_current: bool
    """Whether the store's record allows a start on that node."""
    device: ReplicaReport | None
    """The node's own view; None while the node is offline, or has no report."""
    problem: str | None
    """Why the node cannot inspect its device."""


class InvalidDocument(Struct, frozen=True):
    """The part at ``path`` of a document cannot be used until the command ``repair`` is run."""

    document: str
    path: tuple[str | int, ...]
    reason: str
    blocks: bool
    """Whether nothing is started, stopped or recovered meanwhile."""
    repair: str


class LocalPower(Struct, frozen=True):
    """Whether each node of a local cluster is "on" or "off". Empty for real clusters."""

    power: dict[str, str]


class RunEvidence(Struct, frozen=True):
    """What is known of a service that its node has reported as running."""

    state: Literal["running", "down", "unknown"]
    reason: str = ""
    """Why the state is ``unknown``; "" if another finding explains that."""
    failure: Reason | None = None
    """Why the state is ``down``; None if another finding explains that."""


class ClusterView(Struct, frozen=True, dict=True):
    """All that is known of a cluster at one moment. Each property is computed on first use."""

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
        holders = filter(self._has_lock, sorted(self.state.lrms))
        return [node for node in holders if not self.has_master or self.get_node_state(node) == "unknown"]

    def _has_lock(self, node: str) -> bool:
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
    def services(self) -> dict[str, ServiceStatus]:
        """The configuration of each service, combined with the master's record of it; either may be missing."""
        manager = self.manager
        services = {}
        returns = find_delayed_returns(self.state)
        held = describe_held_starts(self.state)
        checks = self.state.placement.checks
        waits = describe_waits(self.snapshot)
        conflicts = self._explain_admissions()
        exits = sum((Counter(self.lrms[node].exits) for node in manager.nodes), Counter[str]())
        for sid in sorted({*self.resources, *manager.services}):
            resource = self.resources.get(sid)
            record = manager.services.get(sid) or ServiceRecord(state="", node=self.resources[sid].node, request_id="")
            lrm = self.lrms[record.node]
            current = LrmStatus() if self._explain_outdated(sid, record) else lrm
            outcome = current.results.get(record.request_id)
            parts = current.health.get(record.request_id, {})
            if lrm.is_paused(sid):
                outcome = None  # it dates from before the lock
            health = summarize_health(parts) if record.state == "started" else None
            replica_wait = checks.explain_replica_wait(sid, manager)
            evidence = self.evidence.get(sid)
            report = (None, {}) if WHOLE in _select_absent(parts) else (outcome, parts)
            services[sid] = ServiceStatus(
                state=record.state or None,
                node=record.node,
                target=record.target or None,
                requested=resource.state if resource else None,
                running=self.is_running(sid),
                observed=evidence.state if evidence else None,
                has_health_check=bool(resource and (resource.health or resource.member_health)),
                health=health.state if health else None,
                health_reason=(health and health.reason) or None,
                unmonitored=_explain_unmonitored(manager, resource, record, outcome, parts),
                followed=record.followed,
                restart=_find_pending_restart(resource, record, lrm.versions.get(sid, 0)),
                failed_nodes=record.failed_nodes,
                failed_cycles=record.failed_cycles,
                problem=self.problems[sid].text if sid in self.problems else None,
                last_failure=str(lrm.problems[sid].reason) if sid in lrm.problems else None,
                exits=exits[sid],
                members=self._list_members(sid, record, exits, *report),
                maintenance_node=record.maintenance_node or None,
                request_id=record.request_id or None,
                outcome=lrm.results.get(record.request_id),
                comment=mask_secrets(resource.comment) if resource else "",
                returns_to=returns.get(sid),
                failed_move=_explain_failed_move(record) if sid in returns else None,
                start_order=waits.get(sid),
                wait=self.get_wait(sid),
                busy=lrm.busy.get(sid),
                shortage=get_reason(self.rejections.get(sid, ()), ROOM) or None,
                node_check=None if replica_wait else held.get(sid),
                replica_wait=replica_wait or None,
                conflict=conflicts.get(sid),
                found=reports_on_new_service(self.snapshot, manager, sid),
                action=self._find_action(record),
                addresses=self._list_addresses(sid),
            )
        return services

    def _list_addresses(self, sid: str) -> list[str]:
        resource = self.resources.get(sid)
        if not (resource and self.describe):
            return []
        holds = (*self.describe(sid, resource.config).holds, *resource.holds)
        return [name.removeprefix("address:") for name in holds if name.startswith("address:")]

    def _list_members(
        self, sid: str, record: ServiceRecord, exits: Counter[str], outcome: str | None, parts: Mapping[str, Health]
    ) -> list[PartStatus]:
        """Return the status of each configured member of a group, or of a service with its addresses and disks."""
        resource = self.resources.get(sid)
        if resource is None:
            return []
        started_version = self.lrms[record.node].versions.get(sid, 0)
        if not (outcome or parts) and self.get_pause_s(sid, Cause.CRASH_PAUSE):
            parts = dict.fromkeys(resource.list_part_ids(sid), Health(WAITING))  # a group that has ended has no report
        members = []
        for part in dict.fromkeys(resource.list_part_ids(sid)):
            is_new = resource.is_part_new(part, started_version)
            members.append(_build_part(part, exits[member_key(sid, part)], record, outcome, parts, is_new=is_new))
        return members

    def _find_action(self, record: ServiceRecord) -> ActionStatus | None:
        for part, health in self.lrms[record.node].health.get(record.request_id, {}).items():
            if (action := health.action) and self.has_current_report(record.node):
                age_s = round(max(0.0, self.time_of_day_s - action.began_at_s), 1)
                return ActionStatus(action.kind, part or None, age_s, action.limit_s)
        return None

    def is_running(self, sid: str) -> bool:
        """Whether there is fresh evidence that the service runs."""
        return self.evidence.get(sid) == RunEvidence("running")

    @cached_property
    def evidence(self) -> dict[str, RunEvidence]:
        """What shows whether a service runs, for those that have a recorded start, and for lost guests."""
        found = {}
        for sid, record in self.manager.services.items():
            lost = self.resources.get(sid) if record.state == "recovery" else None
            # Only the LRM of a guest's next node would find out where the guest is, and there may be no such node.
            if lost and self.describe and self.describe(sid, lost.config).is_registered:
                found[sid] = RunEvidence("unknown", f"it may have been migrated before {record.node} failed")
            elif record.running:
                found[sid] = self._judge_report(sid, record)
        return found

    def _judge_report(self, sid: str, record: ServiceRecord) -> RunEvidence:
        """Return what the report of its node shows about a service whose start the master has recorded."""
        lrm = self.lrms[record.node]
        outdated = self._explain_outdated(sid, record)
        result = lrm.results.get(record.request_id)
        if not self.has_current_report(record.node):
            return RunEvidence("unknown", outdated)
        # An exit stays true when the evidence from before it has expired, as while the stop waits for a mount.
        if lrm.is_paused(sid) or result in {"down", "failed"}:
            return RunEvidence("down")
        absent = _select_absent(lrm.health.get(record.request_id, {}))
        if down := [_explain_part(part, health) for part, health in absent.items() if health.state != UNOBSERVED]:
            return RunEvidence("down", failure=down[0])
        if outdated or absent:
            return RunEvidence("unknown", str(_explain_part(*min(absent.items()))) if absent else outdated)
        # Only a master finds out that a node has failed. Its absence has a warning of its own.
        return RunEvidence("running" if result == "success" and self.has_master else "unknown")

    def explain_unobserved_start(self, sid: str) -> str:
        """Return for which monitor a start waits, until a failure is reported; otherwise ""."""
        record = self.manager.services[sid]
        if record.state != "started" or sid in self.problems or not self.has_current_report(record.node):
            return ""
        parts = self.lrms[record.node].health.get(record.request_id, {})
        reasons = (_explain_part(part, health) for part, health in parts.items() if health.state == UNOBSERVED)
        return str(next(reasons, ""))

    def has_current_report(self, node: str) -> bool:
        """Whether the status of the node's LRM counts."""
        return not self._outdated_nodes[node]

    @cached_property
    def _outdated_nodes(self) -> dict[str, str]:
        """By node: why the status of its LRM does not count; "" if it does."""
        reasons = dict.fromkeys(self.lrms, "")
        for node in reasons:
            if self.manager.nodes.get(node) not in HEALTHY_NODE_STATES:
                reasons[node] = "that node has stopped responding"
            elif self.manager.old_heartbeats.get(node) == self.snapshot[heartbeat_key(node)].revision:
                reasons[node] = "that node has not reported since an outage of the store"
            elif not (self._has_lock(node) and is_from_this_boot(self.snapshot, lrm_key(node), node)):
                reasons[node] = "that node has not reported since its boot, or since it was cut off"
            elif self.is_stalled(node, "lrm"):
                reasons[node] = "hacore is stuck on that node"
        return reasons

    def _explain_outdated(self, sid: str, record: ServiceRecord) -> str:
        """Return why the LRM's last report on the service no longer counts; "" if it does."""
        node = record.node
        lrm = self.lrms[record.node]
        if self._outdated_nodes[node] or lrm.results.get(record.request_id) != "success":
            return self._outdated_nodes[node]
        if lrm.mode == "shutdown" or record.request_id in lrm.not_running:  # no record shows the stops for a shutdown
            return "that node stops its services for a shutdown"
        if hangs := hangs_of(self.snapshot, node).keys() & {HangingJob(sid), *Facility}:
            return describe_hang(min(hangs, key=str))
        return "no recent check has seen it run" if record.request_id in self._unconfirmed else ""

    @cached_property
    def _unconfirmed(self) -> set[str]:
        """The request ids of the services whose evidence has expired."""
        reports = (read_progress(self.snapshot, progress_key(node, "lrm")) for node in self.lrms)
        return {request_id for report in reports if report for request_id in report.unconfirmed}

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
    def problems(self) -> dict[str, Finding]:
        """By service: why it cannot be started or monitored at present."""
        lrms = {node: self.lrms[node] for node in self.manager.nodes}
        problems = {}
        for sid, record in self.manager.services.items():
            if record.state == "new":
                if failed_check := find_failed_check(self.snapshot, self.manager, sid, record):
                    node, reason = failed_check
                    text = f"{sid} is not started, because it is unknown whether it runs already"
                    remedy = "if the service is configured wrongly, run `hacore edit`"  # it has no output yet
                    failure = describe_failure(sid, text, reason, "the check is repeated", remedy)
                    problems[sid] = replace(failure, cause=f"the check of {sid} fails on {node}: {failure.cause}")
            elif stop := self.describe_failing_stop(sid, record):
                problems[sid] = stop
            elif problem := find_problem(lrms, record, sid):
                problems[sid] = _describe_problem(self, sid, problem, record)
            elif record.state in {"request_stop", "stopped"}:  # the record keeps its failed nodes
                continue
            elif record.failed_nodes or (record.failed_cycles and record.state == "started"):
                problems[sid] = describe_failure(sid, self.describe_attempts(sid, record.failed_nodes))
        return problems

    def describe_attempts(self, sid: str, nodes: Sequence[str]) -> str:
        """Return that the service did not work on these nodes; without any, that it worked nowhere."""
        where = join_names(dict.fromkeys(nodes))
        if self.is_crashing(sid):  # the master counts crashes as failed starts, but the service has run
            return f"{sid} has failed on " + (where or "every node that was tried")
        return f"{sid} could not be started on " + (where or "any node")

    def is_crashing(self, sid: str) -> bool:
        """Whether the service is in a crash loop, even if it runs at this moment."""
        return sid in self.manager.crash_loops and self.manager.crash_loops[sid].is_looping

    def describe_restart(self, sid: str) -> str:
        """Return the outlook of a service that is down; "" if the warning of its crash loop states the pause."""
        return "" if self.is_crashing(sid) and self.manager.crash_loops[sid].is_down else self.describe_pause(sid)

    def describe_pause(self, sid: str) -> str:
        """Return that the service is started again, and after which pause, if its node has reported one."""
        pause_s = self.get_pause_s(sid, Cause.CRASH_PAUSE)
        return f"it is started again after a pause of {pause_s:g} s" if pause_s else "it is started again"

    def get_wait(self, sid: str) -> JobWait | None:
        """Return why the service's node holds its next job back; None without a current report of that."""
        record = self.manager.services.get(sid)
        if record is None or not self.has_current_report(record.node):
            return None
        return self.lrms[record.node].waits.get(record.request_id)

    def get_pause_s(self, sid: str, cause: Cause) -> float:
        """Return the length of the pause for which the service waits, if it has this cause; otherwise 0."""
        wait = self.get_wait(sid)
        return wait.pause_s if wait and wait.reason.code is cause else 0.0

    def describe_failing_stop(self, sid: str, record: ServiceRecord) -> Finding | None:
        """Return why the service cannot be stopped for the shutdown of its node; None if no such stop has failed."""
        lrm = self.lrms[record.node]
        problem = lrm.problems.get(sid)
        if not (problem and problem.is_for_shutdown and self.has_current_report(record.node)) or lrm.mode == "active":
            return None
        text = f"{sid} cannot be stopped for the shutdown of {record.node}"
        outlook = f"the stop is retried, and {record.node} is reset if it keeps failing"
        return replace(self.describe_stuck(sid, text, problem.reason), outlook=outlook)

    def find_last_failure(self, sid: str) -> Reason | None:
        """Return why the last operation on the service has failed on its node; None if it has not."""
        problem = self.lrms[self.services[sid].node].problems.get(sid)
        return problem.reason if problem else None

    def describe_stuck(self, sid: str, text: str, cause: Reason | None) -> Finding:
        """Return the finding of a service whose stop has failed, and is repeated."""
        node = self.manager.services[sid].node
        problem = f"{text}, and may still run"
        if node in self.manager.list_evacuated():  # an operator's fencing would end the healthy services
            return describe_failure(sid, problem, cause, describe_evacuation(node))
        remedy = self.advise_fencing(node, "to recover it elsewhere")
        return describe_failure(sid, problem, cause, "the stop is retried", remedy)

    @cached_property
    def lrms(self) -> dict[str, LrmStatus]:
        """The status of the LRM of each node that the master's document or a service names."""
        named = {resource.node for resource in self.resources.values()} | {
            record.node for record in self.manager.services.values()
        }
        return {node: lrm_of(self.snapshot, node) for node in sorted(named.union(self.manager.nodes))}

    def _explain_admissions(self) -> dict[str, str]:
        """Return why services or their changes are held back, and the conflicts between admitted services."""
        conflicts = find_conflicts(self.state, self.describe) if self.describe else {}
        texts = {sid: f"{sid} is in conflict: {reason}" for sid, reason in conflicts.items()}
        for sid, reason in self.manager.held_back.items():
            subject = f"the change of {sid}" if sid in self.manager.services else sid
            texts[sid] = f"{subject} is held back: {conflicts.get(sid, reason)}"
        return texts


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


_DOWN_STATES = {state: state for state in (WAITING, STOPPING, FAILED, STUCK)} | {UNOBSERVED: "unknown"}
"""The state that is shown for each state that a node reports of a part that does not work."""


def describe_evacuation(node: str) -> str:
    """Return the next step for a node on which a failed service cannot be stopped."""
    return f"{node} is fenced when its healthy services have left"


def _explain_failed_move(record: ServiceRecord) -> str | None:
    if not record.failed_target:
        return None
    return record.move_problem or f"the start on {record.failed_target} has not succeeded"


def _select_absent(parts: Mapping[str, Health]) -> dict[str, Health]:
    """Return the parts, or WHOLE, that are not known to run."""
    return {part: health for part, health in parts.items() if health.state in _DOWN_STATES}


def _explain_part(part: str, health: Health) -> Reason:
    """Return why a part, or WHOLE, is not known to run."""
    reason = health.explain()
    if health.state == UNOBSERVED and reason.text:
        return replace(reason, subject=part)
    subject = part or "it"
    if health.action and health.state == WAITING:
        return replace(reason, subject="", text=f"{subject} has not finished its start")
    return replace(reason, subject="", text=join_texts(": ", f"{subject} is {health.state}", reason.text))


def _build_part(
    part: str, exits: int, record: ServiceRecord, outcome: str | None, parts: Mapping[str, Health], *, is_new: bool
) -> PartStatus:
    """Return the status of one part of a group. ``is_new``: it was added since the start, so it has no report."""
    # Nodes report only parts that have a check or do not run. The others are in the state of their group.
    health = parts.get(part)
    is_started = record.state == "started"
    if record.state in NOT_RUNNING_STATES:
        return PartStatus(part, exits, "stopped")
    if health and health.state in _DOWN_STATES:
        has_ended = health.state == WAITING and not (is_started or health.action)
        state = "stopped" if has_ended else _DOWN_STATES[health.state]
        return PartStatus(part, exits, state, problem=health.explain().describe_with_advice(part) or None)
    if health and is_started:
        state = UNMONITORED if health.state == UNMONITORED else "running"
        return PartStatus(part, exits, state, health.state, health.reason or None)
    if is_started and (outcome == "success" or _select_absent(parts)):
        return PartStatus(part, exits, WAITING if is_new else "running")
    return PartStatus(part, exits, "unknown")


def _explain_unmonitored(
    manager: Status, resource: Resource | None, record: ServiceRecord, outcome: str | None, parts: Mapping[str, Health]
) -> str | None:
    """Return why a failure of the service would not be noticed; None if it would."""
    reasons = {
        "ignored": resource is not None and resource.state == "ignored",
        "disarmed": manager.disarm is not None and record.state in {"freeze", ""},
        "frozen": record.state == "freeze",
        "error": record.state in {"error", UNREADABLE},
        "monitor fails": (record.state, outcome) == ("started", "unknown"),
        "no process": record.state == "started" and is_unmonitored(parts),
        "member without process": record.state == "started" and has_unmonitored_part(parts),
    }
    return next((reason for reason, applies in reasons.items() if applies), None)


def _find_pending_restart(
    resource: Resource | None, record: ServiceRecord, started_version: int
) -> Literal["needed", "requested"] | None:
    """Return "requested" or "needed" if the service runs with an older version of its configuration."""
    if resource is None or not record.running:
        return None
    if started_version < resource.restart_version:
        return "requested"
    return "needed" if resource.needs_restart(started_version) else None


def _advise_on_failure(sid: str, reason: Reason | None) -> str:
    """Return what to do about a service that does not work. Without any other advice, that is to read its log."""
    if reason and reason.advice:
        return reason.advice
    advice = f"see `hacore logs {sid}`"
    if reason and reason.code is Cause.UNHEALTHY:  # the log has nothing about a check of the wrong address
        return f"if the health check is wrong, correct it with `hacore edit`; otherwise {advice}"
    return advice


def describe_failure(
    sid: str, text: str, reason: Reason | None = None, outlook: str = "", remedy: str | Remedy = ""
) -> Finding:
    """Return the finding of a service that does not work. ``remedy`` follows the advice of the reason."""
    cause = ""
    if reason:
        cause = reason.describe(sid)
    if reason and reason.advice:
        remedy = join_remedies(reason.advice, remedy)
    finding = WarningCode.SERVICE_PROBLEM(sid, text, remedy or _advise_on_failure(sid, reason), cause, outlook)
    return replace(finding, failure=reason)


def _describe_problem(view: ClusterView, sid: str, problem: ServiceProblem, record: ServiceRecord) -> Finding:
    """Return what is wrong with the service, and what hacore does about it."""
    node = problem.node
    reason = problem.reason
    if problem.is_cleanup:
        return view.describe_stuck(sid, f"{sid} has failed on {node}, cannot be stopped", reason)
    if problem.failed_at_s is None:
        return describe_failure(
            sid, f"{sid} cannot be monitored on {node}", reason, "it is left alone, and checked again"
        )
    if not problem.has_start_failed:
        return describe_failure(sid, f"{sid} has failed on {node}", reason, view.describe_restart(sid))
    nodes = [] if record.failed_cycles else [*record.failed_nodes, node]
    pause_s = view.get_pause_s(sid, Cause.RETRY_PAUSE)
    left_s = problem.failed_at_s + pause_s - view.time_of_day_s
    if pause_s and left_s >= 1:
        outlook = f"another attempt in {left_s:.0f} s"
    elif view.is_crashing(sid):
        outlook = ""  # a pause may come first, which the warning of the crash loop states
    else:
        outlook = "another attempt follows"
    failure = describe_failure(sid, view.describe_attempts(sid, nodes), reason, outlook)
    return failure if {*nodes} == {node} else replace(failure, cause=f"on {node}, {failure.cause}")


def _advise_repair(snapshot: Snapshot, part: InvalidPart) -> str:
    from hacore.admin.explain.document_repair import advise_repair  # noqa: PLC0415 - documents are rarely invalid

    return advise_repair(snapshot, part)
