"""Check the property Truth: ``status``, ``why`` and the metrics show what the simulated machines do.

While faults happen, a statement may be wrong for a few monitor intervals. Afterwards, it must be right. Within the same
time, the history must have an entry for each outage that ``status`` shows.

Where a checker of this package lets something pass, a comment names the exemption.
tests/simulation/simulator/test_exemptions.py lists and explains all of them.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.document_view import OFFLINE_STATES
from hacore.admin.explain.findings import list_findings
from hacore.admin.explain.state_metrics import list_state_samples
from hacore.admin.explain.vocabulary import ServiceState, find_service_state
from hacore.admin.explain.why import Answer, explain
from hacore.admin.explain.wording import is_internal
from hacore.core.documents.manager_status import NOT_RUNNING_STATES
from hacore.core.documents.node_reports import hangs_of
from hacore.core.findings.codes import Finding, WarningCode
from hacore.core.findings.traits import Severity, Subject
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.job_requests import Facility, HangingJob
from hacore.core.protocol.properties import TRUTH
from hacore.core.protocol.requests import Request
from hacore.interlock.locks import MANAGER_LOCK_KEY
from hacore.node.history.cluster_history import ClusterHistory, Entry
from hacore.node.history.observer import DaemonObserver
from hacore_lab.sim.faults.real_state import RealState
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.skip_idle import state_fingerprint

MAX_MONITOR_INTERVALS = 4
"""For how long a statement may be wrong while faults happen, in addition to the time until a node counts as offline."""
SAMPLE_INTERVAL_S = 3.0
"""The time between two checks while faults happen. An active master renews its lock at least once in between."""
MAX_IDLE_SAMPLE_INTERVAL_S = 12.0
"""The same while nothing changes and all statements are right, because a check costs as much as ten rounds."""
_GENERAL_CODES = frozenset(
    {
        WarningCode.NO_ACTIVE_MASTER,
        WarningCode.DISARMED,
        WarningCode.SHUT_DOWN,
        WarningCode.NODE_OFFLINE,
        WarningCode.NODE_FENCING,
        WarningCode.NODE_DEFECTIVE,
        WarningCode.NODE_SHUTTING_DOWN,
    }
)
"""The warnings that are about each service of the cluster, or of a node."""

_OUTAGE_STATES = frozenset({ServiceState.FAILED, ServiceState.WAITING, ServiceState.UNKNOWN})


class Untruth(NamedTuple):
    """A wrong statement about a node or a service."""

    subject: str
    text: str
    patience: int = 1
    """How many times the usual bound it may last while faults happen."""


def find_lag_s(timing: Timing) -> float:
    """Return for how long a statement may be wrong while faults happen."""
    return MAX_MONITOR_INTERVALS * timing.monitor_s + timing.offline_s


def list_warnings(view: ClusterView, sid: str) -> list[Finding]:
    """Return the warnings that may explain why the service is down."""
    node = view.services[sid].node
    is_hanging = not hangs_of(view.snapshot, node).keys().isdisjoint({HangingJob(sid), Facility.STATE_DISK})

    def is_relevant(condition: Finding) -> bool:
        if condition.code.subject is Subject.SERVICE:
            is_obstacle = condition.code.severity is Severity.OBSTACLE or condition.code is WarningCode.CRASH_LOOP
            return condition.subject == sid and is_obstacle
        if condition.code is WarningCode.NODE_HANGING:
            return condition.subject == node and is_hanging
        return condition.code in _GENERAL_CODES and condition.subject in {"", node}

    return list(filter(is_relevant, list_findings(view)))


def _is_shown_as_unknown(view: ClusterView, sid: str) -> bool:
    """Whether the service's line, its metric and a warning all state that it may or may not run."""
    service = view.services[sid]
    has_metric = ("hacore_service_state", [sid, service.node, "unknown"], 1) in list_state_samples(view)
    has_warning = any(it.code is WarningCode.REPORT_OUTDATED for it in list_warnings(view, sid))
    return service.observed == "unknown" and has_metric and has_warning


