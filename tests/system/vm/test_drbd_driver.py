"""The driver ``drbd`` with the real DRBD and handler, while the cluster has no service. ``make test-vm``."""

from collections.abc import Iterator

import pytest

from hacore.admin.cli.json_output import ErrorKind
from hacore.core.operations.driver import StartRefusedError
from hacore_lab.testing.driver_contract import DriverCall, DriverContract, ExampleService
from tests.support.cluster_operator import expect_error, quote
from tests.support.service_handle import ServiceHandle, fails
from tests.system.vm.drbd_lab import LAB_MARKS, Lab, wait_for
from tests.system.vm.driver_guest import DriverGuest

pytestmark = LAB_MARKS

SID = "drbd:shop"


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with Lab(tmp_path_factory.mktemp("drbd")) as lab:
        lab.start()
        for step in (1, 2):
            lab.type_step(step)
        lab.alpha.run_ok("drbdadm wait-connect shop; drbdadm new-current-uuid --clear-bitmap shop/0")  # skips the copy
        yield lab


@pytest.fixture(scope="module")
def guest(lab: Lab) -> DriverGuest:
    return DriverGuest(lab.alpha)


@pytest.fixture
def alpha(lab: Lab, guest: DriverGuest) -> Iterator[ServiceHandle]:
    """The driver on alpha, which is a connected secondary."""
    lab.net.heal()
    wait_for("two current replicas", lambda: "UpToDate/UpToDate" in lab.alpha.run_ok("drbdadm dstate shop"))
    driver = ServiceHandle(guest.call, SID, {})
    yield driver
    driver("stop", None)


class TestDrbd(DriverContract):
    @pytest.fixture
    def service(self, lab: Lab) -> ExampleService:
        def observe() -> bool:
            return "ro:Primary/" in lab.alpha.run_ok("cat /proc/drbd")

        return ExampleService(SID, {}, observe, crash=lambda: lab.alpha.run_ok("drbdadm down shop"))

    @pytest.fixture
    def call(self, alpha: ServiceHandle) -> DriverCall:
        return alpha


def test_unsafe_option_in_the_kernel_is_refused(lab: Lab, alpha: ServiceHandle) -> None:
    lab.alpha.run_ok("drbdsetup disk-options 0 --fencing=resource-only")
    with pytest.raises(StartRefusedError, match=r"lacks disk . fencing resource-and-stonith.*`drbdadm adjust shop`"):
        alpha("start")
    lab.alpha.run_ok("drbdadm adjust shop")
    alpha("start")
    lab.alpha.run_ok("drbdsetup disk-options 0 --fencing=dont-care")
    assert "the kernel lacks" in alpha("read_replica").risk
    with expect_error(ErrorKind.INVALID_INPUT, quote("the kernel lacks")):  # a running primary is not adopted
        lab.alpha.operator.add(SID)
    lab.alpha.run_ok("drbdadm adjust shop")


def test_open_device_is_not_stopped_and_broken_files_prevent_no_stop(lab: Lab, alpha: ServiceHandle) -> None:
    alpha("start")
    lab.alpha.run_ok("systemd-run --unit holder -p Type=exec -p StandardInput=file:/dev/drbd0 sleep infinity")
    with fails("held open"):
        alpha("stop", 1)
    lab.alpha.run_ok("systemctl stop holder; echo nonsense > /etc/drbd.d/broken.res")
    assert alpha("probe")
    alpha("stop", None)
    lab.alpha.run_ok("rm /etc/drbd.d/broken.res; grep ro:Secondary/ /proc/drbd")


def test_second_primary_is_refused(lab: Lab, alpha: ServiceHandle) -> None:
    lab.beta.run_ok("drbdadm primary shop")
    with fails("Multiple primaries not allowed"):
        alpha.with_settings(start_timeout_s=0).start()
    lab.beta.run_ok("drbdadm secondary shop")


def test_promotion_that_waits_for_the_store_counts_as_running(lab: Lab, alpha: ServiceHandle) -> None:
    lab.isolate(lab.alpha)
    wait_for("the loss of the peer", lambda: alpha("read_replica").link == "disconnected")
    with fails("timed out"):
        alpha.with_settings(start_timeout_s=0).start()
    assert alpha("probe")
    assert not alpha("read_replica").is_primary
    lab.net.heal()
    lab.break_replication()
    wait_for("the promotion, although its command was killed", lambda: "primary" in lab.alpha.holds)


def test_outdated_disk_is_not_promoted(lab: Lab, alpha: ServiceHandle) -> None:
    lab.alpha.run_ok("drbdadm disconnect shop; drbdadm outdate shop")
    with fails("its disk on alpha is Outdated"):
        alpha.with_settings(start_timeout_s=0).start()
    report = alpha("read_replica")
    assert (report.nodes, report.link, report.is_current) == (["alpha", "beta"], "standalone", False)
    lab.alpha.run_ok("drbdadm connect shop")
