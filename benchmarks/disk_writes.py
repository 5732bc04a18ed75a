"""Measure how much the store of an idle cluster writes to each node's disk, for this build and an older one.

Three real nodes run their services with the default timing for the store. pmxcfs is the stand-in of the tests, which
stores changes in SQLite as the real one does; etcd is one real member. Changes are the versions of pmxcfs or the
revisions of etcd. Bytes are `write_bytes` of the store's process, so TMPDIR must be on a disk. Proxmox VE HA does not
run: its write pattern is emulated on the same stand-in.

Run it as root from the repository: ``python -m benchmarks.disk_writes``.
"""

from __future__ import annotations

import argparse
import compileall
import json
import os
import secrets
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from itertools import product
from pathlib import Path

from benchmarks.builds import export_build
from hacore.admin.api.node_queries import LocalClusterError, call_cluster
from hacore.admin.api.store_access import update
from hacore.core.documents.schema import RESOURCES, Resource, status_of
from hacore.node.config.machine import CONFIG_NAME, open_store
from hacore.node.stores import Store
from hacore.node.stores.etcd import EtcdStore
from tests.support.clusters.process_cluster import MAX_WAIT_S, ROOT, hacore_command, kill_processes
from tests.support.etcd.member import one_member, wait_for_answer
from tests.support.pmxcfs.pmxcfs_cluster import NODES, pmxcfs_cluster

MAX_START_S = 300.0
SETTLE_S = 15.0
GUEST_CONFIG_BYTES = 600
PVE_ROUND_S = 10
PVE_ROUNDS = 60


@dataclass(frozen=True)
class MeasuredStore:
    """A running store and its counters."""

    config: str
    """Its section of hacore.toml."""
    pid: int
    count_changes: Callable[[], int]
    mount: Path | None = None

    def count_bytes(self) -> int:
        counters = dict(line.split(": ") for line in Path(f"/proc/{self.pid}/io").read_text().splitlines())
        return int(counters["write_bytes"])

    def measure(self, work: Callable[[], None], duration_s: float) -> tuple[float, float]:
        """Return changes and bytes per minute, if ``work`` stands for that duration."""
        changes, written, minutes = self.count_changes(), self.count_bytes(), duration_s / 60
        work()
        return (self.count_changes() - changes) / minutes, (self.count_bytes() - written) / minutes


@contextmanager
def run_pmxcfs(directory: Path, guest_configs: int) -> Iterator[MeasuredStore]:
    with pmxcfs_cluster(directory) as pmxcfs:
        pmxcfs.set_environment(os.environ.__setitem__)
        for number in range(guest_configs):
            (pmxcfs.mount / f"pve1/nodes/{number}.conf").write_text("#" * GUEST_CONFIG_BYTES)
        config = f'engine = "pmxcfs"\npath = "{pmxcfs.path("pve1")}"'
        yield MeasuredStore(config, pmxcfs.servers["pve1"].pid, pmxcfs.read_version, pmxcfs.mount)


@contextmanager
def run_etcd(directory: Path) -> Iterator[MeasuredStore]:
    with one_member(directory) as member, closing(EtcdStore((member.url,), MAX_WAIT_S)) as store:
        assert member.process
        wait_for_answer(store)
        config = f'engine = "etcd"\nendpoints = ["{member.url}"]'
        yield MeasuredStore(config, member.process.pid, lambda: wait_for_answer(store).revision)


def _wait_for(what: str, condition: Callable[[], object]) -> None:
    until_s = time.monotonic() + MAX_START_S
    while time.monotonic() < until_s:
        with suppress(LocalClusterError):
            if condition():
                return
        time.sleep(1)
    sys.exit(f"timed out waiting for {what}; try fewer --services")


def _list_running(store: Store) -> dict[str, str]:
    """Return the node of each running service."""
    return {sid: record.node for sid, record in status_of(wait_for_answer(store)).services.items() if record.running}


