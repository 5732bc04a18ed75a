"""The status of a cluster, read from the store, the peers and etcd's members: once, or again and again."""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any, NoReturn, TypeVar

from msgspec import Struct, to_builtins
from msgspec.structs import replace

from hacore.admin.api.node_queries import (
    ClusterNotRunningError,
    LocalClusterError,
    ask_peers,
    read_power,
    wake_crm,
)
from hacore.admin.api.store_access import describe_service, open_as_operator, read_unchecked
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.every_node_status import EveryNodeStatus, list_every_node
from hacore.admin.explain.findings import list_findings
from hacore.admin.explain.problems import ClusterProblem, check_redundancy, find_problems
from hacore.admin.explain.status_types import (
    InvalidDocument,
    LocalPower,
    MasterStatus,
    NodeStatus,
    ReplicaStatus,
    SecondCopy,
    ServiceStatus,
)
from hacore.admin.explain.summary import Summary, summarize
from hacore.admin.explain.timer_status import TimerStatus, list_timers
from hacore.admin.explain.vocabulary import REQUEST_WORDS, NodeState, ServiceState, find_node_state, find_service_state
from hacore.admin.machine.relay import RELAY_SOCKET, RelayedStore, needs_relay, read_health, serve_client
from hacore.core.documents.document_keys import SETTINGS
from hacore.core.documents.generation import GENERATION_FILE, OUTDATED_FILE
from hacore.core.documents.manager_status import Disarm, Refusal
from hacore.core.documents.node_list import index_addresses, listeners_of
from hacore.core.documents.operator_documents import Command
from hacore.core.documents.settings_document import timing_or_default
from hacore.core.documents.validation import DocumentFilter
from hacore.core.evidence.observations import EtcdHealth
from hacore.core.findings.codes import Finding
from hacore.core.findings.traits import Severity
from hacore.core.protocol.store_requests import Snapshot, Votes
from hacore.interlock.expiry import ChangeTracker
from hacore.interlock.locks import MANAGER_LOCK_KEY, Lock
from hacore.linux.clock import now_s, time_of_day_s
from hacore.linux.tasks import Task
from hacore.node.config.directory import OPERATOR_TIMEOUT_S
from hacore.node.config.machine import ConfigError, load_config, state_path
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.runtime.lease_messages import MONITOR_DIRECTORY, PeerDirectory
from hacore.node.stores import Store, StoreError
from hacore.node.stores.etcd_admin import count_etcd_votes


class ClusterStatus(Struct, frozen=True):
    """The cluster at one revision of its store. Check ``outdated`` before you rely on a state."""

    summary: Summary
    service_states: dict[str, ServiceState]
    """What each service is. JSON has this as the service's ``state``, and the stored one as ``protocol_state``."""
    node_states: dict[str, NodeState]
    """The same for nodes."""
    revision: int
    local_cluster: LocalPower | None
    """None for a local cluster that is not running."""
    master: MasterStatus
    nodes: dict[str, NodeStatus]
    services: dict[str, ServiceStatus]
    second_copies: list[SecondCopy]
    commands: list[Command]
    """The commands that no master has processed yet."""
    refusals: list[Refusal]
    disarm: Disarm | None
    shutdown: bool
    """Whether all services are stopped by `hacore cluster shutdown`."""
    invalid: list[InvalidDocument]
    replicas: list[ReplicaStatus] = []
    timers: list[TimerStatus] = []
    every_node: dict[str, EveryNodeStatus] = {}
    warnings: list[Finding] = []
    """Each single finding. One fault may cause many."""
    problems: list[ClusterProblem] = []
    """One entry per cause, the worst first."""

    @property
    def outdated(self) -> list[Finding]:
        """Why the states of nodes and services are only the last known ones; empty if they are current."""
        return [warning for warning in self.warnings if warning.code.severity is Severity.OUTDATED]

    def to_json(self) -> dict[str, Any]:
        """Return the JSON form, in which ``outdated`` has only the texts."""
        report = to_builtins(self)
        for subjects, states in (("services", "service_states"), ("nodes", "node_states")):
            for name, state in report.pop(states).items():
                report[subjects][name] |= {"state": state, "protocol_state": report[subjects][name]["state"]}
        for service in report["services"].values():
            service["requested"] = REQUEST_WORDS.get(service["requested"])
        return {**report, "outdated": [warning.text for warning in self.outdated]}


