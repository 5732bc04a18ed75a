"""The driver ``drbd`` with the real DRBD and handler, while the cluster has no service. ``make test-vm``."""

import pickle
import shlex
import socket
from collections.abc import Iterator
from typing import Any

import pytest

from hacore.admin.cli.json_output import ErrorKind
from hacore.core.operations.driver import ServiceError, StartRefusedError
from hacore_lab.testing.driver_contract import DriverCall, DriverContract, ExampleService
from tests.support.cluster_operator import expect_error, quote
from tests.support.service_handle import fails
from tests.system.vm.drbd_lab import LAB_MARKS, MAX_WAIT_S, SHELL_PORT, Lab, Server, wait_for

pytestmark = LAB_MARKS

SID = "drbd:shop"
DRIVER = """
import os, pathlib, pickle, sys
from hacore.core.operations.driver import ServiceError
from hacore_lab.testing import ServiceCalls
while True:
    method, sid, *arguments = pickle.load(sys.stdin.buffer)
    try:
        answer = getattr(ServiceCalls(pathlib.Path("/run"), os.uname().nodename), method)(sid, *arguments)
    except ServiceError as problem:
        answer = problem
    os.write(1, pickle.dumps(answer))
"""


class RemoteDriver:
    """Calls a new driver in a process on a server."""

    def __init__(self, server: Server) -> None:
        with socket.create_connection((server.address, SHELL_PORT), timeout=MAX_WAIT_S) as shell:
            self.pipe = shell.makefile("rwb")
        self.pipe.write(f"exec python3 -c {shlex.quote(DRIVER)}\n".encode())

    def __call__(self, method: str, *arguments: object, **config: float) -> Any:
        pickle.dump((method, SID, config, *arguments), self.pipe)
        self.pipe.flush()
        answer = pickle.load(self.pipe)
        if isinstance(answer, ServiceError):
            raise answer
        return answer


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with Lab(tmp_path_factory.mktemp("drbd")) as lab:
        lab.start()
        for step in (1, 2):
            lab.type_step(step)
        lab.alpha.run("drbdadm wait-connect shop; drbdadm new-current-uuid --clear-bitmap shop/0")  # skips the copy
        yield lab


@pytest.fixture
def alpha(lab: Lab) -> Iterator[RemoteDriver]:
    """The driver on alpha, which is a connected secondary."""
    lab.net.heal()
    wait_for("two current replicas", lambda: "UpToDate/UpToDate" in lab.alpha.run("drbdadm dstate shop"))
    driver = RemoteDriver(lab.alpha)
    with driver.pipe:
        yield driver
        driver("stop", None)


class TestDrbd(DriverContract):
    @pytest.fixture
    def service(self, lab: Lab) -> ExampleService:
        def observe() -> bool:
            return "ro:Primary/" in lab.alpha.run("cat /proc/drbd")

        return ExampleService(SID, {}, observe, crash=lambda: lab.alpha.run("drbdadm down shop"))

    @pytest.fixture
    def call(self, alpha: RemoteDriver) -> DriverCall:
        return alpha


def test_unsafe_option_in_the_kernel_is_refused(lab: Lab, alpha: RemoteDriver) -> None:
    lab.alpha.run("drbdsetup disk-options 0 --fencing=resource-only")
    with pytest.raises(StartRefusedError, match=r"lacks disk . fencing resource-and-stonith.*`drbdadm adjust shop`"):
        alpha("start")
    lab.alpha.run("drbdadm adjust shop")
    alpha("start")
    lab.alpha.run("drbdsetup disk-options 0 --fencing=dont-care")
    assert "the kernel lacks" in alpha("read_replica").risk
    with expect_error(ErrorKind.INVALID_INPUT, quote("the kernel lacks")):  # a running primary is not adopted
        lab.alpha.operator.add(SID)
    lab.alpha.run("drbdadm adjust shop")


def test_open_device_is_not_stopped_and_broken_files_prevent_no_stop(lab: Lab, alpha: RemoteDriver) -> None:
    alpha("start")
    lab.alpha.run("systemd-run --unit holder -p Type=exec -p StandardInput=file:/dev/drbd0 sleep infinity")
    with fails("held open"):
        alpha("stop", 1)
    lab.alpha.run("systemctl stop holder; echo nonsense > /etc/drbd.d/broken.res")
    assert alpha("probe")
    alpha("stop", None)
    lab.alpha.run("rm /etc/drbd.d/broken.res; grep ro:Secondary/ /proc/drbd")


def test_second_primary_is_refused(lab: Lab, alpha: RemoteDriver) -> None:
    lab.beta.run("drbdadm primary shop")
    with fails("Multiple primaries not allowed"):
        alpha("start", start_timeout_s=0)
    lab.beta.run("drbdadm secondary shop")


def test_promotion_that_waits_for_the_store_counts_as_running(lab: Lab, alpha: RemoteDriver) -> None:
    lab.isolate(lab.alpha)
    wait_for("the loss of the peer", lambda: alpha("read_replica").link == "disconnected")
    with fails("timed out"):
        alpha("start", start_timeout_s=0)
    assert alpha("probe")
    assert not alpha("read_replica").is_primary
    lab.net.heal()
    lab.break_replication()
    wait_for("the promotion, although its command was killed", lambda: "primary" in lab.alpha.holds)


def test_outdated_disk_is_not_promoted(lab: Lab, alpha: RemoteDriver) -> None:
    lab.alpha.run("drbdadm disconnect shop; drbdadm outdate shop")
    with fails("its disk on alpha is Outdated"):
        alpha("start", start_timeout_s=0)
    report = alpha("read_replica")
    assert (report.nodes, report.link, report.is_current) == (("alpha", "beta"), "standalone", False)
    lab.alpha.run("drbdadm connect shop")
