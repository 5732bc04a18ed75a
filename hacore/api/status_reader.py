"""Reads the status from the store, the peers and etcd's members: once, or for a program that keeps observing."""

from __future__ import annotations

import os
import socket
import threading
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import cache, partial
from pathlib import Path
from typing import Literal, NoReturn
from urllib.parse import urlsplit

from hacore.api.node_queries import ClusterNotRunningError, LocalClusterError, ask_peers, read_power
from hacore.api.repairs import list_replicas, repair_command
from hacore.api.status_warnings import find_lease_warnings, find_warnings
from hacore.api.store_access import describe_service, open_as_operator, read_unchecked
from hacore.api.timing import TimingReport
from hacore.config.directory import OPERATOR_TIMEOUT_S, timing_of
from hacore.config.machine import load_config
from hacore.config.store_backends import EtcdBackend, SqliteBackend
from hacore.documents.checks import is_unmonitored
from hacore.documents.node_reports import (
    COPIES_REPORT,
    describe_failed_check,
    describe_failed_move,
    describe_problem,
    find_problem,
    reports_on_new_service,
    summarize_health,
)
from hacore.documents.rules import compile_rules, rules_of
from hacore.documents.schema import (
    NOT_RUNNING_STATES,
    RESOURCES,
    SETTINGS,
    UNREADABLE,
    LrmStatus,
    Resource,
    ServiceRecord,
    Status,
    commands_of,
    lrm_key,
    lrm_of,
    member_key,
    members_of,
    resources_of,
    settings_of,
    status_of,
)
from hacore.documents.validation import DocumentFilter
from hacore.drivers.stores import Store, StoreError
from hacore.drivers.stores.etcd import EtcdStore
from hacore.drivers.stores.etcd_admin import EtcdHealth, SpaceReport
from hacore.drivers.stores.relay import RelayedStore, serve_client
from hacore.explain.cluster_history import ClusterHistory, read_history
from hacore.explain.cluster_status import (
    ClusterStatus,
    InvalidDocument,
    LocalPower,
    LrmMode,
    MasterStatus,
    MemberStatus,
    NodeCheckStatus,
    NodeLock,
    NodeStatus,
    SecondCopy,
    ServiceStatus,
    StatusWarning,
    WarningCode,
)
from hacore.explain.cluster_status import WarningCode as Code
from hacore.linux.clock import now_s, time_of_day_s
from hacore.manager.dry_run import (
    describe_held_starts,
    explain_admissions,
    find_delayed_returns,
    find_shortages,
    read_memory,
)
from hacore.manager.node_checks import NO_REPORT, CheckReports, read_checks
from hacore.manager.node_lifecycle import TimingChange, find_refused_machines
from hacore.manager.start_order import describe_waits
from hacore.protocol.locks import MANAGER_LOCK_KEY, ChangeTracker, Lock, agent_lock_key, heartbeat_key
from hacore.protocol.requests import Health, Snapshot
from hacore.protocol.timing import Timing, TimingError
from hacore.runtime.lease_messages import LOOPBACK, PeerDirectory

EXPIRY_WARNING_DAYS = 60
RENEWAL_ADVICE = "on the machine that made it: hacore init --tls --rotate certificates"


def read_health(store: Store) -> EtcdHealth | None:
    """Return None for other stores than etcd. A member that is down costs the store's timeout."""
    return store.read_health() if isinstance(store, EtcdStore | RelayedStore) else None


def find_health_warnings(health: EtcdHealth) -> Iterator[StatusWarning]:
    working = [member.name for member in health.members if not member.problem]
    is_last = not health.has_quorum_without(working[:1])
    effect = f"; the quorum needs all of {', '.join(working)}, so stop none of them" if is_last and working else ""
    for member in health.members:
        if member.problem:
            text = f"etcd's member {member.name} is down ({member.problem}){effect}; see `systemctl status etcd` there"
            yield StatusWarning(Code.ETCD_MEMBER_DOWN, member.name, text)
    for subject, expiry_s in health.expiry_s.items():
        if (left_days := (expiry_s - time_of_day_s()) / 86400) < EXPIRY_WARNING_DAYS:
            name = subject if "/" in subject else f"of etcd's member {subject}"
            text = f"the certificate {name} expires in {left_days:.0f} days; renew it, {RENEWAL_ADVICE}"
            yield StatusWarning(Code.CERTIFICATE_EXPIRING, subject, text)