class TruthChecker(RealState):
    """Finds wrong statements, and raises ViolationError for one that lasts too long."""

    _next_sample_s = 0.0
    _master_revision = 0
    _sampled_state: object = None

    def __init__(self, sim: Simulator) -> None:
        super().__init__(sim)
        self._wrong_since_s: dict[object, float] = {}
        self._lost_at_boot = defaultdict[str, set[str]](set)
        """By node: the services that ended with its power, and have not been there since."""
        self._observers: dict[tuple[str, str], tuple[SimProcess, DaemonObserver]] = {}
        """By node and kind of daemon: its last process, and what derives the entries of that."""
        self._entries: list[Entry] = []
        self._last_up_s: dict[str, float] = {}
        """By service: the last sample at which it ran, and was shown as running."""

    def record_history(self, process: SimProcess, request: Request[Any], answer: Any) -> None:
        """Derive the entries of the history from a request of a daemon or a worker, as a real node does."""
        daemon = process.root
        if daemon.kind not in {"crm", "lrm"}:
            return
        key = daemon.node.name, daemon.kind
        if key not in self._observers or self._observers[key][0] is not daemon:
            boot = daemon.node.boot_id if daemon.kind == "crm" else ""
            self._observers[key] = daemon, DaemonObserver(daemon.node.name, boot)
        self._entries += self._observers[key][1].observe(request, answer, self.sim.now)

    # ----------------------------------------------------------------------------------------- while faults happen

    def sample_if_due(self) -> None:
        """Check that no statement has been wrong for longer than the bound, while nothing has changed its subject."""
        now_s = self.sim.unskipped_s
        if now_s < self._next_sample_s:
            return
        self._next_sample_s = now_s + SAMPLE_INTERVAL_S
        last_revision = self._master_revision
        self._master_revision = self.sim.store[MANAGER_LOCK_KEY].revision
        earlier_s = self._wrong_since_s
        self._wrong_since_s = {}
        # Exemption "No master"
        if last_revision == self._master_revision or not (view := self.read_view()).has_master:
            return  # all states are shown as the last known ones
        state = state_fingerprint(self.sim), int(now_s // MAX_IDLE_SAMPLE_INTERVAL_S)
        last_state = self._sampled_state
        self._sampled_state = state
        if state == last_state and not earlier_s:
            return
        # Exemption "Lag"
        bound_s = find_lag_s(self.sim.timing)
        # Exemption "Only states during faults"
        untruths = [*self._find_wrong_states(view), *self._find_unrecorded_outages(view)]
        for untruth in untruths:
            key = untruth, self._mark_progress(view, untruth.subject)
            since_s = self._wrong_since_s[key] = earlier_s.get(key, now_s)
            if now_s - since_s >= untruth.patience * bound_s:
                self.fail(TRUTH, f"{untruth.text}, for {now_s - since_s:.0f} s")

    def _mark_progress(self, view: ClusterView, subject: str) -> object:
        """Return a value that changes whenever a statement may have been right between two samples."""
        # Exemption "New disturbance"
        if (service := view.services.get(subject)) is None:
            return self.sim.store[heartbeat_key(subject)].revision
        node = self.nodes.get(service.node)
        disturbances = node and (node.boot_number, node.failed_call_s, len(node.kills_s))
        # A stopped guest that was moved without hacore is found only by its new node, and only with the store.
        holder = self.nodes.get(self.services.owners.get(subject, ""))
        # Exemption "Moved guest"
        if holder and holder is not node and service.state == "stopped":
            return service.request_id, holder.boot_number, holder.failed_call_s, len(holder.kills_s), holder.disturbed_s
        return service.request_id, self.count_calls("start", subject), disturbances

    # --------------------------------------------------------------------------------------------------- statements

    def find_untruths(self, view: ClusterView) -> Iterator[str]:
        """Yield all wrong statements."""
        # Exemption "No master"
        if view.needs_master and not view.has_master:
            return  # all states are shown as the last known ones
        yield from (untruth.text for untruth in self._find_wrong_states(view))
        for sid in view.services:
            answer = explain(view, ClusterHistory(), sid)
            if not self._is_true_answer(view, sid, answer):
                yield f"`why` answers '{answer.text}', but {sid} runs on {self.find_nodes(sid)}"
        for metric, labels, value in list_state_samples(view):
            if not self._is_true_sample(metric, labels, value):
                yield f"the metric {metric}{labels} is {value:g}"

    def _find_wrong_states(self, view: ClusterView) -> Iterator[Untruth]:
        for name, node in self.nodes.items():
            state = view.get_node_state(name)
            if view.is_online(name) and not self.is_connected(node):
                yield Untruth(name, f"{name} is shown as {state}, but is off or cut off")
            # Exemption "Unfit node"
            if state in OFFLINE_STATES and self.is_healthy(node):
                yield Untruth(name, f"{name} is shown as {state}, but works")
        for sid, service in view.services.items():
            nodes = self.find_nodes(sid)
            if service.running:
                yield from self._check_running(view, sid)
            # Exemption "Disturbed service"
            elif service.state == "started" and self.runs_undisturbed(sid):
                yield Untruth(sid, f"{sid} runs on {service.node}, and can be monitored, but is not shown as running")
            # Exemption "Admitted doubt"
            is_hidden = service.state in NOT_RUNNING_STATES and nodes and not self._is_copy_reported(view, sid)
            if is_hidden and not _is_shown_as_unknown(view, sid):
                yield Untruth(sid, f"{sid} is shown as {service.state}, but runs on {nodes}", patience=2)
            # Exemption "Any warning"
            if service.requested == "started" and not self.is_up(sid) and not list_warnings(view, sid):
                text = f"{sid} is down without a warning; it is shown as {service.state} on {service.node}"
                yield Untruth(sid, text, patience=3)  # a failure needs the timeouts of a start and of its cleanup

    def _find_unrecorded_outages(self, view: ClusterView) -> Iterator[Untruth]:
        """Yield the services that have run, and are down and shown so, but whose history has nothing since then."""
        self._last_up_s = {sid: up_s for sid, up_s in self._last_up_s.items() if sid in view.resources}
        for sid, service in view.services.items():
            # Exemption "Run before a restore"
            if service.requested != "started" or service.state == "new":
                self._last_up_s.pop(sid, None)
            elif service.running and self.is_up(sid):
                self._last_up_s[sid] = self.sim.now
            elif sid in self._last_up_s and not self.is_up(sid) and find_service_state(view, sid) in _OUTAGE_STATES:
                # Exemption "Entry of a driver"
                has_driver_fault = any(self.find_symptoms(service.node, sid, kind) for kind in ("monitor", "stop"))
                if not (has_driver_fault or self._has_entry_since(sid, self._last_up_s[sid])):
                    yield Untruth(sid, f"{sid} is shown as down, but its history has no entry for that", patience=3)

    def _has_entry_since(self, sid: str, up_s: float) -> bool:
        """Whether ``hacore history SERVICE`` lists anything that may belong to an outage after ``up_s``."""
        history = ClusterHistory(self._entries)
        # The service is shown as running until the entry's cause has been published.
        begin_s = up_s - SAMPLE_INTERVAL_S
        recent = (entry for entry in self._entries if entry.at_s >= begin_s and sid in entry.services)
        return any(entry.event != "service_started" and not is_internal(history, entry) for entry in recent)

    def _is_copy_reported(self, view: ClusterView, sid: str) -> bool:
        """Whether each node on which a stopped service runs has reported that it cannot stop it."""
        reporting = {copy.node for copy in view.second_copies if copy.service == sid and copy.may_run}
        return reporting.issuperset(self.find_nodes(sid))

    def _check_running(self, view: ClusterView, sid: str) -> Iterator[Untruth]:
        service = view.services[sid]
        name = service.node
        has_registered = name in self.sim.clones.registering and self.nodes[name].daemons  # its boot is in the store
        running = self.services.running_parts(name, sid)
        if not view.is_online(name):
            yield Untruth(sid, f"{sid} is shown as running on {name}, which is not online", patience=0)
        elif not running and has_registered and sid in self._lost_at_boot[name]:
            yield Untruth(sid, f"{sid} is shown as running on {name}, which has booted since", patience=0)
        elif missing := self.list_missing_parts(name, sid):
            yield Untruth(sid, f"{sid} is shown as running on {name}, but {missing} does not run there")
        # Exemption "Silent engine"
        elif self.has_lost_container(name, sid) and not self.nodes[name].side_effects.is_engine_silent:
            yield Untruth(sid, f"{sid} is shown as running on {name}, but its container has crashed")
        for member in service.members:
            if member.state in ({"stopped", "waiting"} if member.id in running else {"running"}):
                yield Untruth(sid, f"{member.id} of {sid} is shown as {member.state}, but these members run: {running}")
            if member.id not in running and not list_warnings(view, sid):
                yield Untruth(sid, f"{member.id} of {sid} is down without a warning", patience=3)

    def _is_true_answer(self, view: ClusterView, sid: str, answer: Answer) -> bool:
        """Whether an answer of ``why`` gives a reason, or else the place of a service that is as requested."""
        nodes = self.find_nodes(sid)
        resource = self.resources.get(sid)
        # Exemption "Any obstacle"
        if answer.obstacles or resource is None or resource.state == "ignored":
            return True
        placeless = ServiceState.STOPPED, ServiceState.WAITING, ServiceState.MOVING, ServiceState.UNMANAGED
        shown = [] if answer.state in placeless else [view.services[sid].node]
        return shown == nodes and bool(nodes) == (resource.state == "started")

    def _is_true_sample(self, metric: str, labels: Sequence[str], value: float) -> bool:
        # Exemption "Other metrics"
        match metric, *labels:
            case "hacore_node_state", node, ("online" | "draining" | "drained" | "faulty" | "stopping"):
                return self.is_connected(self.nodes[node])
            case "hacore_node_check_passing", node, check:
                return not value or self.passes(node, check)
            case "hacore_service_state", sid, node, "running":
                return self.find_nodes(sid) in ([], [node])
            case "hacore_service_running", sid:
                return not value or bool(self.find_nodes(sid))
            case "hacore_service_health", sid, "healthy":
                return bool(self.find_nodes(sid))
        return True
