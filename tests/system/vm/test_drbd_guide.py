"""Type "On DRBD" of docs/recipes/postgresql.md, and inject its faults while a client writes. ``make test-vm``."""

import time
from collections.abc import Iterator

import pytest

from hacore.admin.cli.json_output import ErrorKind
from hacore.core.documents.checks import HEALTHY
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import expect_error, quote, select_subjects
from tests.system.engines.guide import ROUNDS
from tests.system.guides.postgresql_workload import GROUP
from tests.system.vm.drbd_lab import LAB_MARKS, Lab, wait_for
from tests.system.vm.drbd_shop import Shop, lose_the_only_current_server, open_shop

pytestmark = [*LAB_MARKS, pytest.mark.search]


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    yield from open_shop(Shop(Lab(tmp_path_factory.mktemp("drbd"))))


@pytest.mark.parametrize("round_number", range(ROUNDS))
class TestFaults:
    def test_power_loss(self, shop: Shop, round_number: int) -> None:
        shop.survive_power_loss()

    def test_isolation(self, shop: Shop, round_number: int) -> None:
        primary = shop.check()
        shop.lab.isolate(primary)
        wait_for("the reset", lambda: primary.was_reset)
        primary.power_on()
        shop.wait_for_rows(primary.peer)
        shop.lab.net.heal()
        primary.wait_until_up("basic.target")
        shop.check()

    def test_broken_link(self, shop: Shop, round_number: int) -> None:
        primary = shop.check()
        shop.lab.break_replication()
        shop.wait_for_warning(WarningCode.REPLICA_OUTDATED)
        shop.reconnect(primary)


def test_stale_secondary_is_refused_until_the_primary_returns(shop: Shop) -> None:
    primary = shop.check()
    lose_the_only_current_server(shop, primary)
    stale = primary.peer
    assert stale.run_ok("drbdadm dstate shop").startswith("UpToDate/")
    assert stale.run("drbdadm primary shop").returncode != 0
    assert not stale.holds
    primary.boot()
    shop.reconnect(primary)


def test_stale_secondary_is_refused_while_the_current_disk_is_missing(shop: Shop) -> None:
    primary = shop.check()
    lose_the_only_current_server(shop, primary)
    stale = primary.peer
    primary.boot()
    shop.wait_for_rows(primary)
    primary.operator.stop(GROUP, timeout=300)
    primary.run_ok("drbdadm detach shop")
    shop.lab.net.heal()
    wait_for("the connection", lambda: stale.run_ok("drbdadm dstate shop").startswith("UpToDate/Diskless"))

    def is_reported() -> bool:
        status = shop.lab.operator.try_status()
        return bool(status and all(it.device and it.device.link == "connected" for it in status.replicas))

    wait_for("a check of the connected replicas", is_reported)
    with expect_error(ErrorKind.REFUSED, quote("no current replica")):
        stale.operator.claim("drbd:shop")
    primary.run_ok("drbdadm disconnect shop; drbdadm adjust shop")
    primary.operator.start(GROUP, no_wait=True)
    shop.check()


def test_orderly_shutdown_of_each_server(shop: Shop) -> None:
    for server in (primary := shop.check(), primary.peer):
        server.shut_down()
        shop.wait_for_rows(server.peer)
        server.boot()
        shop.check()


def test_suspended_io_is_reported_and_resumed(shop: Shop) -> None:
    """The handler fails for some time, as it does when DRBD gives up after a long outage of the store.

    The health check hangs meanwhile, which must not restart the database.
    """
    primary = shop.check()
    check = "date > /srv/shop/check; sync /srv/shop/check"
    primary.operator.set(GROUP, health_member="shop-db", health_command=check, health_interval=1)
    wait_for("the health check", lambda: primary.operator.status().services[GROUP].health == HEALTHY)
    database = primary.run_ok("pgrep --oldest postgres")
    primary.run_ok("mv /usr/bin/hacore /usr/bin/hacore.real")
    wrapper = '#!/bin/sh\n[ "$1 $2" != "node claim" ] && exec hacore.real "$@"'
    primary.run_ok(f"echo '{wrapper}' > /usr/bin/hacore; chmod +x /usr/bin/hacore")
    shop.lab.break_replication()
    shop.wait_for_warning(WarningCode.REPLICA_SUSPENDED)
    wait_for("the failure", lambda: "helper broken" in primary.run_ok("dmesg | tail"))
    time.sleep(45)  # longer than three timeouts of the check
    shop.wait_for_warning(WarningCode.SERVICE_LOCKED)
    primary.run_ok("mv /usr/bin/hacore.real /usr/bin/hacore")
    shop.reconnect(primary)
    assert primary.run_ok("pgrep --oldest postgres") == database
    primary.operator.set(GROUP, health_member="shop-db", no_healthcheck=True)


def test_doctor_warns_that_this_kernel_aborts_no_connections(shop: Shop) -> None:
    assert select_subjects(shop.lab.alpha.operator.doctor(), WarningCode.KERNEL_NO_TCP_ABORT)


def test_new_disk(shop: Shop) -> None:
    secondary = shop.check().peer
    secondary.run_ok("systemctl stop drbd@shop")
    secondary.replace_data_disk()
    secondary.run_ok("blockdev --flushbufs /dev/ubdc")
    shop.lab.type_step(2, [secondary])
    shop.wait_for_rows(secondary.peer)
    # The status may still have the report about the former disk.
    wait_for("the resync", lambda: secondary.run_ok("drbdadm dstate shop").startswith("UpToDate/"))
    shop.settle()
    secondary.operator.move(GROUP, secondary.name, timeout=300)
    assert shop.check() is secondary


@pytest.mark.parametrize("disk", ["UpToDate", "Outdated"])
def test_accepted_loss_and_split_brain(shop: Shop, disk: str) -> None:
    """This also shows that the checks of the other tests can fail."""
    lab = shop.lab
    if shop.check() is lab.beta:
        lab.alpha.operator.move(GROUP, "alpha", timeout=300)
    lose_the_only_current_server(shop, lab.alpha)
    if disk == "Outdated":
        lab.beta.run_ok("drbdadm outdate shop")
    lab.type_section("The current server is lost")
    if disk == "Outdated":
        advice = quote("DRBD refuses the disk")
        wait_for("the advice", lambda: any(advice in warning.text for warning in lab.beta.operator.status().warnings))
        lab.type_section("DRBD refuses the disk")
    shop.wait_for_rows(lab.beta)
    lost = shop.find_lost_rows()
    assert lost
    lab.net.heal()
    lab.alpha.boot()
    shop.wait_for_warning(WarningCode.REPLICA_SPLIT_BRAIN)
    assert lab.violations
    assert all(violation.endswith(" []") for violation in lab.violations), "only beta is primary"
    lab.type_section("Split brain")
    shop.settle()
    lab.violations.clear()
    shop.confirmed -= lost
    assert shop.check() is lab.beta
