"""Measure how much pmxcfs writes to each node's disk in an idle cluster.

Three real nodes run their services with the default timing for that store. pmxcfs is the stand-in of the tests, which
stores changes in SQLite as the real one does. Bytes are `write_bytes` of its process, so TMPDIR must be on a disk.

Run it as root from the repository: ``python -m benchmarks.disk_writes``.
"""

from __future__ import annotations

import os
import sys
import tempfile
import time
from argparse import Namespace
from contextlib import closing
from functools import partial
from pathlib import Path

from msgspec import Struct

from benchmarks.command_line import make_parser, run_benchmark
from benchmarks.pacemaker.usage import read_field
from hacore.admin.api.store_access import update
from hacore.admin.cli.json_output import JsonOutput
from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.resources import Resource
from tests.support.clusters.process_cluster import ProcessCluster
from tests.support.pmxcfs.pmxcfs_cluster import PmxcfsCluster, pmxcfs_cluster

SERVICE_COUNTS = (3, 30, 100)
MAX_START_S = 300.0
SETTLE_S = 15.0


class IdleWrites(Struct, frozen=True):
    """What an idle cluster with this many services writes per minute."""

    services: int
    changes: int
    megabytes: float


class DiskWritesReport(Struct, frozen=True):
    """The answer of --json."""

    rows: list[IdleWrites]


def measure_minute(pmxcfs: PmxcfsCluster) -> tuple[int, float]:
    """Wait for a minute, and return the changes and the MB that were written meanwhile."""
    count_bytes = partial(read_field, pmxcfs.servers["pve1"].pid, "io", "write_bytes")
    changes, written = pmxcfs.read_version(), count_bytes()
    time.sleep(60)
    return pmxcfs.read_version() - changes, round((count_bytes() - written) / 1e6, 2)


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
        rates = measure_minute(pmxcfs)
        assert cluster.status().services == before, "the cluster was not idle; try again on a less busy machine"
        assert not cluster.list_resets()
        return rates


def measure_all(_: Namespace, output: JsonOutput) -> int:
    report = output.answer = DiskWritesReport([])
    print("| services | changes per minute | MB per minute |\n|--:|--:|--:|")
    for count in SERVICE_COUNTS:
        with tempfile.TemporaryDirectory() as path, pmxcfs_cluster(Path(path)) as stand_in:
            stand_in.set_environment(os.environ.__setitem__)
            row = IdleWrites(count, *measure_hacore(stand_in, count))
        report.rows.append(row)
        print(f"| {row.services} | {row.changes} | {row.megabytes} |", flush=True)
    return 0


def main() -> int:
    return run_benchmark(make_parser(__doc__), measure_all)


if __name__ == "__main__":
    sys.exit(main())
