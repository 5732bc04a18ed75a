"""Measure how long three real nodes on etcd need to start many services, and to kill and recover those of one.

The nodes are those of ``benchmarks.failover``, with the default timing. Each service is a Python process with an
overlap detector. Run it as root from the repository: ``python -m benchmarks.many_services``.
"""

from __future__ import annotations

import argparse
import tempfile
from contextlib import closing
from pathlib import Path

from benchmarks.pacemaker.clusters import HacoreCluster
from hacore.core.protocol.durations import PRESETS
from tests.support.clusters.many_services import start_and_isolate


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--services", type=int, default=1000, help="on all nodes together")
    parser.add_argument("--watchdog-s", type=float, default=0.0, help="a longer one leaves more time for the kill")
    options = parser.parse_args()
    count, timing = options.services, {**PRESETS["default"], "watchdog_s": options.watchdog_s}
    with tempfile.TemporaryDirectory() as path, closing(HacoreCluster(Path(path), timing)) as cluster:
        cluster.start()
        allowed_s = cluster.timing().kill_s
        times = start_and_isolate(cluster, count)
        print(f"start of {count} services: {times.start_s:.1f} s")
        print(f"idle LRM: {times.idle_cores:.0%} of a core")
        print(f"kill on the isolated node: {times.isolation.kill_s:.2f} s of {allowed_s:.2f} s")
        print(f"resets: {len(cluster.hardware_events('watchdog_reset'))}")
        print(f"failover: {times.isolation.failover_s:.1f} s", flush=True)


if __name__ == "__main__":
    main()
