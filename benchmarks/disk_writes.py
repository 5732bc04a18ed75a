"""Measure how much pmxcfs writes to each node's disk in an idle cluster, with hacore and with Proxmox VE HA.

Three real nodes run their services with the default timing for that store. pmxcfs is the stand-in of the tests, which
stores changes in SQLite as the real one does. Bytes are `write_bytes` of its process, so TMPDIR must be on a disk.
Proxmox VE HA does not run: its write pattern is emulated on the same stand-in.

Run it as root from the repository: ``python -m benchmarks.disk_writes``.
"""

from __future__ import annotations

import json
import os
import secrets
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from itertools import product
from pathlib import Path

from benchmarks.pacemaker.usage import read_field
from hacore.admin.api.store_access import update
from hacore.core.documents.schema import RESOURCES, Resource
from tests.support.clusters.process_cluster import ProcessCluster
from tests.support.pmxcfs.pmxcfs_cluster import NODES, PmxcfsCluster, pmxcfs_cluster

MAX_START_S = 300.0
SETTLE_S = 15.0
PVE_ROUND_S = 10
PVE_ROUNDS = 60


def measure(pmxcfs: PmxcfsCluster, work: Callable[[], None], minutes: float) -> tuple[int, float]:
    """Return changes and MB per minute, if ``work`` stands for that duration."""
    count_bytes = partial(read_field, pmxcfs.servers["pve1"].pid, "io", "write_bytes")
    changes, written = pmxcfs.read_version(), count_bytes()
    work()
    return round((pmxcfs.read_version() - changes) / minutes), round((count_bytes() - written) / minutes / 1e6, 2)


def measure_hacore(pmxcfs: PmxcfsCluster, services: int) -> tuple[int, float]:
    resources = {
        f"proc:{100 + number}": Resource(f"node{number % 3 + 1}", config={"command": "exec sleep infinity"})
        for number in range(services)
    }
    pmxcfs.configure_store(pmxcfs.directory / "cluster")
    with closing(ProcessCluster(pmxcfs.directory, timing={})) as cluster:
        update(cluster.store, RESOURCES, lambda _: resources)
        cluster.bring_up()
        cluster.wait_for("the services", lambda: all(map(cluster.is_running, resources)), MAX_START_S)
        time.sleep(SETTLE_S)
        before = cluster.status().services
        rates = measure(pmxcfs, lambda: time.sleep(60), 1)
        assert cluster.status().services == before, "the cluster was not idle; try again on a less busy machine"
        assert not cluster.list_resets()
        return rates


def measure_pve_ha(pmxcfs: PmxcfsCluster, services: int) -> tuple[int, float]:
    """Emulate Proxmox VE HA: in each round, the master and every LRM renew a lock and replace a status file."""
    root = pmxcfs.mount / NODES[0]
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

    return measure(pmxcfs, write_rounds, PVE_ROUNDS * PVE_ROUND_S / 60)


if __name__ == "__main__":
    print("| services | writer | changes per minute | MB per minute |\n|--:|---|--:|--:|")
    for count, (writer, run) in product((3, 30, 100), {"hacore": measure_hacore, "pve": measure_pve_ha}.items()):
        with tempfile.TemporaryDirectory() as path, pmxcfs_cluster(Path(path)) as stand_in:
            stand_in.set_environment(os.environ.__setitem__)
            print("", count, writer, *run(stand_in, count), "", sep=" | ", flush=True)