def build_status(view: ClusterView) -> ClusterStatus:
    """Return the status, with its problems, and with those findings that are warnings."""
    states = {sid: find_service_state(view, sid) for sid in view.services}
    findings = list_findings(view)
    summary = summarize(view, states, findings)
    findings += check_redundancy(findings, summary)
    return ClusterStatus(
        summary=summary,
        service_states=states,
        node_states={name: find_node_state(view, name) for name in view.nodes},
        revision=view.snapshot.revision,
        local_cluster=view.local_cluster,
        master=view.master,
        nodes=view.nodes,
        services=view.services,
        second_copies=view.second_copies,
        commands=view.commands,
        refusals=view.manager.refusals,
        disarm=view.manager.disarm,
        shutdown=view.manager.shutdown,
        invalid=view.invalid,
        replicas=view.replicas,
        timers=list(list_timers(view)),
        every_node=list_every_node(view),
        warnings=[finding for finding in findings if finding.code.is_warning],
        problems=find_problems(findings),
    )


FIRST_PAUSE_S = 0.01
"""The pause between reads begins with this, and doubles up to POLL_INTERVAL_S."""
POLL_INTERVAL_S = 0.1
MAX_WATCH_GAP_S = 3.0
"""After a longer time without reads, a changed manager lock does not show that the master is still active."""
HEALTH_INTERVAL_S = 10.0
"""How often etcd's members are asked, because one that is down delays the status."""


class StatusReader:
    """Reads the status. The owner of the manager lock may be dead, so the reader observes the lock's renewals."""

    def __init__(self, directory: Path, store: Store) -> None:
        self._directory, self.store = directory, store
        self._tracker = ChangeTracker()
        self._read_s = self._health_due_s = 0.0
        self._health: EtcdHealth | None = None

    def read(self, *, with_power: bool = True) -> ClusterStatus:
        """Return the status. Without ``with_power``, a local cluster is treated like a real one. Raises StoreError."""
        return build_status(self.read_view(with_power=with_power))

    def read_view(self, *, with_power: bool = True) -> ClusterView:
        """Return the documents, and what the peers and etcd's members report. Raises StoreError."""
        local = self._read_power() if with_power else LocalPower({})
        unchecked, has_master = self._watch_master() if local else (read_unchecked(self.store), False)
        own_node = load_config(self._directory).node
        view = ClusterView(unchecked, time_of_day_s(), has_master, local, describe_service, own_node=own_node)
        # Pings may take time, so they are sent only if a node may hold its lock without renewing it.
        needs_pings = view.local_cluster is not None and view.silent_lock_holders
        peers = ask_peers(self._directory, view.unchecked) if needs_pings else {}
        extenders = {node: peer.extended_by for node, peer in peers.items()}
        addresses = index_addresses(listeners_of(unchecked))
        # The note is also missing while hacore-takeover is stopped. That matters only to daemons that start.
        outdated = _explain_outdated(self._directory, unchecked, needs_note=view.is_pair and not has_master)
        view = replace(
            view, extenders=extenders, etcd=self.read_health(), outdated_machine=outdated, addresses=addresses
        )
        if view.etcd and view.etcd.members:
            return replace(view, votes=count_etcd_votes(view.etcd.members, addresses))
        return replace(view, votes=Votes() if local and local.power else self._count_other_votes(view))

    def _count_other_votes(self, view: ClusterView) -> Votes | None:
        """Return the votes of another store than etcd; None if they cannot be counted."""
        if view.etcd is None and not isinstance(self.store, RelayedStore):
            with suppress(ConfigError, StoreError):
                return load_config(self._directory).store.count_votes(self._directory, view.addresses)
        return None

    def read_health(self) -> EtcdHealth | None:
        """Return the health of etcd, at most HEALTH_INTERVAL_S older than the last status; None for other stores."""
        if self._read_s >= self._health_due_s:
            self._health, self._health_due_s = read_health(self.store), self._read_s + HEALTH_INTERVAL_S
        return self._health

    def _read_power(self) -> LocalPower | None:
        try:
            return LocalPower(read_power(self._directory, timeout_s=1.0))
        except ClusterNotRunningError:
            return None if load_config(self._directory).store.is_local else LocalPower({})
        except LocalClusterError:
            return LocalPower({})

    def _watch_master(self) -> tuple[Snapshot, bool]:
        """Return all documents, and whether a master is active. Waits for a renewal, at most for ``offline_s``."""
        self._forget_old_reads()
        snapshot, is_active = self._read_master()
        if is_active is None:
            self.read_health()  # the status needs that anyway, and the master renews its lock meanwhile
            self._forget_old_reads()
            snapshot, is_active = self._read_master()
        pause_s, began_s = FIRST_PAUSE_S, self._read_s
        while is_active is None:
            time.sleep(pause_s)
            pause_s = min(2 * pause_s, POLL_INTERVAL_S)
            snapshot, is_active = self._read_master(waited_s=self._read_s - began_s)
        return snapshot, is_active

    def _forget_old_reads(self) -> None:
        if now_s() - self._read_s > MAX_WATCH_GAP_S:
            self._tracker = ChangeTracker()

    def _read_master(self, waited_s: float = 0.0) -> tuple[Snapshot, bool | None]:
        """Return all documents, and whether a master is active. If that is unknown, wake it, and return None."""
        snapshot, self._read_s = read_unchecked(self.store), now_s()
        self._tracker.observe(snapshot, (MANAGER_LOCK_KEY,), self._read_s)
        limit_s = timing_or_default(DocumentFilter().apply(Snapshot({SETTINGS: snapshot[SETTINGS]}, 0))).offline_s
        lock = Lock.from_document(snapshot[MANAGER_LOCK_KEY])
        if not lock.owner:
            return snapshot, False
        # A master takes its lock, also after each outage of the store, before it records what has failed meanwhile.
        if lock.renewals and self._tracker.has_changed_within(MANAGER_LOCK_KEY, limit_s, self._read_s):
            return snapshot, True
        if max(waited_s, self._tracker.unchanged_s(MANAGER_LOCK_KEY, self._read_s)) >= limit_s:
            return snapshot, False
        # The answer to a ping would only show that a thread runs. A renewal shows that rounds reach the store.
        wake_crm(self._directory, snapshot, lock.owner)
        return snapshot, None


