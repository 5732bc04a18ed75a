"""``hacore metrics``: metrics in Prometheus's text format."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any, NamedTuple, TypeAlias

import click

from hacore.api.store_access import connect_store
from hacore.cli.master_watch import MasterWatch
from hacore.cli.options import open_listener
from hacore.cli.peers import report_peers
from hacore.cli.status import cluster_report
from hacore.drivers.stores import Store, StoreError

HELP = """Print metrics of the cluster and of this machine for Prometheus.

--listen serves them at http://ADDRESS:PORT/metrics, at most a few seconds old. Every client can read them, and they
name all nodes and services. Without ADDRESS, only this machine can connect.

If the store does not answer, hacore_store_up is 0 and the metrics of the cluster are missing. If no master renews its
lock, hacore_master is 0 for every node, and the states of nodes and services are missing, because only a master keeps
them up to date: alert on max(hacore_master) == 0.

A node is dead if its heartbeat does not change: changes(hacore_heartbeat_revision[5m]) == 0. A lock's token grows
whenever the lock is taken: increase(hacore_lock_token[1h]) counts takeovers, restarts included.
"""


Labels: TypeAlias = tuple[tuple[str, str], ...]


class MetricFamily(NamedTuple):
    """A metric with its values by labels."""

    name: str
    kind: str
    meaning: str
    values: Mapping[Labels, float]


class Metric(NamedTuple):
    """A metric's type, meaning and labels."""

    kind: str
    meaning: str
    labels: str = ""


METRICS = {
    "hacore_store_up": Metric("gauge", "Whether the store answers this machine's reads."),
    "hacore_node_up": Metric("gauge", "Whether `hacore node` runs on this machine."),
    "hacore_watchdog_armed": Metric("gauge", "Whether this machine's watchdog is armed."),
    "hacore_peer_paths": Metric("gauge", "At how many addresses a node's CRM answers this machine.", "node"),
    "hacore_lease_extenders": Metric("gauge", "How many nodes extend a node's lease instead of the store.", "node"),
    "hacore_master": Metric("gauge", "Whether this node is master, and renews the manager lock.", "node"),
    "hacore_node_state": Metric("gauge", "The state of a node, as decided by the master.", "node state"),
    "hacore_lrm_mode": Metric("gauge", "The mode that a node's LRM reports.", "node mode"),
    "hacore_services": Metric("gauge", "Number of services by state.", "state"),
    "hacore_service_state": Metric("gauge", "The node and the state of a service.", "service node state"),
    "hacore_service_running": Metric("gauge", "Whether a service in state started has been started.", "service"),
    "hacore_unexpected_exits_total": Metric("counter", "Unexpected exits of a service on all nodes.", "service"),
    "hacore_member_exits_total": Metric("counter", "Failures of a group's member while others ran.", "service member"),
    "hacore_second_copies_total": Metric(
        "counter", "Second copies of a service that other nodes have found.", "service"
    ),
    "hacore_second_copy_running": Metric(
        "gauge", "Whether a second copy that was found may still run.", "service node"
    ),
    "hacore_lock_token": Metric("counter", "Grows when a lock is taken.", "lock"),
    "hacore_manager_lock_renewals": Metric("gauge", "Grows while a master is alive."),
    "hacore_heartbeat_revision": Metric("gauge", "Changes while a node is alive.", "node"),
    "hacore_refused_machines": Metric("gauge", "How many other machines have lately tried to run as a node.", "node"),
    "hacore_commands_queued": Metric("gauge", "Number of commands that the master has not taken yet."),
    "hacore_disarmed": Metric("gauge", "Whether the cluster is disarmed, or about to be."),
    "hacore_etcd_size_bytes": Metric("gauge", "The size of an etcd member's database.", "endpoint"),
    "hacore_etcd_quota_bytes": Metric("gauge", "The size at which etcd rejects writes, if there is one.", "endpoint"),
    "hacore_etcd_near_quota": Metric("gauge", "Whether an etcd member uses at least 80 % of its quota.", "endpoint"),
    "hacore_etcd_compaction_overdue": Metric("gauge", "Whether etcd's compaction seems to be off.", "endpoint"),
    "hacore_etcd_space_alarm": Metric("gauge", "Whether etcd rejects writes because of the alarm NOSPACE."),
}