@contextmanager
def run_idle_cluster(directory: Path, build: Path, config: str, services: int) -> Iterator[None]:
    """Run a local cluster; the context begins when all services run."""
    compileall.compile_dir(build / "hacore", quiet=1)  # as in an installation
    directory.mkdir()
    (directory / CONFIG_NAME).write_text(f"[store]\n{config}\n")
    resources = {
        f"proc:{100 + number}": Resource(f"node{number % 3 + 1}", config={"command": "exec sleep infinity"})
        for number in range(services)
    }
    command, environment = hacore_command(directory, "local", "up"), {**os.environ, "PYTHONPATH": str(build)}
    with subprocess.Popen(command, cwd=build, env=environment, stdout=subprocess.DEVNULL):
        try:
            _wait_for("the cluster", lambda: call_cluster(directory, {"do": "status"}))
            with closing(open_store(directory, MAX_WAIT_S)) as store:
                update(store, RESOURCES, lambda _: resources)
                _wait_for("the services", lambda: len(_list_running(store)) == services)
                time.sleep(SETTLE_S)
                before = _list_running(store)
                yield
                if _list_running(store) != before or "watchdog_reset" in (directory / "events.jsonl").read_text():
                    sys.exit("the cluster was not idle; try again on a less busy machine")
        finally:
            kill_processes(directory)


def measure_pve_ha(store: MeasuredStore, services: int) -> tuple[float, float]:
    """Emulate Proxmox VE HA: in each round, the master and every LRM renew a lock and replace a status file."""
    assert store.mount
    root = store.mount / NODES[0]
    records = {
        f"vm:{100 + number}": {
            "node": NODES[number % 3],
            "state": "started",
            "running": 1,
            "uid": secrets.token_hex(11),
        }
        for number in range(services)
    }
    statuses: dict[str, dict[str, object]] = {
        "manager": {"master_node": NODES[0], "node_status": dict.fromkeys(NODES, "online"), "service_status": records}
    }
    for node in NODES:
        own = {sid: record for sid, record in records.items() if record["node"] == node}
        results = {record["uid"]: {"sid": sid, "state": "started", "exit_code": 0} for sid, record in own.items()}
        statuses[node] = {"mode": "active", "state": "active", "results": results}
    for name in statuses:
        (root / "priv/lock" / name).mkdir()

    def write_rounds() -> None:
        for number, name in product(range(PVE_ROUNDS), statuses):
            now, temporary = int(time.time()) + number * PVE_ROUND_S, root / f"ha/{name}_status.tmp"
            os.utime(root / "priv/lock" / name, (0, now))
            temporary.write_text(json.dumps({**statuses[name], "timestamp": now}, separators=(",", ":")))
            temporary.rename(temporary.with_suffix(""))

    return store.measure(write_rounds, PVE_ROUNDS * PVE_ROUND_S)


def measure(engine: str, writer: str, services: int, options: argparse.Namespace) -> tuple[float, float]:
    """Return changes and bytes per minute on a new store."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        with run_pmxcfs(directory, options.guest_configs) if engine == "pmxcfs" else run_etcd(directory) as store:
            if writer == "pve":
                return measure_pve_ha(store, services)
            build = ROOT if writer == "this" else export_build(writer, directory)
            with run_idle_cluster(directory / "cluster", build, store.config, services):
                return store.measure(lambda: time.sleep(options.duration_s), options.duration_s)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    writers = "'this' for this build, 'pve' for Proxmox VE HA, or git revisions; default: this pve"
    parser.add_argument("writers", nargs="*", default=["this", "pve"], help=writers)
    parser.add_argument("--stores", nargs="+", choices=("pmxcfs", "etcd"), default=["pmxcfs", "etcd"])
    parser.add_argument("--services", nargs="+", type=int, default=[3, 30, 100], help="default: 3 30 100")
    parser.add_argument("--guest-configs", type=int, default=0, help="number of other files in pmxcfs; default: 0")
    parser.add_argument("--duration-s", type=float, default=60.0, help="of each measurement; default: 60")
    parser.add_argument("--json", action="store_true", help="print one line of JSON per row")
    options = parser.parse_args()
    if not options.json:
        print("| store | services | writer | changes per minute | MB per minute |\n|---|--:|---|--:|--:|", flush=True)
    for engine, services, writer in product(options.stores, options.services, options.writers):
        if (engine, writer) != ("etcd", "pve"):
            changes, written = measure(engine, writer, services, options)
            rates = {"changes_per_minute": round(changes), "mb_per_minute": round(written / 1e6, 2)}
            row = {"store": engine, "services": services, "writer": writer, **rates}
            print(json.dumps(row) if options.json else f"| {' | '.join(map(str, row.values()))} |", flush=True)


if __name__ == "__main__":
    main()
