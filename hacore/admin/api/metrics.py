"""The metrics of the cluster and of this machine. Needs ``hacore[metrics]``."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from pathlib import Path

from msgspec import Struct
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.registry import Collector

from hacore.admin.api.node_queries import ask_peers
from hacore.admin.api.status_reader import ClusterMonitor, ClusterStatus, build_status
from hacore.admin.api.store_access import Report
from hacore.admin.api.store_outage import diagnose_outage, find_failing_devices
from hacore.admin.explain.problems import ClusterProblem
from hacore.admin.explain.state_metrics import Samples, list_state_samples
from hacore.admin.machine.etcd_health import SpaceReport
from hacore.admin.machine.relay import read_etcd_space
from hacore.core.findings.codes import Finding
from hacore.node.config.machine import load_config
from hacore.node.stores import StoreError
from hacore.node.watchdogs.watchdog_info import describe


class Metric(Struct, frozen=True):
    """A metric's meaning and labels. It is a counter if its name ends in ``_total``, and otherwise a gauge."""

    meaning: str
    labels: str = ""


METRICS = {
    "hacore_store_up": Metric("Whether the store answers this machine's reads."),
    "hacore_node_up": Metric("Whether hacore runs on this machine, and its CRM answers."),
    "hacore_watchdog_armed": Metric("Whether this machine's watchdog is armed."),
    "hacore_peer_paths": Metric("At how many addresses a node's CRM answers this machine.", "node"),
    "hacore_lease_extenders": Metric("How many nodes extend a node's lease instead of the store.", "node"),
    "hacore_problem": Metric(
        "A problem of `hacore status`, `critical` or `warning`: one per cause.", "problem level code subject"
    ),
    "hacore_warning": Metric("A single finding. One problem may consist of many.", "code subject"),
    "hacore_master": Metric("Whether this node is master, and renews the manager lock.", "node"),
    "hacore_node_state": Metric("The state of a node, as in `hacore status`.", "node state"),
    "hacore_node_memory_limit_bytes": Metric("How much memory a node's services may declare.", "node"),
    "hacore_node_memory_declared_bytes": Metric("How much its started services have declared.", "node"),
    "hacore_node_check_passing": Metric("Whether a node check passes on an online node.", "node check"),
    "hacore_lrm_mode": Metric("The mode that a node's LRM reports.", "node mode"),
    "hacore_services": Metric("Number of services by state.", "state"),
    "hacore_service_state": Metric(
        "A service's node, and its state as in `hacore status --json`.",
        "service node state",
    ),
    "hacore_service_running": Metric("Whether a service that must run now is seen to run.", "service"),
    "hacore_service_health": Metric("The health of a service whose checks run.", "service health"),
    "hacore_service_monitored": Metric(
        "Whether the monitor and the health checks of a service in state started can be run.", "service"
    ),
    "hacore_standby_state": Metric(
        "Whether another online node could start a service: ready, not ready or unknown.", "service node state"
    ),
    "hacore_unexpected_exits_total": Metric("Unexpected exits of a service on all nodes.", "service"),
    "hacore_member_running": Metric("Whether a member of a group in state started runs.", "service member"),
    "hacore_member_exits_total": Metric("Failures of a group's member while others ran.", "service member"),
    "hacore_second_copies_total": Metric("Copies of a service that hacore had not started.", "service"),
    "hacore_second_copy_running": Metric("Whether a second copy that was found may still run.", "service node"),
    "hacore_replica_current": Metric("Whether a node's replica is recorded as current.", "replica node"),
    "hacore_lock_token": Metric("Grows when a lock is taken.", "lock"),
    "hacore_manager_lock_renewals": Metric("Grows while a master is alive."),
    "hacore_heartbeat_revision": Metric("Changes while a node is alive.", "node"),
    "hacore_refused_machines": Metric("How many other machines have lately tried to run as a node.", "node"),
    "hacore_commands_queued": Metric("Number of commands that the master has not taken yet."),
    "hacore_paused": Metric("Whether the cluster is paused, or about to be."),
    "hacore_certificate_expiry_timestamp_seconds": Metric(
        "When the certificate of an etcd member, or this machine's file, expires.", "certificate"
    ),
    "hacore_etcd_member_up": Metric("Whether an etcd member answers, and reaches the leader.", "member"),
    "hacore_etcd_size_bytes": Metric("The size of an etcd member's database.", "endpoint"),
    "hacore_etcd_quota_bytes": Metric("The size at which etcd rejects writes, if there is one.", "endpoint"),
    "hacore_etcd_near_quota": Metric("Whether an etcd member uses at least 80 % of its quota.", "endpoint"),
    "hacore_etcd_compaction_overdue": Metric("Whether etcd's compaction seems to be off.", "endpoint"),
    "hacore_etcd_space_alarm": Metric("Whether etcd rejects writes because of the alarm NOSPACE."),
}