def find_quorum_warnings(store: Store, snapshot: Snapshot, node: str) -> tuple[StatusWarning, ...]:
    """Return a warning if etcd would lose its quorum with the machine of ``node``.

    A member is on that machine if it has the node's name, or one of its addresses.
    """
    health, listener = read_health(store), PeerDirectory.of(snapshot).listeners.get(node)
    addresses = {*listener.addresses} - {LOOPBACK} if listener else set()
    members = health.members if health else ()
    own = {member.name for member in members if member.name == node or urlsplit(member.url).hostname in addresses}
    if not health or not health.has_quorum_without(()) or health.has_quorum_without(own):
        return ()
    down = ", ".join(member.name for member in members if member.problem)
    cause = f"its member {down} is down" if down else f"it has only {len(members)} of 3 members"
    effect = f"without {node} nothing is recovered, and unless it is shut down in order, all services may be killed"
    text = f"etcd needs {node} for its quorum, because {cause}; {effect}"
    return (StatusWarning(Code.NEEDED_FOR_QUORUM, node, text),)


POLL_INTERVAL_S = 0.1
MAX_WATCH_GAP_S = 3.0
"""After a longer time without reads, a changed manager lock does not show that the master is still active."""
HEALTH_INTERVAL_S = 10.0
"""How often etcd's members are asked, because one that is down delays the status."""


class StatusReader:
    """Reads the status. The owner of the manager lock may be dead, so the reader observes the lock's renewals."""

    def __init__(self, directory: Path, store: Store) -> None:
        self._directory, self._store = directory, store
        self._tracker, self._documents = ChangeTracker(), DocumentFilter()
        self._read_s = self._health_due_s = 0.0
        self._health: EtcdHealth | None = None

    def read(self, *, with_power: bool = True) -> ClusterStatus:
        """Return the status. Without ``with_power``, a local cluster is treated like a real one. Raises StoreError."""
        local = self._read_power() if with_power else LocalPower({})
        snapshot, has_master = self._read_documents(local)
        status = build_status(snapshot, local, has_master=has_master)
        # Pings may take time, so they are sent only if a node may hold its lock without renewing it.
        holders = [name for name, node in status.nodes.items() if node.lock.owner == name]
        silent = [name for name in holders if not has_master or status.nodes[name].state == "unknown"]
        if local and silent:
            status.warnings.extend(find_lease_warnings(ask_peers(self._directory, snapshot), silent))
        if health := self.read_health():
            status.warnings.extend(find_health_warnings(health))
        return status

    def read_health(self) -> EtcdHealth | None:
        """Return the health of etcd, at most HEALTH_INTERVAL_S older than the last status; None for other stores."""
        if self._read_s >= self._health_due_s:
            self._health, self._health_due_s = read_health(self._store), self._read_s + HEALTH_INTERVAL_S
        return self._health

    def read_documents(self) -> tuple[Snapshot, bool]:
        """Return all documents as they are, and whether a master is active. Raises StoreError."""
        return self._read_documents(self._read_power())

    def _read_documents(self, local: LocalPower | None) -> tuple[Snapshot, bool]:
        return self._watch_master() if local else (read_unchecked(self._store), False)

    def _read_power(self) -> LocalPower | None:
        try:
            return LocalPower(read_power(self._directory, timeout_s=1.0))
        except ClusterNotRunningError:
            return None if isinstance(load_config(self._directory).store, SqliteBackend) else LocalPower({})
        except LocalClusterError:
            return LocalPower({})

    def _watch_master(self) -> tuple[Snapshot, bool]:
        """Return all documents, and whether a master is active. Waits for a renewal, at most for ``offline_s``."""
        if now_s() - self._read_s > MAX_WATCH_GAP_S:
            self._tracker = ChangeTracker()
        while True:
            snapshot, self._read_s = read_unchecked(self._store), now_s()
            self._tracker.observe(snapshot, (MANAGER_LOCK_KEY,), self._read_s)
            limit_s = timing_or_default(self._documents.apply(snapshot)).offline_s
            if not Lock.from_document(snapshot[MANAGER_LOCK_KEY]).owner:
                return snapshot, False
            if self._tracker.has_changed_within(MANAGER_LOCK_KEY, limit_s, self._read_s):
                return snapshot, True
            if self._tracker.unchanged_s(MANAGER_LOCK_KEY, self._read_s) >= limit_s:
                return snapshot, False
            time.sleep(POLL_INTERVAL_S)