@click.command(help=HELP, short_help="Print or serve metrics for Prometheus.")
@click.option("--listen", metavar="[ADDRESS:]PORT", help="Serve metrics until Ctrl-C; 0.0.0.0:PORT: on all addresses.")
@click.pass_obj
def metrics(directory: Path, listen: str | None) -> None:
    with closing(MetricsReader(directory)) as reader:
        if listen is None:
            click.echo(reader.read(), nl=False)
        else:
            _serve(reader, listen)


def _serve(reader: MetricsReader, listen: str) -> None:
    import asyncio

    from hacore.cli.metrics_server import MetricsServer

    with open_listener(listen) as listener:
        host, bound_port, *_ = listener.getsockname()
        click.echo(f"serving metrics on {host} port {bound_port}", err=True)
        asyncio.run(MetricsServer(reader.read).run(listener))


class MetricsReader:
    """Reads the metrics, and keeps its connection to the store: a new one costs etcd a login."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._connection = ExitStack()
        self._store: Store | None = None

    def read(self) -> str:
        """Return all metrics in Prometheus's text format."""
        return "".join(f"{line}\n" for family in self._collect_families() for line in format_family(family))

    def close(self) -> None:
        self._store = None
        self._connection.close()

    def _collect_families(self) -> Iterator[MetricFamily]:
        report = self._read_report()
        yield _family("hacore_store_up", {(): report is not None})
        yield from _local_metrics(self._directory)
        yield from _peer_metrics(self._directory)
        if report is not None:
            yield from _etcd_metrics(self._store)
            yield from cluster_metrics(report)

    def _read_report(self) -> Mapping[str, Any] | None:
        """Return the report of ``hacore status``; None if the store does not answer."""
        try:
            self._store = self._store or self._connection.enter_context(connect_read_only(self._directory))
            snapshot, has_master = MasterWatch(self._store).read()
            return cluster_report(snapshot, {}, has_master=has_master)
        except StoreError as problem:
            click.echo(f"hacore: {problem}", err=True)
            self.close()  # the next attempt reads the configuration again, which may have been corrected
            return None


@contextmanager
def connect_read_only(directory: Path) -> Iterator[Store]:
    """Open the store as etcd's user for metrics, if there is one."""
    from hacore.config.directory import OPERATOR_TIMEOUT_S
    from hacore.config.machine import load_config
    from hacore.config.store_backends import EtcdBackend

    backend = load_config(directory).store
    if isinstance(backend, EtcdBackend):
        with closing(backend.for_metrics().open(directory, OPERATOR_TIMEOUT_S)) as store:
            yield store
    else:
        with connect_store(directory) as store:
            yield store


def _local_metrics(directory: Path) -> Iterator[MetricFamily]:
    from hacore.config.machine import load_config, state_path
    from hacore.drivers.watchdogs.sysfs import describe
    from hacore.linux.process_lock import lock_holder_pid

    config = load_config(directory)
    if config.node:
        runs = lock_holder_pid(state_path(directory, config.node) / "node.lock") is not None
        yield _family("hacore_node_up", {(): runs})
    if config.watchdog.device:
        try:
            active = describe(config.watchdog.find_path()).active
        except OSError:
            active = None
        known: dict[Labels, float] = {} if active is None else {(): float(active)}
        yield _family("hacore_watchdog_armed", known)


def _peer_metrics(directory: Path) -> Iterator[MetricFamily]:
    if peers := {_labels(node=node): it for node, it in report_peers(directory, None).items()}:
        yield _family("hacore_peer_paths", {labels: len(it["addresses"]) for labels, it in peers.items()})
        yield _family("hacore_lease_extenders", {labels: len(it["extended_by"]) for labels, it in peers.items()})