class ClusterCollector(Collector):
    """A collector for prometheus_client. ``report`` gets the reasons why metrics are missing."""

    def __init__(self, monitor: ClusterMonitor, report: Report) -> None:
        self._monitor, self._report = monitor, report

    def collect(self) -> list[CounterMetricFamily | GaugeMetricFamily]:
        """Read the metrics that have a value now. Raises ConfigError if hacore.toml is invalid."""
        families: dict[str, CounterMetricFamily | GaugeMetricFamily] = {}
        for name, metric in METRICS.items():
            family_type = CounterMetricFamily if name.endswith("_total") else GaugeMetricFamily
            families[name] = family_type(name, metric.meaning, labels=metric.labels.split())
        for name, label_values, value in self._read_samples():
            families[name].add_metric(label_values, value)
        return [family for family in families.values() if family.samples]

    def _read_samples(self) -> Samples:
        yield from _machine_samples(self._monitor.directory)
        try:
            view, space, health = self._monitor.read(
                lambda reader: (reader.read_view(with_power=False), read_etcd_space(reader.store), reader.read_health())
            )
        except StoreError as problem:
            self._report(str(problem))
            yield "hacore_store_up", [], False
            yield from _warning_samples(find_failing_devices(self._monitor.directory))
            yield from _problem_samples([diagnose_outage(self._monitor.directory).problem])
            return
        yield "hacore_store_up", [], True
        status = build_status(view)
        yield from _cluster_samples(status)
        if not status.outdated:
            yield from list_state_samples(view)
        if health:
            for etcd_member in health.members:
                yield "hacore_etcd_member_up", [etcd_member.name], not etcd_member.problem
            for subject, expiry_s in health.expiry_s.items():
                yield "hacore_certificate_expiry_timestamp_seconds", [subject], expiry_s
        if space:
            yield from self._space_samples(space)

    def _space_samples(self, space: SpaceReport) -> Samples:
        for url, etcd_member in space.members.items():
            yield "hacore_etcd_size_bytes", [url], etcd_member.size_bytes
            yield "hacore_etcd_near_quota", [url], etcd_member.is_near_quota()
            yield "hacore_etcd_compaction_overdue", [url], etcd_member.is_compaction_overdue()
            if etcd_member.quota_bytes:
                yield "hacore_etcd_quota_bytes", [url], etcd_member.quota_bytes
        if space.has_alarm is not None:
            yield "hacore_etcd_space_alarm", [], space.has_alarm
        for reason in space.problems.values():
            self._report(reason)


def _machine_samples(directory: Path) -> Samples:
    config, peers = load_config(directory), ask_peers(directory)
    if config.node:  # not by the node's lock: a user that can test that lock can also keep the node from starting
        yield "hacore_node_up", [], config.node in peers and bool(peers[config.node].addresses)
    with suppress(OSError):
        if config.watchdog.device and (active := describe(config.watchdog.find_path()).active) is not None:
            yield "hacore_watchdog_armed", [], active
    for node, peer in peers.items():
        yield "hacore_peer_paths", [node], len(peer.addresses)
        yield "hacore_lease_extenders", [node], len(peer.extended_by)


def _warning_samples(warnings: list[Finding]) -> Samples:
    for code, subject in sorted({(warning.code, warning.subject) for warning in warnings}):
        yield "hacore_warning", [code, subject], 1


def _problem_samples(problems: list[ClusterProblem]) -> Samples:
    for labels in sorted({(problem.id, problem.level, problem.code, problem.subject) for problem in problems}):
        yield "hacore_problem", [*labels], 1


def _cluster_samples(status: ClusterStatus) -> Samples:
    for name, node in status.nodes.items():
        yield "hacore_master", [name], status.master.active and name == status.master.node
        yield "hacore_lock_token", [f"agent/{name}"], node.lock.token
        yield "hacore_heartbeat_revision", [name], node.heartbeat
        yield "hacore_refused_machines", [name], len(node.refused_machines)
    copies = Counter[str]()
    for copy in status.second_copies:
        copies[copy.service] += copy.count
        yield "hacore_second_copy_running", [copy.service, copy.node], copy.may_run
    for (name, holder), is_current in {(it.name, it.node): it.is_current for it in status.replicas}.items():
        yield "hacore_replica_current", [name, holder], is_current
    for sid, service in status.services.items():
        yield "hacore_second_copies_total", [sid], copies[sid]  # also 0: increase() misses the first value of a series
        yield "hacore_unexpected_exits_total", [sid], service.exits
        for member in service.members:
            yield "hacore_member_exits_total", [sid, member.id], member.exits
    yield from _warning_samples(status.warnings)
    yield from _problem_samples(status.problems)
    yield "hacore_lock_token", ["manager"], status.master.token
    yield "hacore_manager_lock_renewals", [], status.master.renewals
    yield "hacore_commands_queued", [], len(status.commands)
    yield "hacore_paused", [], status.disarm is not None