def timing_or_default(snapshot: Snapshot) -> Timing:
    """Return the cluster's timing, or the default if it is invalid: its state must be shown all the same."""
    try:
        return timing_of(settings_of(snapshot))
    except TimingError:
        return Timing()


def build_status(unchecked: Snapshot, local: LocalPower | None, *, has_master: bool) -> ClusterStatus:
    """Return the status for documents that may have invalid parts."""
    documents = DocumentFilter()
    snapshot = documents.apply(unchecked)
    manager, lock = status_of(snapshot), Lock.from_document(snapshot[MANAGER_LOCK_KEY])
    members, master_age_s = members_of(snapshot), _heartbeat_age_s(snapshot, lock.owner or manager.master)
    invalid = [
        InvalidDocument(part.key, part.path, part.reason, part.blocks, repair_command(unchecked, part))
        for part in documents.invalid_parts
    ]
    checks = read_checks(snapshot)
    status = ClusterStatus(
        revision=snapshot.revision,
        local_cluster=local,
        master=MasterStatus(lock.owner or None, has_master, lock.token, lock.renewals, master_age_s),
        nodes={
            node: _build_node(snapshot, manager, node, checks, memory)
            for node, memory in sorted(read_memory(snapshot).items())
        },
        services=_build_services(snapshot, manager, checks),
        second_copies=[
            SecondCopy(sid, node, copy.may_run, copy.problem, copy.state, copy.at_s, copy.count)
            for node in sorted(members)
            for sid, copy in COPIES_REPORT.read(snapshot, node).items()
        ],
        commands=commands_of(snapshot).queue,
        refusals=manager.refusals,
        disarm=manager.disarm,
        shutdown=manager.shutdown,
        infeasible_rules=dict(compile_rules(rules_of(snapshot), members).infeasible),
        invalid=[*invalid, *_find_invalid_timing(snapshot)],
        replicas=list(list_replicas(snapshot)),
    )
    status.warnings.extend(find_warnings(status))
    with suppress(TimingError):  # reported as an invalid document
        if text := TimingChange(snapshot).describe():
            status.warnings.append(StatusWarning(WarningCode.TIMING_CHANGE, "", text))
    return status


def _find_invalid_timing(snapshot: Snapshot) -> Iterator[InvalidDocument]:
    """Yield why the timing cannot be used, if so. Daemons read it when they start."""
    try:
        timing_of(settings_of(snapshot))
    except TimingError as problem:
        reason = f"{problem}; no node can start"
        yield InvalidDocument(SETTINGS, ("timing",), reason, blocks=False, repair="hacore settings set timing.NAME=")


def _heartbeat_age_s(snapshot: Snapshot, node: str) -> float | None:
    """Return how long ago the node wrote its heartbeat, by its own time of day; None if that is unknown."""
    heartbeat = snapshot[heartbeat_key(node)].value
    at_s = heartbeat.get("at_s") if isinstance(heartbeat, dict) else None
    return round(max(0.0, time_of_day_s() - at_s), 1) if isinstance(at_s, int | float) else None


def get_node_state(snapshot: Snapshot, manager: Status, node: str) -> str | None:
    """Return a node's state. Without services no master is elected, so then its heartbeat decides."""
    state, age_s = manager.nodes.get(node), _heartbeat_age_s(snapshot, node)
    is_idle = not (
        manager.services or snapshot[RESOURCES].value or Lock.from_document(snapshot[MANAGER_LOCK_KEY]).owner
    )
    if is_idle and age_s is not None and state in {None, "unknown", "online"}:
        return "online" if age_s < timing_or_default(snapshot).offline_s else "unknown"
    return state