def _etcd_metrics(store: Store | None) -> Iterator[MetricFamily]:
    from hacore.drivers.stores.etcd import EtcdStore

    if not isinstance(store, EtcdStore):
        return
    space = store.read_space()
    for problem in space.problems.values():
        click.echo(f"hacore: {problem}", err=True)
    members = [(_labels(endpoint=url), it) for url, it in space.members.items()]
    yield _family("hacore_etcd_size_bytes", {labels: it.size_bytes for labels, it in members})
    yield _family("hacore_etcd_quota_bytes", {labels: it.quota_bytes for labels, it in members if it.quota_bytes})
    yield _family("hacore_etcd_near_quota", {labels: it.is_near_quota() for labels, it in members})
    yield _family("hacore_etcd_compaction_overdue", {labels: it.is_compaction_overdue() for labels, it in members})
    if space.has_alarm is not None:
        yield _family("hacore_etcd_space_alarm", {(): space.has_alarm})


def cluster_metrics(report: Mapping[str, Any]) -> Iterator[MetricFamily]:
    """Yield the metrics of the cluster, taken from the report of ``hacore status``."""
    nodes, services, master = report["nodes"], report["services"], report["master"]
    state = {_labels(node=node, state=it["state"] or "unseen"): 1 for node, it in nodes.items()}
    mode = {_labels(node=node, mode=it["lrm"]["mode"] or "silent"): 1 for node, it in nodes.items() if it["lrm"]}
    tokens = {f"agent/{node}": it["lock"]["token"] for node, it in nodes.items()} | {"manager": master["token"]}
    beats = {_labels(node=node): it["heartbeat"] for node, it in nodes.items()}
    counts = Counter(it["state"] or it["requested"] or "new" for it in services.values())
    where = {
        _labels(service=sid, node=it["node"], state=it["state"] or it["requested"] or "new"): 1
        for sid, it in services.items()
    }
    yield _family("hacore_master", {_labels(node=it): master["active"] and it == master["node"] for it in nodes})
    if not report["outdated"]:
        yield _family("hacore_node_state", state)
        yield _family("hacore_lrm_mode", mode)
        yield _family("hacore_services", {_labels(state=it): n for it, n in counts.items()})
        yield _family("hacore_service_state", where)
        running = {_labels(service=sid): it["running"] for sid, it in services.items() if it["state"] == "started"}
        yield _family("hacore_service_running", running)
    yield _family("hacore_unexpected_exits_total", {_labels(service=sid): it["exits"] for sid, it in services.items()})
    exits = {_labels(service=sid, member=it["id"]): it["exits"] for sid in services for it in services[sid]["members"]}
    yield _family("hacore_member_exits_total", exits)
    yield from _copy_metrics(report)
    yield _family("hacore_lock_token", {_labels(lock=k): n for k, n in tokens.items()})
    yield _family("hacore_manager_lock_renewals", {(): master["renewals"]})
    yield _family("hacore_heartbeat_revision", beats)
    refused = {_labels(node=node): len(nodes[node]["refused_machines"]) for node in nodes}
    yield _family("hacore_refused_machines", refused)
    yield _family("hacore_commands_queued", {(): len(report["commands"])})
    yield _family(
        "hacore_disarmed",
        {(): report["disarm"] is not None},
    )


def _copy_metrics(report: Mapping[str, Any]) -> Iterator[MetricFamily]:
    """Every service has a counter from the beginning, because increase() misses the first value of a series."""
    counts, running = Counter[str](), dict[Labels, float]()
    for copy in report["second_copies"]:
        counts[copy["service"]] += copy["count"]
        running[_labels(service=copy["service"], node=copy["node"])] = copy["may_run"]
    yield _family("hacore_second_copies_total", {_labels(service=sid): counts[sid] for sid in report["services"]})
    yield _family("hacore_second_copy_running", running)


def _family(name: str, values: Mapping[Labels, float]) -> MetricFamily:
    return MetricFamily(name, METRICS[name].kind, METRICS[name].meaning, values)


def _labels(**labels: str) -> Labels:
    return tuple(labels.items())


def format_family(family: MetricFamily) -> Iterator[str]:
    """Format a metric in Prometheus's text format."""
    yield f"# HELP {family.name} {family.meaning}"
    yield f"# TYPE {family.name} {family.kind}"
    for labels, value in family.values.items():
        inner = ",".join(f'{key}="{_escape(text)}"' for key, text in labels)
        yield f"{family.name}{{{inner}}} {float(value):.17g}" if inner else f"{family.name} {float(value):.17g}"


def _escape(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