RELAY_VARIABLE = "HACORE_RELAY"
A = TypeVar("A")


def _explain_outdated(directory: Path, snapshot: Snapshot, *, needs_note: bool) -> tuple[str, str] | None:
    """Return what ``explain_outdated`` does, but skip its imports on a machine that no recovery has touched."""
    if not (needs_note or any(map(os.path.exists, (OUTDATED_FILE, GENERATION_FILE)))):
        return None
    from hacore.node.runtime.generation_watch import explain_outdated

    return explain_outdated(directory, snapshot, needs_note=needs_note)


def run_relay(directory: Path, listener: socket.socket) -> NoReturn:
    """Read the store for each monitor that connects to ``listener``."""
    from hacore.core.documents.decoders import prepare_decoders

    def load_peers() -> PeerDirectory:
        return PeerDirectory.load(state_path(directory, load_config(directory).node) / MONITOR_DIRECTORY)

    prepare_decoders()
    listener.setblocking(True)
    while True:
        connection = listener.accept()[0]
        try:
            Task("client", partial(serve_client, connection, partial(_open_for_reading, directory), load_peers)).start()
        except RuntimeError:  # there are too many clients
            connection.close()


def connect_reader(directory: Path) -> closing[Store]:
    """Open the store for a command that only reads; without root, through the relay. Raises StoreError."""
    return closing(RelayedStore(RELAY_SOCKET) if needs_relay(directory) else open_as_operator(directory))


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
        self._reader: StatusReader | None = None

    def read(self, query: Callable[[StatusReader], A]) -> A:
        """Return the result of a query, such as ``StatusReader.read``."""
        if self._reader is None:
            relay = os.environ.get(RELAY_VARIABLE)
            store = RelayedStore(Path(relay)) if relay else _open_for_reading(self.directory)
            self._reader = StatusReader(self.directory, store)
        try:
            return query(self._reader)
        except StoreError:
            self.close()
            raise

    def close(self) -> None:
        reader, self._reader = self._reader, None
        if reader:
            reader.store.close()