def _build_node(
    snapshot: Snapshot, manager: Status, node: str, checks: CheckReports, memory: tuple[int | None, int]
) -> NodeStatus:
    lrm, lock = lrm_of(snapshot, node), Lock.from_document(snapshot[agent_lock_key(node)])
    state, (limit_bytes, declared_bytes) = get_node_state(snapshot, manager, node), memory
    reports = {name: reports.get(node, NO_REPORT) for name, reports in checks.by_check.items()}
    return NodeStatus(
        state=state,
        member=node in members_of(snapshot),
        maintenance_requested=node in manager.maintenance,
        lrm=LrmMode(lrm.mode or None, lrm.generation) if snapshot[lrm_key(node)].revision else None,
        lock=NodeLock(lock.owner or None, lock.token, lock.peers, lock.grace_s),
        heartbeat=snapshot[heartbeat_key(node)].revision,
        last_seen_s=_heartbeat_age_s(snapshot, node),
        refused_machines=find_refused_machines(snapshot, node, time_of_day_s()),
        memory_limit_bytes=limit_bytes,
        memory_declared_bytes=declared_bytes,
        checks={
            name: NodeCheckStatus(report.state, None if report.state == "passing" else report.describe(name, node))
            for name, report in reports.items()
            if state in {"online", "maintenance"}
        },
    )


def _build_services(snapshot: Snapshot, manager: Status, checks: CheckReports) -> dict[str, ServiceStatus]:
    """Combine the configuration of each service with the master's record of it; either may be missing."""
    resources, returns, waits = resources_of(snapshot), find_delayed_returns(snapshot), describe_waits(snapshot)
    conflicts, timing = explain_admissions(snapshot, describe_service), timing_or_default(snapshot)
    read_lrm = cache(partial(lrm_of, snapshot))
    lrms = {node: read_lrm(node) for node in manager.nodes}
    exits = sum((Counter(lrm.exits) for lrm in lrms.values()), Counter[str]())
    services, shortages, held = {}, find_shortages(snapshot), describe_held_starts(snapshot)
    for sid in sorted({*resources, *manager.services}):
        resource = resources.get(sid)
        record = manager.services.get(sid) or ServiceRecord(state="", node=resources[sid].node, request_id="")
        members = resource.member_ids() if resource else ()
        lrm = read_lrm(record.node)
        outcome, parts = lrm.results.get(record.request_id), lrm.health.get(record.request_id, {})
        health = summarize_health(parts) if record.state == "started" else None
        failed_check = describe_failed_check(snapshot, manager, sid, record) if record.state == "new" else ""
        replica_wait = checks.explain_replica_wait(sid, manager)
        services[sid] = ServiceStatus(
            state=record.state or None,
            node=record.node,
            target=record.target or None,
            requested=resource.state if resource else None,
            running=record.running,
            has_health_check=bool(resource and (resource.health or resource.member_health)),
            health=health.state if health else None,
            health_reason=(health and health.reason) or None,
            unmonitored=_explain_unmonitored(manager, resource, record, outcome, parts),
            followed=record.followed,
            restart=_pending_restart(resource, record, lrm.versions.get(sid, 0)),
            failed_nodes=record.failed_nodes,
            failed_cycles=record.failed_cycles,
            problem=failed_check or _describe_problem(lrms, sid, record, timing),
            last_failure=(sid in lrm.problems and lrm.problems[sid].reason) or None,
            exits=exits[sid],
            members=[_build_member(it, exits[member_key(sid, it)], record, outcome, parts) for it in members],
            maintenance_node=record.maintenance_node or None,
            request_id=record.request_id or None,
            outcome=outcome,
            comment=resource.comment if resource else "",
            returns_to=returns.get(sid),
            failed_move=describe_failed_move(sid, record) if sid in returns and record.failed_target else None,
            start_order=waits.get(sid),
            busy=lrm.busy.get(sid),
            shortage=shortages.get(sid),
            node_check=None if replica_wait else held.get(sid),
            replica_wait=replica_wait or None,
            conflict=conflicts.get(sid),
            found=reports_on_new_service(snapshot, manager, sid),
        )
    return services


def _build_member(
    member: str, exits: int, record: ServiceRecord, outcome: str | None, parts: Mapping[str, Health]
) -> MemberStatus:
    """Nodes report only members that have a check or do not run. The others are in the state of their group."""
    health = parts.get(member)
    if record.state in NOT_RUNNING_STATES:
        return MemberStatus(member, exits, "stopped", None, None)
    if health and health.state in {"waiting", "stopped"}:
        return MemberStatus(member, exits, health.state, None, None)
    if health and record.state == "started":
        return MemberStatus(member, exits, "running", health.state, health.reason or None)
    runs = (record.state, outcome) == ("started", "success") or any(it.state == "stopped" for it in parts.values())
    return MemberStatus(member, exits, "running" if runs else "unknown", None, None)


