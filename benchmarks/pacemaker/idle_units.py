"""The processor time of an idle node while the cluster has 30 units, on machines that are set up by the guide.

So they have Debian 13, systemd, the package, TLS and users. A machine's whole control group counts, because the
questions about units also cost time in systemd and in short-lived programs.

The argument is a directory with the sources of a build. The last line of the output has the figures, as JSON.
"""

from __future__ import annotations

import json
import signal
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from tests.support.machine import Machine
from tests.support.packages import build_package
from tests.system.deploy.machines import DeployedCluster

UNITS_PER_NODE = 10
SETTLE_S = 20.0
IDLE_S = 60.0
"""A multiple of the intervals of the probes and of the searches for second copies."""


def _read_cpu_s(machine: Machine, group: str = "") -> float:
    statistics = Path(f"/proc/{machine.init_pid()}/root/sys/fs/cgroup", group, "cpu.stat").read_text()
    return int(statistics.split()[1]) / 1e6  # usage_usec


def _count_cpu_s(cluster: DeployedCluster) -> Counter[str]:
    total_s: Counter[str] = Counter()
    for machine in cluster.machines.values():
        machine_s = _read_cpu_s(machine)
        etcd_s = _read_cpu_s(machine, "system.slice/etcd.service")
        total_s.update({"cpu": machine_s - etcd_s, "cpu_with_etcd": machine_s})
        total_s.update({"cpu_of_systemd": _read_cpu_s(machine, "init.scope")})
    return total_s


def start_units(cluster: DeployedCluster) -> None:
    """Install the same units on all machines, and let each node run its share of them."""
    nodes = {f"{node}{number}": node for node in cluster.machines for number in range(UNITS_PER_NODE)}
    write = "printf '[Service]\\nExecStart=/bin/sleep infinity\\n' > /etc/systemd/system/$name.service"
    cluster.run_on_all(f"for name in {' '.join(nodes)}; do {write}; done; systemctl daemon-reload")
    services = "".join(f'[services."unit:{name}"]\nnode = "{node}"\n' for name, node in nodes.items())
    cluster.machines["alpha"].write("/root/cluster.toml", services)
    cluster.run_ok("alpha", "hacore apply /root/cluster.toml")
    cluster.wait_for("each unit on its node", lambda: len(_list_invocations(cluster)) == len(nodes))


def _list_invocations(cluster: DeployedCluster) -> set[str]:
    """Return an id for the start of each unit that runs on its own node."""
    show = "systemctl show --state active --value --property InvocationID $(hostname)'?.service'"
    return set(" ".join(cluster.run_on_all(show)).split())


def watch_idle_nodes(cluster: DeployedCluster) -> dict[str, float]:
    """Return the mean of the nodes, in percent of one core."""
    invocations = _list_invocations(cluster)
    time.sleep(SETTLE_S)
    before_s = _count_cpu_s(cluster)
    time.sleep(IDLE_S)
    used_s = _count_cpu_s(cluster) - before_s
    assert _list_invocations(cluster) == invocations, "a unit was restarted"
    return {name: 100 * time_s / IDLE_S / len(cluster.machines) for name, time_s in used_s.items()}


def measure_build(sources: Path) -> dict[str, float]:
    with tempfile.TemporaryDirectory() as path, ExitStack() as cleanup:
        cluster = DeployedCluster(Path(path), cleanup, build_package(sources))
        cluster.deploy("3. The other nodes")
        start_units(cluster)
        return watch_idle_nodes(cluster)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the cluster is removed
    print(json.dumps(measure_build(Path(sys.argv[1]))))
