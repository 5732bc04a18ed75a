"""Types steps/compose.md, and stops dockerd while a client writes. `make sites` loses nodes."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path

import pytest

from hacore.core.documents.checks import HEALTHY
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import quote
from tests.system.engines.guide import ROUNDS, Workload, follow, stop_units
from tests.system.engines.lab import IMAGE, LAB_MARKS, EngineCluster, EngineMachine

pytestmark = LAB_MARKS

STEPS = Path(__file__).parent / "steps/compose.md"
NAMES = {"docker pull": f"docker tag {IMAGE}", '{"live-restore"': '{"storage-driver": "vfs", "live-restore"'}
FIND_SERVER = "pgrep -of '^httpd'"
stop_docker = stop_units("docker.socket docker containerd")


def ask(address: str, order: str | None, timeout_s: float) -> set[int]:
    """Store the order, if there is one, and return all orders; none if the server does not answer."""
    with suppress(OSError, HTTPException, ValueError):
        connection = HTTPConnection(address, timeout=timeout_s)
        try:
            connection.request("GET" if order is None else "POST", "/cgi-bin/orders", order)
            return set(map(int, connection.getresponse().read().split()))
        finally:
            connection.close()
    return set()


@contextmanager
def stop_engine(cluster: EngineCluster, machine: EngineMachine) -> Iterator[EngineMachine]:
    server = machine.run_ok(FIND_SERVER)
    with stop_docker(cluster, machine):
        cluster.wait_for_warning(
            machine, WarningCode.HEALTH_UNKNOWN, "container:shop", "docker " + quote("does not answer")
        )
        yield machine
    cluster.wait_for_status(machine, "its health", lambda status: status.services["container:shop"].health == HEALTHY)
    assert machine.run_ok(FIND_SERVER) == server, "a healthy container was restarted"


@contextmanager
def crash_without_engine(cluster: EngineCluster, machine: EngineMachine) -> Iterator[EngineMachine]:
    with stop_docker(cluster, machine):
        machine.run_ok(f"kill -KILL $({FIND_SERVER})")
        yield cluster.b if machine is cluster.a else cluster.a


@pytest.mark.timeout(600 + 600 * ROUNDS)
@pytest.mark.search
def test_guide_survives_faults(cluster: EngineCluster) -> None:
    address = f"{cluster.net.subnet}.50"
    for machine in cluster.both:  # the shared directory stands for the guide's file server
        machine.run_ok("echo 'files:/shared /srv/shared nfs nofail' >> /etc/fstab")
    *logs, orders = follow(cluster, STEPS, NAMES).splitlines()
    assert orders == "0"
    assert "container:shop" in logs[-1]
    workload = Workload(
        cluster,
        "container:shop",
        write=lambda number: number in ask(address, str(number), 2),
        read=lambda: ask(address, None, 60),
        parts={"server": lambda it: it.has_process("^httpd"), "address": lambda it: it.has_address(address)},
    )
    workload.check_faults([stop_engine, crash_without_engine])