def _explain_unmonitored(
    manager: Status, resource: Resource | None, record: ServiceRecord, outcome: str | None, parts: Mapping[str, Health]
) -> str | None:
    reasons = {
        "ignored": resource is not None and resource.state == "ignored",
        "disarmed": manager.disarm is not None and record.state in {"freeze", ""},
        "frozen": record.state == "freeze",
        "error": record.state in {"error", UNREADABLE},
        "monitor fails": (record.state, outcome) == ("started", "unknown"),
        "no process": record.state == "started" and is_unmonitored(parts),
    }
    return next((reason for reason, applies in reasons.items() if applies), None)


def _describe_problem(lrms: Mapping[str, LrmStatus], sid: str, record: ServiceRecord, timing: Timing) -> str | None:
    if problem := find_problem(lrms, record, sid, timing):
        return describe_problem(sid, problem, record, time_of_day_s())
    has_failed = record.failed_nodes and record.state != "new"
    return f"{sid} could not be started on {', '.join(record.failed_nodes)}" if has_failed else None


def _pending_restart(
    resource: Resource | None, record: ServiceRecord, started_version: int
) -> Literal["needed", "requested"] | None:
    """Return "requested" or "needed" if the service runs with an older version of its configuration."""
    if resource is None or not record.running:
        return None
    if started_version < resource.restart_version:
        return "requested"
    return "needed" if started_version < resource.version else None


RELAY_VARIABLE = "HACORE_RELAY"


def run_relay(directory: Path, listener: socket.socket) -> NoReturn:
    """Read the store for each monitor that connects to ``listener``."""
    listener.setblocking(True)
    while True:
        arguments = listener.accept()[0], partial(_open_for_reading, directory)
        threading.Thread(target=serve_client, args=arguments, daemon=True).start()


def _open_for_reading(directory: Path) -> Store:
    backend = load_config(directory).store
    if isinstance(backend, EtcdBackend):
        return backend.for_metrics().open(directory, OPERATOR_TIMEOUT_S)
    return open_as_operator(directory)


class ClusterMonitor:
    """Reads a cluster through the relay that HACORE_RELAY names, or else as etcd's user for metrics, if there is one.

    Use it from one thread.

    The connection is opened on first use and kept, because a new one costs etcd a login. Reads raise ConfigError and
    StoreError; the next read then loads hacore.toml again, which may have been corrected.
    """

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._exits = ExitStack()
        self._connection: tuple[Store, StatusReader] | None = None

    def status(self, *, with_power: bool = True) -> ClusterStatus:
        """Return the same as ``Cluster.status``. Without ``with_power``, a local cluster is treated like a real one."""
        with self._connect() as (_, reader):
            return reader.read(with_power=with_power)

    def timing(self) -> TimingReport | None:
        """Return the configured timing; None if it is invalid, of which the status warns."""
        with self._connect() as (store, _):
            settings = settings_of(DocumentFilter().apply(read_unchecked(store)))
        try:
            return TimingReport.of(settings.timing)
        except TimingError:
            return None

    def history(self) -> ClusterHistory:
        """Return the cluster's history."""
        with self._connect() as (store, _):
            return read_history(store)

    def documents(self) -> tuple[Snapshot, bool]:
        """Return all documents as they are, and whether a master is active."""
        with self._connect() as (_, reader):
            return reader.read_documents()

    def etcd_space(self) -> SpaceReport | None:
        """Return the size and quota of etcd's members; None for other stores."""
        with self._connect() as (store, _):
            return store.read_space() if isinstance(store, EtcdStore | RelayedStore) else None

    def etcd_health(self) -> EtcdHealth | None:
        """Return which of etcd's members work, and when the certificates expire; None for other stores."""
        with self._connect() as (_, reader):
            return reader.read_health()

    def close(self) -> None:
        self._connection = None
        self._exits.close()

    @contextmanager
    def _connect(self) -> Iterator[tuple[Store, StatusReader]]:
        if self._connection is None:
            relay = os.environ.get(RELAY_VARIABLE)
            store = RelayedStore(Path(relay)) if relay else _open_for_reading(self.directory)
            self._exits.enter_context(closing(store))
            self._connection = store, StatusReader(self.directory, store)
        try:
            yield self._connection
        except StoreError:
            self.close()
            raise
