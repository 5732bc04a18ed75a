"""Measure how long three real nodes on etcd need to start many services, and to recover those of one.

The nodes are those of ``benchmarks.failover``, with the default timing and fencing. Each service is a Python process
with an overlap detector. Run it as root from the repository: ``python -m benchmarks.many_services``.
"""

from __future__ import annotations

import argparse
import tempfile
from contextlib import closing
from pathlib import Path

from hacore.core.protocol.durations import PRESETS
from tests.support.clusters.many_services import start_and_isolate
from tests.support.clusters.namespace_cluster import NamespaceCluster


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--services", type=int, default=1000, help="on all nodes together")
    count = parser.parse_args().services
    with tempfile.TemporaryDirectory() as path, closing(NamespaceCluster(Path(path), PRESETS["default"])) as cluster:
        cluster.start()
        times = start_and_isolate(cluster, count)
        print(f"start of {count} services: {times.start_s:.1f} s")
        print(f"idle LRM: {times.idle_cores:.0%} of a core")
        print(f"resets: {len(cluster.hardware_events('watchdog_reset'))}")
        print(f"failover: {times.isolation.failover_s:.1f} s", flush=True)


if __name__ == "__main__":
    main()
